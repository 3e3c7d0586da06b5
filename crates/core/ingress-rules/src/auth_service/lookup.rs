//! Looks up the host of a login URL among the services that exist now, regardless of bindings.

use std::collections::BTreeSet;
use std::sync::Arc;

use cluster_state::{Record, State};
use control_base::stacks::owning_stack;
use types::access::Stack;
use types::naming::STACK_LABEL;
use types::one_off::OneOff;
use types::{NetworkId, Service, ServiceId, ServiceSpec};

use super::{Scope, parse};
use crate::traefik_specs;

/// The services as one definer sees them.
pub(super) struct Lookup<'a> {
    pub(super) state: &'a State,
    pub(super) definer: Scope<'a>,
    /// A service of this transaction, which the record of its stack does not list yet.
    pub(super) newcomer: Option<ServiceId>,
}

impl<'a> Lookup<'a> {
    pub(super) fn new(state: &'a State, definer: Scope<'a>) -> Self {
        Self { state, definer, newcomer: None }
    }

    /// Finds the best match for a host: a service of the definer's stack, one with this full name,
    /// or the only one with this alias on a shared network. `NAME.NETWORK` selects the network.
    pub(super) fn find(&self, host: &str) -> Option<&'a Service> {
        if host == "localhost" {
            return None;
        }
        if let Some((name, network)) = host.split_once('.') {
            return only(&self.on_named_network(name, network));
        }
        if self.is_ambiguous(host) {
            return None;
        }

        if let Some(service) = self.find_in_stack(host).or_else(|| self.named(host, host)) {
            return Some(service);
        }

        let neighbors = self.on_networks(host, &self.networks_of(self.definer.spec).collect());
        if neighbors.is_empty() {
            return only(&self.on_networks(host, &self.traefik_networks()));
        }
        only(&neighbors)
    }

    /// Returns the names of all services that a host could mean.
    pub(super) fn candidates(&self, host: &str) -> BTreeSet<String> {
        let services = match host.split_once('.') {
            Some((name, network)) => self.on_named_network(name, network),
            None if host == "localhost" => Vec::new(),
            None => {
                let mut services = self.on_networks(host, &self.visible_networks());
                services.extend(self.find_in_stack(host).into_iter().chain(self.named(host, host)));
                services
            }
        };
        services.into_iter().map(|service| service.name().to_owned()).collect()
    }

    /// An unrelated network must not capture an outside server, such as `auth.internal`.
    fn on_named_network(&self, name: &str, network: &str) -> Vec<&'a Service> {
        match self.state.networks().by_name(network).next() {
            Some(network) if self.visible_networks().contains(&network.id) => {
                self.on_networks(name, &[network.id].into())
            }
            _ => Vec::new(),
        }
    }

    /// Finds the service that has this name in the definer's compose file.
    pub(super) fn find_in_stack(&self, host: &str) -> Option<&'a Service> {
        let stack = self.definer.spec.annotations.labels.get(STACK_LABEL)?;
        self.named(&format!("{stack}_{host}"), host)
    }

    /// Returns whether a host in Traefik's labels has a namesake in the definer's stack, while
    /// Traefik would have asked a different service. Either one may be unrelated to logins.
    pub(super) fn is_ambiguous(&self, host: &str) -> bool {
        let Some(sibling) = self.find_in_stack(host) else {
            return false;
        };
        let labels = traefik_specs::labels_of(self.definer.spec);
        let is_in_labels =
            labels.login_urls().filter_map(|url| parse(url)).any(|login| login.host == host);
        if !is_in_labels || Some(sibling.id) == self.definer.id {
            return false;
        }

        let sibling_networks: BTreeSet<_> = self.networks_of(&sibling.spec).collect();
        if !sibling_networks.is_disjoint(&self.traefik_networks()) {
            return false;
        }

        let other_networks = &self.visible_networks() - &sibling_networks;
        !self.on_networks(host, &other_networks).is_empty()
    }

    /// Returns whether the definer may send login requests to a service that it calls `host`.
    pub(super) fn may_ask(&self, service: &Service, host: &str) -> bool {
        match (self.owner(self.definer), self.owner(Scope::of(service))) {
            (None, None) => true,
            // A deployer's alias must not capture the requests of an admin's route.
            (None, Some(_)) => service.name().eq_ignore_ascii_case(host),
            (Some(stack), owner) => {
                let has_access = match owner {
                    Some(owner) => owner.id == stack.id,
                    None => stack.logins.contains(service.name()),
                };
                // The address of a task on the host's network is that of its node.
                has_access && !self.is_on_host(&service.spec)
            }
        }
    }

    pub(super) fn owner(&self, scope: Scope<'_>) -> Option<&'a Arc<Stack>> {
        let recorded_id = if scope.id == self.newcomer { None } else { scope.id };
        owning_stack(self.state, recorded_id, scope.spec)
    }

    fn named(&self, name: &str, host: &str) -> Option<&'a Service> {
        let service = self.state.services().by_name(name).next()?;
        self.may_ask(service, host).then_some(&**service)
    }

    /// Returns the services that have a name or an alias on one of the networks.
    fn on_networks(&self, name: &str, networks: &BTreeSet<NetworkId>) -> Vec<&'a Service> {
        let has_name = |service: &Service| {
            service.spec.attachments().iter().any(|attachment| {
                let network = self.state.attached_network(&attachment.target);
                let mut names = attachment.aliases.iter().chain([&service.spec.annotations.name]);
                network.is_some_and(|network| networks.contains(&network.id))
                    && names.any(|known| known.eq_ignore_ascii_case(name))
            })
        };

        // A one-off command may have the aliases of its service, but runs something else.
        let services = self.state.services().iter().map(|service| &**service);
        services
            .filter(|service| has_name(service) && OneOff::of(&service.spec).is_none())
            .filter(|service| self.may_ask(service, name))
            .collect()
    }

    fn networks_of(&self, spec: &'a ServiceSpec) -> impl Iterator<Item = NetworkId> {
        let attachments = spec.attachments().iter();
        attachments
            .filter_map(|attachment| Some(self.state.attached_network(&attachment.target)?.id))
    }

    fn visible_networks(&self) -> BTreeSet<NetworkId> {
        self.networks_of(self.definer.spec).chain(self.traefik_networks()).collect()
    }

    /// Returns the networks on which Traefik would have resolved the definer's labels.
    fn traefik_networks(&self) -> BTreeSet<NetworkId> {
        if traefik_specs::labels_of(self.definer.spec).is_empty() {
            return BTreeSet::new();
        }

        let services = self.state.services().iter();
        services
            .filter(|service| traefik_specs::is_proxy(&service.spec))
            .flat_map(|proxy| self.networks_of(&proxy.spec))
            .collect()
    }

    fn is_on_host(&self, spec: &ServiceSpec) -> bool {
        spec.attachments().iter().any(|attachment| {
            let network = self.state.attached_network(&attachment.target);
            network.map_or(attachment.target.as_str(), |network| network.name()) == "host"
        })
    }
}

fn only<'a>(services: &[&'a Service]) -> Option<&'a Service> {
    match services {
        [service] => Some(service),
        _ => None,
    }
}
