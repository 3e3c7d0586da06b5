//! Derives the services of a drill from those of its parent.
//!
//! They keep their images, variables, secrets and configs. They get internal networks and volumes
//! of their own, and lose everything by which they could be reached. The rules for deployers then
//! refuse whatever could still lead to a node or to another stack.

use std::collections::{BTreeMap, BTreeSet};

use cluster_state::{Record, State};
use types::access::Stack;
use types::claim::{COPIES_LABEL, Copies};
use types::container::{Healthcheck, Mount, MountKind, VolumeOptions};
use types::copies::setting::SERVICE;
use types::copies::{
    DRILL_LABEL, NO_DRILL_LABEL, PARENT_LABEL, PROBES_LABEL, dns_label, drill_prefix,
};
use types::naming::{RESOLVE_STARTING_LABEL, STACK_LABEL};
use types::network::{ENCRYPTED_OPTION, NetworkAttachmentConfig, OVERLAY};
use types::one_off::{self, OneOff};
use types::options::Dependency;
use types::task::{RestartCondition, RestartPolicy};
use types::{
    Annotations, ContainerSpec, Driver, Labels, NetworkSpec, Service, ServiceMode, ServiceOptions,
    ServiceSpec, image_volume, seed, shared_network,
};
use volume_claims::{FIRST_COPY, named_volumes};

use crate::data::{Backups, Sources, first_volume};
use crate::{Result, refuse, services_of, setting};

/// The longest name of a service or a network.
const NAME_BYTES_MAX: usize = 63;

/// Files of the node that containers bind only to learn its time zone.
const CLOCK_FILES: [&str; 2] = ["/etc/localtime", "/etc/timezone"];

/// The volume labels that describe content, and not where the volume is or how it is protected.
const CONTENT_LABELS: [&str; 4] =
    [seed::PARTS_LABEL, seed::OWNER_LABEL, seed::DIRECTORY_LABEL, seed::COPY_LABEL];

const ONE_RUN: ServiceMode = ServiceMode::ReplicatedJob { max_concurrent: 1, total_completions: 1 };

/// Everything that a drill creates.
#[derive(Debug, Default)]
pub(super) struct Plan {
    pub(super) sources: Sources,
    pub(super) networks: Vec<NetworkSpec>,
    /// The owner of a network namespace precedes those that join it.
    pub(super) services: Vec<ServiceSpec>,
    /// The job that runs the user's command.
    pub(super) command: Option<ServiceSpec>,
}

struct Planner<'a> {
    state: &'a State,
    stack: &'a Stack,
    parent: &'a str,
    number: u64,
    backups: Backups<'a>,
    /// The services that the drill copies.
    originals: Vec<&'a Service>,
    sources: Sources,
    networks: BTreeMap<String, NetworkSpec>,
}

/// Returns the name of the job that runs a drill's command. No copy of a service has an underscore
/// after the prefix.
pub(super) fn command_name(parent: &str, number: u64) -> String {
    format!("{}x_command", drill_prefix(parent, number))
}

/// Returns a drill's name for a service, network or volume of the parent.
pub(super) fn copy_name(parent: &str, number: u64, name: &str) -> String {
    let short = name.strip_prefix(parent).and_then(|rest| rest.strip_prefix('_'));
    // The mark makes a name from outside the project differ from the same one inside it.
    let short = short.map_or_else(|| format!("/{name}"), str::to_owned);

    let prefix = drill_prefix(parent, number);
    let room = NAME_BYTES_MAX.saturating_sub(prefix.len());
    format!("{prefix}{}", dns_label(&short, room))
}

pub(super) fn is_copied(spec: &ServiceSpec) -> bool {
    spec.options.schedule.is_none()
        && spec.options.stopped.is_none()
        && spec.mode.concurrent_tasks() != Some(0)
        && !spec.annotations.labels.contains_key(NO_DRILL_LABEL)
}

impl Plan {
    /// Plans the drill with this number, which uses the record `stack`.
    pub(super) fn of(state: &State, stack: &Stack, parent: &str, number: u64) -> Result<Self> {
        let mut originals: Vec<_> = services_of(state, parent).map(|service| &**service).collect();
        originals.retain(|service| is_copied(&service.spec));
        originals.sort_by_key(|service| {
            (shared_network::joined(&service.spec).is_some(), service.name().to_owned())
        });
        let mut planner = Planner {
            state,
            stack,
            parent,
            number,
            backups: Backups::of(state, parent),
            originals: originals.clone(),
            sources: Sources::new(),
            networks: BTreeMap::new(),
        };

        let copies = originals.iter().map(|service| planner.service(service));
        let services = copies.collect::<Result<Vec<_>>>()?;
        if planner.sources.is_empty() {
            return refuse(format!("project {parent} has no backup that a drill could restore"));
        }

        // The command's service may be one that only exists to be run, and so has no copy.
        let checker = services_of(state, parent)
            .find_map(|service| Some((service, crate::drill_command(state, parent, service)?)));
        if checker.is_none()
            && let Some(service) = setting(state, parent, DRILL_LABEL, SERVICE)
        {
            return refuse(format!("service {service:?}, which runs the command, is not deployed"));
        }
        let command = checker.map(|(service, line)| {
            let spec = planner.service(service)?;
            Result::Ok(to_command(spec, command_name(parent, number), line, &planner.sources))
        });
        let command = command.transpose()?;

        let networks = planner.networks.into_values().collect();
        Ok(Self { sources: planner.sources, networks, services, command })
    }

    /// Completes a spec once its networks exist and its volumes are restored. A task that started
    /// on another node would find an empty volume, whatever the cluster's policy.
    pub(super) fn placed(&self, state: &State, mut spec: ServiceSpec) -> ServiceSpec {
        for attachment in &mut spec.task.networks {
            let network = state.networks().by_name(&attachment.target).next();
            if let Some(network) = network {
                attachment.target = network.id.to_string();
            }
        }

        let is_used = |volume: &&String| {
            named_volumes(&spec).any(|mount| mount.source == **volume)
                || image_volume::parse(volume).is_some_and(|n| n.service == spec.annotations.name)
        };
        let mut restored = self.sources.keys().filter(is_used);
        let node = restored.find_map(|volume| Some(state.claim(volume, FIRST_COPY)?.node));
        if let Some(node) = node {
            let placement = spec.task.placement.get_or_insert_default();
            placement.constraints = vec![format!("node.id=={node}")];
        }
        spec
    }
}

impl Planner<'_> {
    fn rename(&self, name: &str) -> String {
        copy_name(self.parent, self.number, name)
    }

    fn stack_labels(&self) -> Labels {
        [(STACK_LABEL.to_owned(), self.stack.name().to_owned())].into()
    }

    fn service(&mut self, original: &Service) -> Result<ServiceSpec> {
        let from: &ServiceSpec = &original.spec;
        let name = self.rename(original.name());
        self.sources.extend(self.backups.of_image(original, &name)?);

        let mut labels = self.stack_labels();
        let resolves = from.annotations.labels.get_key_value(RESOLVE_STARTING_LABEL);
        labels.extend(resolves.map(|(key, value)| (key.clone(), value.clone())));

        let mut spec = ServiceSpec {
            annotations: Annotations { name, labels, ..Annotations::default() },
            task: from.task.clone(),
            mode: if from.mode.is_job() { ONE_RUN } else { ServiceMode::default() },
            endpoint: from.endpoint.clone(),
            options: self.options(&from.options),
            ..ServiceSpec::default()
        };
        spec.endpoint.iter_mut().for_each(|endpoint| endpoint.ports.clear());
        spec.task.log_driver = None;
        spec.task.networks = self.attachments(original)?;
        if let Some(container) = spec.task.container_mut() {
            self.container(original, container)?;
        }

        self.check_confined(original, &spec)?;
        if let Some(probes) = probes(from) {
            spec.annotations.labels.insert(PROBES_LABEL.to_owned(), probes);
        }
        Ok(spec)
    }

    fn is_in_drill(&self, name: &str) -> bool {
        self.originals.iter().any(|service| service.name() == name)
    }

    fn options(&self, from: &ServiceOptions) -> ServiceOptions {
        let depends_on = from
            .depends_on
            .iter()
            .filter(|dependency| self.is_in_drill(&dependency.service))
            .map(|dependency| Dependency {
                service: self.rename(&dependency.service),
                condition: dependency.condition,
            })
            .collect();
        ServiceOptions { depends_on, ..ServiceOptions::default() }
    }

    /// Gives each network an internal twin, on which the service also has its original name.
    fn attachments(&mut self, original: &Service) -> Result<Vec<NetworkAttachmentConfig>> {
        if shared_network::joined(&original.spec).is_some() {
            return Ok(Vec::new());
        }

        // A service without a network would be on the engine's bridge, which leads outside.
        let bridge =
            [NetworkAttachmentConfig { target: "bridge".to_owned(), ..Default::default() }];
        let declared = original.spec.attachments();
        let declared = if declared.is_empty() { &bridge[..] } else { declared };

        let mut attachments = Vec::new();
        for attachment in declared {
            let network = self.state.attached_network(&attachment.target);
            let shown = network.map_or(attachment.target.as_str(), |network| network.name());
            if shown == "host" {
                return self.refuse_service(original, "it uses the network of its node");
            }

            let name = self.rename(shown);
            let driver =
                network.is_some_and(|network| network.spec.is_encrypted()).then(|| Driver {
                    name: OVERLAY.to_owned(),
                    options: [(ENCRYPTED_OPTION.to_owned(), String::new())].into(),
                });
            let annotations =
                Annotations { labels: self.stack_labels(), ..Annotations::named(&name) };
            let twin =
                NetworkSpec { annotations, driver, internal: true, ..NetworkSpec::default() };
            self.networks.insert(name.clone(), twin);

            let mut aliases = attachment.aliases.clone();
            if !aliases.iter().any(|alias| alias == original.name()) {
                aliases.push(original.name().to_owned());
            }
            attachments.push(NetworkAttachmentConfig {
                target: name,
                aliases,
                ..Default::default()
            });
        }
        Ok(attachments)
    }

    fn container(&mut self, original: &Service, container: &mut ContainerSpec) -> Result<()> {
        // A proxy that reads labels must not send production's requests here.
        let labels = &mut container.labels;
        labels.retain(|key, _| !key.to_ascii_lowercase().starts_with("traefik."));
        labels.extend(self.stack_labels());
        labels.insert(PARENT_LABEL.to_owned(), self.parent.to_owned());
        if image_volume::are_asked_for(&original.spec) {
            labels.insert(image_volume::LABEL.to_owned(), "true".to_owned());
        }

        if let Some(owner) = shared_network::joined(&original.spec) {
            if !self.is_in_drill(owner) {
                return self.refuse_service(original, "it shares the network of a service outside");
            }
            let mode = format!("{}{}", shared_network::SERVICE_PREFIX, self.rename(owner));
            labels.insert(shared_network::LABEL.to_owned(), mode);
        }
        container.dns = None;

        let is_clock = |mount: &Mount| {
            mount.kind == MountKind::Bind && CLOCK_FILES.contains(&mount.source.as_str())
        };
        container.mounts.retain(|mount| !is_clock(mount));
        let named =
            |mount: &&mut Mount| mount.kind == MountKind::Volume && !mount.source.is_empty();
        for mount in container.mounts.iter_mut().filter(named) {
            let own = self.mount(mount)?;

            // The initial content of a volume is found by the volume's name.
            for file in container.secrets.iter_mut().flat_map(|secret| &mut secret.file) {
                if seed::is_target_of(&mount.source, &file.name) {
                    let [old, new] = [&mount.source, &own.source].map(|name| format!("/{name}/"));
                    file.name = file.name.replacen(&old, &new, 1);
                }
            }
            *mount = own;
        }
        Ok(())
    }

    /// Replaces any volume, also an external one or a host path, with a local one of the drill.
    fn mount(&mut self, mount: &Mount) -> Result<Mount> {
        // A mount can name an image volume, whose source the service already has under such a name.
        let volume = first_volume(mount);
        let name = match image_volume::parse(&volume) {
            Some(parts) => volume.replacen(parts.service, &self.rename(parts.service), 1),
            None => self.rename(&volume),
        };
        let source = self.backups.of_mount(mount)?;

        let options = mount.volume.clone().unwrap_or_default();
        let mut labels = options.labels;
        labels.retain(|key, _| CONTENT_LABELS.contains(&key.as_str()));
        labels.extend(self.stack_labels());
        if source.is_some() || !mount.readonly {
            labels.insert(COPIES_LABEL.to_owned(), Copies::One.name().to_owned());
        }
        self.sources.extend(source.map(|source| (name.clone(), source)));

        let volume = VolumeOptions {
            labels,
            driver: None,
            nocopy: options.nocopy,
            subpath: options.subpath,
        };
        Ok(Mount { source: name, bind: None, volume: Some(volume), ..mount.clone() })
    }

    /// Applies the rules for deployers to all that [`Self::service`] has not replaced.
    fn check_confined(&self, original: &Service, spec: &ServiceSpec) -> Result<()> {
        let mut probe = spec.clone();
        let mut owner = self.stack.clone();
        owner.owned.volumes.extend(named_volumes(spec).map(|mount| mount.source.clone()));

        // The drill shares the parent's image and files, and its networks do not exist yet.
        probe.task.networks.clear();
        if let Some(container) = probe.task.container_mut() {
            "shared".clone_into(&mut container.image);
            container.secrets.clear();
            container.configs.clear();
            container.labels.remove(shared_network::LABEL);
        }

        // The cause may quote a path of the node, and everybody can read a drill's message.
        privileges::spec::service(self.state, &owner, &probe).or_else(|why| {
            let kind = why.split(['(', '"']).next().unwrap_or_default();
            self.refuse_service(original, kind.trim())
        })
    }

    fn refuse_service<T>(&self, original: &Service, why: &str) -> Result<T> {
        refuse(format!(
            "a copy of service {:?} could reach beyond the drill: {why}\nhint: list it under \
             `without` in the x-drill of {}",
            original.name(),
            self.parent
        ))
    }
}

/// Returns the value of [`PROBES_LABEL`] for the copy of a service, if routes lead to its tasks.
fn probes(original: &ServiceSpec) -> Option<String> {
    let routes = original.options.routes.values().filter(|route| route.has_tasks());
    let lines: BTreeSet<_> = routes.map(|route| route.for_node().to_string()).collect();
    (!lines.is_empty()).then(|| Vec::from_iter(lines).join("\n"))
}

/// Turns the copy of a service into a job that runs a shell command once, beside that service.
fn to_command(mut spec: ServiceSpec, name: String, line: &str, sources: &Sources) -> ServiceSpec {
    let service = std::mem::replace(&mut spec.annotations.name, name);
    spec.mode = ONE_RUN;
    spec.annotations.labels.remove(PROBES_LABEL);
    spec.options = ServiceOptions::default();
    spec.task.restart =
        Some(RestartPolicy { condition: RestartCondition::None, ..RestartPolicy::default() });
    spec.task.networks.iter_mut().for_each(|network| network.aliases.clear());

    let is_owner = shared_network::is_owner(&spec);
    let Some(container) = spec.task.container_mut() else { return spec };
    container.command = vec!["/bin/sh".to_owned(), "-c".to_owned()];
    container.args = vec![line.to_owned()];
    container.hostname.clear();
    container.healthcheck =
        Some(Healthcheck { test: vec!["NONE".to_owned()], ..Healthcheck::default() });
    container.labels.insert(one_off::LABEL.to_owned(), OneOff::Kept.as_str().to_owned());
    container.labels.remove(image_volume::LABEL);
    if is_owner {
        container.labels.remove(shared_network::LABEL);
    }

    // The command must see the files that the service has in the volumes of its image.
    for volume in sources.keys() {
        let parts = image_volume::parse(volume).filter(|parts| parts.service == service);
        if let Some(target) = parts.and_then(|parts| parts.target())
            && container.mounts.iter().all(|mount| mount.source != *volume)
        {
            let source = volume.clone();
            let mount = Mount { kind: MountKind::Volume, source, target, ..Mount::default() };
            container.mounts.push(Mount { readonly: true, ..mount });
        }
    }
    spec
}
