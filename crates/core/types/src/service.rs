//! Services, their specs, endpoints and update status.

use std::sync::Arc;
use std::time::Duration;

use crate::id::{NetworkId, ServiceId};
use crate::ingress::guards::Guards;
use crate::meta::{Annotations, Meta};
use crate::network::NetworkAttachmentConfig;
use crate::options::ServiceOptions;
use crate::task::TaskSpec;
use crate::time::Timestamp;

/// The user-defined part of a service.
#[derive(Debug, Clone, Default, PartialEq)]
pub struct ServiceSpec {
    /// Name and labels.
    pub annotations: Annotations,
    /// The template for its tasks.
    pub task: TaskSpec,
    /// The service mode and its task counts.
    pub mode: ServiceMode,
    /// The update policy; `None` for the defaults.
    pub update: Option<UpdateConfig>,
    /// The rollback policy; `None` for the defaults.
    pub rollback: Option<UpdateConfig>,
    /// Deprecated in favor of `task.networks`.
    pub networks: Vec<NetworkAttachmentConfig>,
    /// Ports and how the service is reached.
    pub endpoint: Option<EndpointSpec>,
    /// The settings that extend SwarmKit's spec.
    pub options: ServiceOptions,
}

impl ServiceSpec {
    /// Like [`ServiceMode::concurrent_tasks`], once the autoscaler has added all that it may.
    pub fn concurrent_tasks_max(&self) -> Option<u64> {
        match (self.mode, self.options.autoscale) {
            (ServiceMode::Replicated { .. }, Some(autoscale)) => Some(autoscale.max),
            (mode, _) => mode.concurrent_tasks(),
        }
    }

    /// The networks that its tasks are attached to.
    pub fn attachments(&self) -> &[NetworkAttachmentConfig] {
        match self.task.networks.as_slice() {
            [] => &self.networks,
            networks => networks,
        }
    }

    /// How its name resolves.
    pub fn resolution(&self) -> ResolutionMode {
        self.endpoint.as_ref().map_or_else(Default::default, |e| e.mode)
    }
}

/// How many tasks a service has.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ServiceMode {
    /// A number of tasks anywhere.
    Replicated {
        /// How many.
        replicas: u64,
    },
    /// One task on every eligible node.
    Global,
    /// A number of tasks that run to completion.
    ReplicatedJob {
        /// The maximum number of concurrent tasks.
        max_concurrent: u64,
        /// How many completions are wanted.
        total_completions: u64,
    },
    /// One task that runs to completion on every eligible node.
    GlobalJob,
}

impl ServiceMode {
    /// Whether tasks run to completion.
    pub fn is_job(self) -> bool {
        matches!(self, Self::ReplicatedJob { .. } | Self::GlobalJob)
    }

    /// Whether each node is a slot.
    pub fn is_global(self) -> bool {
        matches!(self, Self::Global | Self::GlobalJob)
    }

    /// How many tasks are meant to run at a time; `None` if the nodes decide that.
    pub fn concurrent_tasks(self) -> Option<u64> {
        match self {
            Self::Replicated { replicas } => Some(replicas),
            Self::ReplicatedJob { max_concurrent, total_completions } => {
                Some(max_concurrent.min(total_completions))
            }
            Self::Global | Self::GlobalJob => None,
        }
    }

    /// Name as users write it.
    pub fn name(self) -> &'static str {
        match self {
            Self::Replicated { .. } => "replicated",
            Self::Global => "global",
            Self::ReplicatedJob { .. } => "replicated-job",
            Self::GlobalJob => "global-job",
        }
    }
}

impl Default for ServiceMode {
    fn default() -> Self {
        Self::Replicated { replicas: 1 }
    }
}

/// How tasks are replaced.
#[derive(Debug, Clone, Copy, PartialEq)]
pub struct UpdateConfig {
    /// Slots replaced at the same time; 0 is all.
    pub parallelism: u64,
    /// Pause between one slot and the next.
    pub delay: Duration,
    /// What to do when too many fail.
    pub failure_action: FailureAction,
    /// How long a new task is monitored for failure; `None` for the default of 5 s.
    pub monitor: Option<Duration>,
    /// Share of failed tasks that is tolerated, 0–1.
    pub max_failure_ratio: f32,
    /// Whether the old task stops before the new one starts.
    pub order: UpdateOrder,
}

/// What to do when an update fails.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum FailureAction {
    /// Stop and wait for the user.
    #[default]
    Pause,
    /// Continue the update.
    Continue,
    /// Roll back to the previous spec.
    Rollback,
}

/// Which task goes first when one replaces another.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum UpdateOrder {
    /// The old one stops before the new one starts.
    #[default]
    StopFirst,
    /// The new one runs before the old one stops.
    StartFirst,
}

/// Ports of a service and how it is reached.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct EndpointSpec {
    /// How its name resolves.
    pub mode: ResolutionMode,
    /// Ports.
    pub ports: Vec<PortConfig>,
}

/// How a service name resolves.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum ResolutionMode {
    /// To one virtual IP.
    #[default]
    Vip,
    /// To the addresses of all tasks.
    DnsRoundRobin,
}

/// A port.
#[derive(Debug, Clone, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct PortConfig {
    /// A descriptive name, or an encoded [`crate::port_scope`].
    pub name: String,
    /// Protocol.
    pub protocol: Protocol,
    /// Port in the container.
    pub target_port: u32,
    /// The published port; 0 lets the cluster or the engine choose.
    pub published_port: u32,
    /// Where it is published.
    pub publish_mode: PublishMode,
}

/// The name of ports that are published on 127.0.0.1 only. SwarmKit's message has no address field,
/// and every client preserves the name in a read-modify-write.
pub const LOCALHOST_PORT: &str = "swarm.localhost";

impl PortConfig {
    /// Returns whether the port is published on 127.0.0.1 only.
    pub fn is_on_localhost(&self) -> bool {
        self.name == LOCALHOST_PORT
    }
}

/// Transport protocol of a port.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord)]
pub enum Protocol {
    /// TCP.
    #[default]
    Tcp,
    /// UDP.
    Udp,
    /// SCTP.
    Sctp,
}

impl Protocol {
    /// Name as users write it.
    pub fn name(self) -> &'static str {
        match self {
            Self::Tcp => "tcp",
            Self::Udp => "udp",
            Self::Sctp => "sctp",
        }
    }
}

/// Where a port is published.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord)]
pub enum PublishMode {
    /// On every node.
    #[default]
    Ingress,
    /// On the node that runs the task.
    Host,
}

/// The allocated ports and virtual IPs of a service.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Endpoint {
    /// The spec it was allocated for.
    pub spec: EndpointSpec,
    /// Ports with published numbers.
    pub ports: Vec<PortConfig>,
    /// Virtual IPs.
    pub virtual_ips: Vec<VirtualIp>,
}

/// The virtual IP of a service on a network.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct VirtualIp {
    /// Network.
    pub network_id: NetworkId,
    /// Address in CIDR notation.
    pub addr: String,
}

/// A declared service and its state.
#[derive(Debug, Clone, PartialEq)]
pub struct Service {
    /// Id.
    pub id: ServiceId,
    /// Version and timestamps.
    pub meta: Meta,
    /// Current spec.
    pub spec: Arc<ServiceSpec>,
    /// Version of the current spec. It is 0 at creation; see [`Self::next_spec_version`].
    pub spec_version: u64,
    /// The previous spec, for a rollback.
    pub previous_spec: Option<Arc<ServiceSpec>>,
    /// The version of the previous spec.
    pub previous_spec_version: Option<u64>,
    /// The allocated ports and virtual IPs.
    pub endpoint: Option<Arc<Endpoint>>,
    /// Progress of an update.
    pub update_status: Option<UpdateStatus>,
    /// Progress of a job.
    pub job_status: Option<JobStatus>,
    /// What keeps its routes protected across changes.
    pub guards: Guards,
}

impl Service {
    /// Creates a service without an endpoint or status.
    pub fn new(id: ServiceId, spec: impl Into<Arc<ServiceSpec>>) -> Self {
        Self {
            id,
            meta: Meta::default(),
            spec: spec.into(),
            spec_version: 0,
            previous_spec: None,
            previous_spec_version: None,
            endpoint: None,
            update_status: None,
            job_status: None,
            guards: Guards::default(),
        }
    }

    /// Returns the version for a new spec. That is the version of the service, unless a transaction
    /// has written the service twice, and has thereby given that number to a spec.
    pub fn next_spec_version(&self) -> u64 {
        let newest = self.spec_version.max(self.previous_spec_version.unwrap_or_default());
        self.meta.version.max(newest + 1)
    }

    /// Whether an update has replaced its canaries, and waits to be promoted or rolled back.
    pub fn is_canary_held(&self) -> bool {
        let status = self.update_status.as_ref();
        status.is_some_and(|s| s.state == UpdateState::Updating && s.canary == CanaryPhase::Held)
    }
}

/// Progress of an update.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct UpdateStatus {
    /// State.
    pub state: UpdateState,
    /// When it began.
    pub started_at: Timestamp,
    /// When it ended; zero while it runs.
    pub completed_at: Timestamp,
    /// A human-readable status.
    pub message: String,
    /// The trigger, if it was stored. Prefer [`Self::origin`], which otherwise infers it.
    pub stated_origin: Option<crate::reason::UpdateOrigin>,
    /// The canary phase, if the service uses canaries.
    pub canary: CanaryPhase,
}

/// The canary phase of an update.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum CanaryPhase {
    /// The canary tasks are starting, or the update has no canaries.
    #[default]
    Starting,
    /// The canary tasks have run for the monitor period, and the update waits to be promoted.
    Held,
    /// The update may replace all other tasks.
    Promoted,
}

/// State of an update.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum UpdateState {
    /// The service has not been updated yet.
    #[default]
    Unknown,
    /// The update is in progress.
    Updating,
    /// Stopped by a failure; waits for the user.
    Paused,
    /// Done.
    Completed,
    /// The rollback is in progress.
    RollbackStarted,
    /// The rollback failed and waits for the user.
    RollbackPaused,
    /// The rollback is complete.
    RollbackCompleted,
}

impl UpdateState {
    /// Whether no update or rollback is under way or paused.
    pub fn is_over(self) -> bool {
        matches!(self, Self::Unknown | Self::Completed | Self::RollbackCompleted)
    }
}

/// Progress of a job.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct JobStatus {
    /// The number of the current run. Each update of the service starts one.
    pub iteration: u64,
    /// When the current run began.
    pub last_execution: Timestamp,
}
