//! What the cluster has of a stack.

use std::collections::{BTreeMap, BTreeSet};

use compose::{STACK_LABEL, Stack};
use docker_cli::spec::mode;
use types::network::NODE_NETWORKS;
use wire::api::service_spec::Mode;
use wire::api::{Network, Service, ServiceSpec};

use crate::spec::{label, service_name};
use crate::{Cluster, Error, Options, Result, Volumes};

/// The objects that a deploy builds on.
#[derive(Clone)]
pub(crate) struct Existing {
    /// The services that the cluster has under the names or with the label of the stack.
    pub services: BTreeMap<String, Service>,
    /// The services that are removed and created again. They are not in `services`.
    pub replaced: BTreeMap<String, Service>,
    /// The networks, by the names that the stack uses.
    pub networks: BTreeMap<String, Network>,
    /// The unused networks that are removed and created again. They are not in `networks`.
    pub replaced_networks: Vec<Network>,
    /// All volumes of the cluster.
    pub volumes: Volumes,
}

impl Existing {
    /// Fails if an external network is missing, or a service belongs to another stack.
    pub(crate) fn look_up(stack: &Stack, options: Options, cluster: &dyn Cluster) -> Result<Self> {
        Ok(Self {
            networks: look_up_networks(stack, cluster)?,
            services: look_up_services(stack, options, cluster)?,
            volumes: cluster.volumes()?,
            replaced: BTreeMap::new(),
            replaced_networks: Vec::new(),
        })
    }

    /// Returns the spec of a deployed service.
    pub(crate) fn spec(&self, service: &str) -> Option<&ServiceSpec> {
        self.services.get(service)?.spec.as_ref()
    }

    /// Returns the specs of all deployed services.
    pub(crate) fn specs(&self) -> Vec<&ServiceSpec> {
        self.services.values().flat_map(|service| &service.spec).collect()
    }

    /// Replaces each service that becomes a job, and each job that becomes a service. The cluster
    /// cannot update the mode, and a file changes it with a mere `depends_on` of another service.
    pub(crate) fn replace_other_kinds(&mut self, stack: &Stack) {
        for compose::Service { name, spec, .. } in &stack.services {
            if self.spec(name).is_some_and(|old| changes_kind(old, spec)) {
                self.replaced.extend(self.services.remove_entry(name));
            }
        }
    }
}

/// Whether only the choice between job and service differs. A change to or from a global mode stays
/// an error, because it changes which data the tasks see.
fn changes_kind(old: &ServiceSpec, new: &ServiceSpec) -> bool {
    let is_global = |s: &ServiceSpec| matches!(s.mode, Some(Mode::Global(_) | Mode::GlobalJob(_)));
    mode::is_job(old.mode.as_ref()) != mode::is_job(new.mode.as_ref())
        && is_global(old) == is_global(new)
}

fn look_up_networks(stack: &Stack, cluster: &dyn Cluster) -> Result<BTreeMap<String, Network>> {
    let tasks = stack.services.iter().flat_map(|service| &service.spec.task);
    let mut external: BTreeSet<_> =
        tasks.flat_map(|task| &task.networks).map(|network| network.target.as_str()).collect();
    for name in stack.networks.iter().map(|network| network.name.as_str()).chain(NODE_NETWORKS) {
        external.remove(name);
    }

    let mut networks = BTreeMap::new();
    for name in external {
        let found = cluster.external_network(name)?.ok_or_else(|| missing_network(stack, name))?;
        networks.insert(name.to_owned(), found);
    }
    for compose::Network { name, .. } in &stack.networks {
        networks.extend(cluster.network(name)?.map(|found| (name.clone(), found)));
    }
    Ok(networks)
}

fn missing_network(stack: &Stack, name: &str) -> Error {
    let cause = format!("no such network: {name}");
    Error::Refused(match stack.external_networks.get(name) {
        Some(place) => format!(
            "{place}: {cause}\nhint: an external network must exist in the cluster; create it with \
             `swarmctl network create {name}`"
        ),
        None => cause,
    })
}

fn look_up_services(
    stack: &Stack,
    options: Options,
    cluster: &dyn Cluster,
) -> Result<BTreeMap<String, Service>> {
    let own = cluster.services(&stack.name)?.into_iter();
    let mut services: BTreeMap<_, _> =
        own.map(|service| (service_name(&service).to_owned(), service)).collect();

    for compose::Service { name, .. } in &stack.services {
        if services.contains_key(name) {
            continue;
        }
        let Some(outsider) = cluster.service(name)? else {
            continue;
        };

        // Service `admin_db` of stack `shop` and service `db` of stack `shop_admin` have one name.
        if let Some(owner) = outsider.spec.as_ref().and_then(|spec| label(spec, STACK_LABEL)) {
            let noun = options.noun();
            return Err(options.refusal(format!(
                "service {name} belongs to {noun} {owner}\nhint: rename the service in the file, \
                 or choose another {noun} name"
            )));
        }
        services.insert(name.clone(), outsider);
    }
    Ok(services)
}
