//! Extracts a task's requirements and load from its spec.

use constraint::Key;
use run_options::{Gpus, RunOptions, RunRequirements};
use types::capabilities::{Capability, Plugin};
use types::container::MountKind;
use types::network::SYSCTLS_OPTION;
use types::node::PluginDescription;
pub(crate) use types::node::normalize_arch;
use types::one_off::OneOff;
use types::options::{Concurrency, Strategy};
use types::service::{PortConfig, Protocol, PublishMode};
use types::task::RestartCondition;
use types::{GenericResource, Task, TaskState, image, seed, shared_network};

use crate::priority::Priority;
use crate::spread::spread_keys;

/// A port of a node.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct HostPort {
    pub(crate) number: u32,
    pub(crate) protocol: Protocol,
}

/// Everything about a task that affects its placement. Equal requirements fit on the same nodes.
#[derive(Debug, Clone, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Requirements {
    /// CPU to reserve, in billionths of a core.
    pub(crate) nano_cpus: i64,
    /// Memory to reserve, in bytes.
    pub(crate) memory_bytes: i64,
    /// The reservations of generic resources, sorted by kind. Each must fit on its own, even if a
    /// kind is repeated.
    pub(crate) generic: Vec<(String, i64)>,
    /// Plugins of the engine, and capabilities of the node.
    pub(crate) plugins: Vec<Plugin>,
    /// Whether the task publishes ports in the routing mesh.
    pub(crate) is_in_mesh: bool,
    /// Constraint expressions as written.
    pub(crate) constraints: Vec<String>,
    /// Affinity expressions as written, and the one to the owner of its network namespace.
    pub(crate) affinities: Vec<String>,
    /// How nodes are ranked; `None` takes the cluster's default.
    pub(crate) strategy: Option<Strategy>,
    /// Platforms of which one must match, as (os, architecture); empty is any.
    pub(crate) platforms: Vec<(String, String)>,
    /// The host ports that must be free on the node.
    pub(crate) ports: Vec<HostPort>,
    /// The maximum number of the service's active tasks per node, or 0 for unlimited.
    pub(crate) max_replicas: u64,
    /// Labels to spread over, most important first.
    pub(crate) spread: Vec<Key>,
    /// Whether the task mounts a cluster volume.
    pub(crate) cluster_volumes: bool,
    /// What its run options need, if it has any.
    pub(crate) run: Option<Box<RunRequirements>>,
}

impl Requirements {
    /// Returns the requirements of a task.
    pub(crate) fn of(task: &Task) -> Self {
        let options = &task.service_spec.options;
        let mut ports = declared_ports(task).iter();
        let is_in_mesh = ports.any(|port| port.publish_mode == PublishMode::Ingress);
        let mut required = Self {
            affinities: options.affinities.clone(),
            strategy: options.strategy,
            plugins: required_plugins(task, is_in_mesh),
            is_in_mesh,
            ports: host_ports(task),
            cluster_volumes: mounts_cluster_volume(task),
            ..Self::default()
        };

        let owner = shared_network::joined(&task.service_spec);
        required.affinities.extend(owner.map(|owner| format!("service=={owner}")));

        if let Some(reserved) = task.spec().reservations() {
            required.nano_cpus = reserved.nano_cpus;
            required.memory_bytes = reserved.memory_bytes;
            let generic = reserved.generic.iter().filter(|resource| resource.units() > 0);
            required.generic =
                generic.map(|resource| (resource.kind().to_owned(), resource.units())).collect();
            required.generic.sort_by(|(a, _), (b, _)| a.cmp(b));
        }

        if let Some(placement) = &task.spec().placement {
            required.constraints.clone_from(&placement.constraints);
            required.max_replicas = placement.max_replicas;
            required.spread = spread_keys(&placement.preferences);
            required.platforms = placement
                .platforms
                .iter()
                .map(|platform| {
                    (platform.os.to_lowercase(), normalize_arch(&platform.architecture))
                })
                .collect();
        }

        match RunOptions::of(task.spec()) {
            Ok(None) => {}
            Ok(Some(options)) => {
                required.run = Some(Box::new(RunRequirements::from(&options)));
                if let Some(platform) = options.platform {
                    required.platforms = platform.nodes();
                }
            }
            Err(invalid) => required.run = Some(Box::new(RunRequirements::from(&invalid))),
        }
        required
    }

    /// Whether a node with this many active tasks of the service may get another.
    pub(crate) fn allows_another_replica(&self, replicas: u64) -> bool {
        self.max_replicas == 0 || replicas < self.max_replicas
    }

    /// Whether the ingress sends requests to the task.
    pub(crate) fn has_routes(&self) -> bool {
        self.plugins.contains(&Capability::Routes.into())
    }

    /// Returns the GPUs that the task requests.
    pub(crate) fn gpus(&self) -> Option<&Gpus> {
        self.run.as_ref()?.gpus.as_ref()
    }

    /// Whether the task requests generic resources, of which GPUs are one kind.
    pub(crate) fn takes_units(&self) -> bool {
        !self.generic.is_empty() || self.gpus().is_some()
    }

    /// Whether `self` needs no more resources and no other ports than `other`.
    pub(crate) fn fits_in(&self, other: &Self) -> bool {
        self.nano_cpus <= other.nano_cpus
            && self.memory_bytes <= other.memory_bytes
            && self.generic == other.generic
            && self.gpus() == other.gpus()
            && self.ports.iter().all(|port| other.ports.contains(port))
    }
}

/// The resources that an assigned task holds on its node.
#[derive(Debug, Clone, Default, PartialEq)]
pub(crate) struct Load {
    /// CPU in billionths of a core.
    pub(crate) nano_cpus: i64,
    /// Memory in bytes.
    pub(crate) memory_bytes: i64,
    /// Generic resources it holds.
    pub(crate) generic: Vec<GenericResource>,
    /// Ports.
    pub(crate) ports: Vec<HostPort>,
    /// Whether it counts as active for ranking: it is not meant to stop, or being replaced.
    pub(crate) active: bool,
    /// Whether the load is only reserved by a nomination.
    pub(crate) nominated: bool,
    /// The priority that a preemptor must exceed, or `None` if the task is not preemptible.
    pub(crate) preemptible: Option<Priority>,
}

impl Load {
    /// Returns the load of an assigned task.
    pub(crate) fn of(task: &Task) -> Self {
        let reserved = task.spec().reservations();
        Self {
            nano_cpus: reserved.map_or(0, |resources| resources.nano_cpus),
            memory_bytes: reserved.map_or(0, |resources| resources.memory_bytes),
            generic: task.assigned_generic_resources.clone(),
            ports: host_ports(task),
            active: task.desired_state <= TaskState::Complete && !task.status.is_unconfirmed(),
            nominated: false,
            preemptible: preemptible(task),
        }
    }
}

/// Returns the priority of a task, if it can be preempted. Only tasks that would restart on another
/// node can be. That excludes tasks without a service, global tasks, tasks with local data,
/// a shared network namespace or the restart condition `none`, members of a set, and
/// scheduled jobs that allow concurrent runs. The task of a copy always can, because it may wait.
pub(crate) fn preemptible(task: &Task) -> Option<Priority> {
    let spec = &task.service_spec;
    let policy = spec.task.restart.as_ref();
    let schedule = spec.options.schedule.as_ref();
    let can_move = task.service_id.is_some()
        && schedule.is_none_or(|runs| runs.concurrency != Concurrency::Allow)
        && !spec.mode.is_global()
        && !volume_claims::follows_data(spec)
        && volume_claims::stock_engines::unnamed_data(spec).is_none()
        && !types::members::is_member(spec)
        && shared_network::Role::of(spec).is_none()
        && policy.is_none_or(|restart| restart.condition != RestartCondition::None);

    let priority = Priority::of(spec);
    let gives_way = can_move || priority == Priority::OF_COPY;
    (gives_way && task.desired_state <= TaskState::Complete).then_some(priority)
}

/// Ports the task publishes on its node under a fixed number.
pub(crate) fn host_ports(task: &Task) -> Vec<HostPort> {
    let allocated = task.endpoint.as_ref().map(|endpoint| endpoint.ports.as_slice());
    let ports = allocated.unwrap_or_else(|| declared_ports(task));
    if ports.is_empty() {
        return Vec::new();
    }

    let mut ports: Vec<HostPort> = ports
        .iter()
        .filter(|port| port.publish_mode == PublishMode::Host && port.published_port != 0)
        .map(|port| HostPort { number: port.published_port, protocol: port.protocol })
        .collect();
    ports.sort_unstable();
    ports.dedup();
    ports
}

fn declared_ports(task: &Task) -> &[PortConfig] {
    let endpoint = task.service_spec.endpoint.as_ref();
    endpoint.map_or(&[], |endpoint| &endpoint.ports)
}

fn required_plugins(task: &Task, is_in_mesh: bool) -> Vec<Plugin> {
    let mut required = Vec::new();
    let mut add = |plugin| required.push(plugin);
    add_container_plugins(task, &mut add);
    add_network_plugins(task, is_in_mesh, &mut add);
    required.sort_unstable();
    required.dedup();
    required
}

fn engine_driver(kind: &str, name: &str) -> Plugin {
    Plugin::from(PluginDescription { kind: kind.to_owned(), name: name.to_owned() })
}

fn add_container_plugins(task: &Task, add: &mut impl FnMut(Plugin)) {
    if task.is_standalone() {
        add(Capability::Standalone.into());
    }
    let log = task.log_driver.as_deref();
    if let Some(driver) = log.or(task.spec().log_driver.as_ref())
        && !matches!(driver.name.as_str(), "" | "none")
    {
        add(engine_driver("Log", &driver.name));
    }

    let Some(container) = task.spec().container() else {
        return;
    };
    if OneOff::of(&task.service_spec) == Some(OneOff::Attached) {
        add(Capability::OneOffCommands.into());
    }
    if image::is_stored(&container.image) {
        add(Capability::StoredImages.into());
    }

    for mount in &container.mounts {
        if let Some(driver) = mount.volume.as_ref().and_then(|volume| volume.driver.as_ref())
            && mount.kind == MountKind::Volume
            && !matches!(driver.name.as_str(), "" | "local")
        {
            add(engine_driver("Volume", &driver.name));
        }
        if seed::parts(mount).is_some() {
            add(Capability::SeededVolumes.into());
        }
        if seed::is_stored(container, mount) {
            add(Capability::StoredContent.into());
        }
    }
}

fn add_network_plugins(task: &Task, is_in_mesh: bool, add: &mut impl FnMut(Plugin)) {
    let spec = &task.service_spec;
    // A standalone container gets its addresses when it starts.
    let attaches = !spec.task.networks.is_empty() && task.is_standalone();
    if !task.networks.is_empty() || is_in_mesh || attaches {
        add(Capability::OverlayNetworks.into());
    }
    for attachment in task.networks.iter() {
        if let Some(prerequisite) = attachment.network.spec.prerequisite() {
            add(prerequisite.plugin());
            continue;
        }
        if attachment.network.spec.ipv6_enabled {
            add(Capability::Ipv6.into());
        }
        if attachment.network.spec.is_encrypted() {
            add(Capability::Encryption.into());
        }
    }

    let mut attachments = spec.attachments().iter();
    if attachments.any(|attachment| attachment.driver_attachment_opts.contains_key(SYSCTLS_OPTION))
    {
        add(Capability::InterfaceSysctls.into());
    }
    if declared_ports(task).iter().any(PortConfig::is_scoped) {
        add(Capability::PortScopes.into());
    }

    if types::copies::is_copy(spec) {
        add(Capability::StackCopies.into());
    }
    if !spec.options.routes.is_empty() {
        add(Capability::Routes.into());
    }
}

fn mounts_cluster_volume(task: &Task) -> bool {
    let container = task.spec().container();
    container.is_some_and(|container| {
        container.mounts.iter().any(|mount| mount.kind == MountKind::Cluster)
    })
}
