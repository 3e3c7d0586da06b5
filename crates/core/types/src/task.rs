//! Tasks: one attempt to run a service's work in one slot.

use std::borrow::Cow;
use std::sync::Arc;
use std::time::Duration;

use crate::container::ContainerSpec;
use crate::id::{NodeId, ServiceId, TaskId, VolumeId};
use crate::meta::{Annotations, Driver, Labels, Meta};
use crate::network::{NetworkAttachment, NetworkAttachmentConfig};
use crate::node::Platform;
use crate::reason::TaskReason;
use crate::resources::{GenericResource, ResourceRequirements, Resources};
use crate::service::{Endpoint, PortConfig, ServiceSpec};
use crate::task_state::TaskState;
use crate::time::Timestamp;

/// The template of a task.
#[derive(Debug, Clone, Default, PartialEq)]
pub struct TaskSpec {
    /// The workload.
    pub runtime: Runtime,
    /// Limits and reservations.
    pub resources: ResourceRequirements,
    /// The restart policy; `None` for the defaults.
    pub restart: Option<RestartPolicy>,
    /// Where it may run; `None` is anywhere.
    pub placement: Option<Placement>,
    /// The log driver; `None` for the cluster's default, or else the engine's.
    pub log_driver: Option<Driver>,
    /// Networks to attach.
    pub networks: Vec<NetworkAttachmentConfig>,
    /// Incrementing this counter replaces the tasks even if nothing else has changed.
    pub force_update: u64,
    /// Objects the task may read besides those its container spec names.
    pub resource_references: Vec<ResourceReference>,
}

/// What a task runs.
#[derive(Debug, Clone, PartialEq)]
pub enum Runtime {
    /// A container (or, with the process executor, its command).
    Container(Box<ContainerSpec>),
    /// A container that `docker run` attached to a cluster network.
    Attachment {
        /// The engine's id of that container.
        container_id: String,
    },
    /// A workload that is defined by an extension.
    Generic {
        /// Kind of runtime.
        kind: String,
        /// Type URL of the payload.
        payload_type_url: String,
        /// Payload.
        payload: Vec<u8>,
    },
}

impl Default for Runtime {
    fn default() -> Self {
        Self::Container(Box::default())
    }
}

impl TaskSpec {
    /// The container spec, for tasks that run containers.
    pub fn container(&self) -> Option<&ContainerSpec> {
        match &self.runtime {
            Runtime::Container(spec) => Some(spec),
            _ => None,
        }
    }

    /// Returns the container spec mutably, for tasks that run containers.
    pub fn container_mut(&mut self) -> Option<&mut ContainerSpec> {
        match &mut self.runtime {
            Runtime::Container(spec) => Some(spec),
            _ => None,
        }
    }

    /// How long a task may take to end after its stop signal.
    pub fn stop_grace_period(&self) -> Duration {
        let own = self.container().and_then(|c| c.stop_grace_period);
        own.unwrap_or(crate::defaults::STOP_GRACE_PERIOD)
    }

    /// Returns the resource reservations, if any.
    pub fn reservations(&self) -> Option<&Resources> {
        self.resources.reservations.as_ref()
    }
}

/// An object a task may read.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ResourceReference {
    /// Id of the object, in text.
    pub resource_id: String,
    /// The kind of object.
    pub kind: ResourceKind,
}

/// The kind of object that a resource reference points to.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ResourceKind {
    /// A task.
    Task,
    /// A secret.
    Secret,
    /// A config.
    Config,
    /// A volume.
    Volume,
}

/// When a task is replaced after it ended.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct RestartPolicy {
    /// Which exits cause a restart.
    pub condition: RestartCondition,
    /// The delay before the replacement starts; `None` for the default of 5 s.
    pub delay: Option<Duration>,
    /// The maximum number of restarts within `window`; 0 is unlimited.
    pub max_attempts: u64,
    /// The period in which restarts are counted; `None` or zero is unbounded.
    pub window: Option<Duration>,
}

/// Which exits cause a restart.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum RestartCondition {
    /// Never restart.
    None,
    /// Restart unless the task succeeded.
    OnFailure,
    /// Always restart.
    #[default]
    Any,
}

/// Placement constraints and preferences.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Placement {
    /// Expressions that must all hold, as the user wrote them.
    pub constraints: Vec<String>,
    /// Spread preferences, most important first.
    pub preferences: Vec<PlacementPreference>,
    /// Platforms of which one must match; empty is any.
    pub platforms: Vec<Platform>,
    /// The maximum number of the service's tasks per node; 0 is unlimited.
    pub max_replicas: u64,
}

/// A placement preference.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum PlacementPreference {
    /// Spread evenly over the values of a label, for example `node.labels.rack`.
    Spread {
        /// The label to spread over.
        descriptor: String,
    },
}

/// One attempt to run a service's work.
#[derive(Debug, Clone, PartialEq)]
pub struct Task {
    /// Id.
    pub id: TaskId,
    /// Version and timestamps.
    pub meta: Meta,
    /// The service spec that the task was created from, shared by all tasks of that version.
    pub service_spec: Arc<ServiceSpec>,
    /// The version of that spec; `None` for a task without a service.
    pub spec_version: Option<u64>,
    /// The service; `None` for network attachments and tests.
    pub service_id: Option<ServiceId>,
    /// Slot, from 1 in replicated services and from 0 in jobs; 0 in global services, where the
    /// node is the slot.
    pub slot: u64,
    /// The node, once there is one.
    pub node_id: Option<NodeId>,
    /// The task's own name and labels, where it has them.
    pub annotations: Option<Box<Annotations>>,
    /// The observed status.
    pub status: TaskStatus,
    /// The desired state, which only advances.
    pub desired_state: TaskState,
    /// Networks it is attached to, shared by all versions of its record.
    pub networks: Arc<[NetworkAttachment]>,
    /// The service's endpoint at the time of allocation. If the task's spec has different ports,
    /// those replace the service's.
    pub endpoint: Option<Arc<Endpoint>>,
    /// The effective log driver.
    pub log_driver: Option<Arc<Driver>>,
    /// Generic resources it holds on its node.
    pub assigned_generic_resources: Vec<GenericResource>,
    /// Iteration of the job it belongs to.
    pub job_iteration: Option<u64>,
    /// Cluster volumes it mounts.
    pub volumes: Vec<VolumeAttachment>,
    /// The cause of an eviction.
    pub eviction: Option<Box<Eviction>>,
}

/// Why a manager evicted a task that its service still needs. The slot gets an identical
/// replacement, which does not count as a restart attempt.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Eviction {
    /// It was preempted by this higher-priority task.
    PreemptedBy(TaskId),
    /// Its node no longer meets its requirements.
    NodeUnfit,
}

impl Task {
    /// Creates a task in slot 1, without a service, whose desired state is running.
    pub fn new(id: TaskId, service_spec: impl Into<Arc<ServiceSpec>>) -> Self {
        Self {
            id,
            meta: Meta::default(),
            service_spec: service_spec.into(),
            spec_version: None,
            service_id: None,
            slot: 1,
            node_id: None,
            annotations: None,
            status: TaskStatus::default(),
            desired_state: TaskState::Running,
            networks: Arc::default(),
            endpoint: None,
            log_driver: None,
            assigned_generic_resources: Vec::new(),
            job_iteration: None,
            volumes: Vec::new(),
            eviction: None,
        }
    }

    /// Returns the task spec.
    pub fn spec(&self) -> &TaskSpec {
        &self.service_spec.task
    }

    /// Returns the longer of the task's own grace period and that of the service's current spec. An
    /// update that raises the period thus also protects the tasks that it stops. Stopping the
    /// service with a timeout overrides both.
    pub fn stop_grace_period(&self, current: &ServiceSpec) -> Duration {
        let own = self.spec().stop_grace_period();
        let timeout = current.options.stopped.and_then(|stop| stop.grace_period);
        timeout.unwrap_or(own.max(current.task.stop_grace_period()))
    }

    /// Name and labels of its service.
    pub fn service_annotations(&self) -> &Annotations {
        &self.service_spec.annotations
    }

    /// Returns whether the task is assigned to a node and has not ended.
    pub fn is_active(&self) -> bool {
        self.status.state.is_active()
    }

    /// Returns whether the task has been healthy, and now runs with a failing check. Members of a
    /// set do not count, because they are never replaced for that.
    pub fn is_unhealthy_replica(&self) -> bool {
        self.status.state == TaskState::Running
            && self.status.fails_health_check()
            && !crate::members::is_member(&self.service_spec)
    }

    /// Returns whether an unhealthy replica was asked to stop, which makes its end a failure.
    pub fn is_stopping_as_unhealthy(&self) -> bool {
        self.desired_state == TaskState::Shutdown && self.is_unhealthy_replica()
    }

    /// Whether the task is meant to run and can still do so.
    pub fn is_runnable(&self) -> bool {
        self.desired_state <= TaskState::Complete && !self.status.state.is_terminal()
    }

    /// Whether it belongs to a job that nobody has declared safe to repeat with a restart policy.
    /// Such a job is retried only after an attempt that is known not to have succeeded.
    pub fn needs_known_outcome(&self) -> bool {
        self.service_spec.mode.is_job() && self.spec().restart.is_none()
    }

    /// Whether it is the last attempt of such a job, because it may have done its work unobserved.
    pub fn has_unknown_outcome(&self) -> bool {
        let is_unobserved = || {
            self.status.is_lost_with_node()
                || self.status.state == TaskState::Orphaned
                || self.status.reason() == Some(TaskReason::Interrupted)
        };
        self.needs_known_outcome() && !self.status.has_finished() && is_unobserved()
    }

    /// Whether it has an address on a LAN, which the cluster cannot take from its container.
    pub fn has_lan_address(&self) -> bool {
        self.networks.iter().any(|attached| {
            let spec = &attached.network.spec;
            spec.is_local()
                && spec.driver_name() != crate::local_network::BRIDGE
                && !attached.addresses.is_empty()
        })
    }

    /// Whether both tasks list the same address on some network.
    pub fn shares_address_with(&self, other: &Self) -> bool {
        self.networks.iter().any(|ours| {
            let theirs =
                other.networks.iter().filter(|theirs| theirs.network.id == ours.network.id);
            let mut addresses = theirs.flat_map(|theirs| &theirs.addresses);
            addresses.any(|address| !address.is_empty() && ours.addresses.contains(address))
        })
    }

    /// The labels of the task itself.
    pub fn labels(&self) -> Option<&Labels> {
        self.annotations.as_ref().map(|a| &a.labels)
    }
}

/// The observed status of a task.
#[derive(Debug, Clone, Default, PartialEq)]
pub struct TaskStatus {
    /// When the state was reached, by the reporter's clock.
    pub timestamp: Timestamp,
    /// State.
    pub state: TaskState,
    /// A human-readable status.
    pub message: Cow<'static, str>,
    /// A human-readable error; empty if there is none.
    pub err: Box<str>,
    /// The reason, if it was reported. Prefer [`Self::reason`], which otherwise infers the
    /// reason from the state and the error.
    pub stated_reason: Option<TaskReason>,
    /// The container, once there is one.
    pub container: Option<Box<ContainerStatus>>,
    /// Host-mode ports as really published.
    pub ports: Vec<PortConfig>,
    /// The manager that recorded the report.
    pub applied_by: Option<NodeId>,
    /// When the report was recorded.
    pub applied_at: Timestamp,
}

/// The prefix of `status.err` of a preempted task. The error is preserved when the agent reports
/// the task's end without an error of its own.
pub const DISPLACED: &str = "displaced by ";

/// SwarmKit's `status.err` of a task whose node no longer meets its requirements. It is preserved
/// like [`DISPLACED`].
pub const EVICTED: &str = "assigned node no longer meets constraints";

/// The `status.err` of a task that left an impaired node before it had started. It is preserved
/// like [`DISPLACED`].
pub const LEFT_IMPAIRED_NODE: &str = "moved because its node is impaired";

/// The prefix of `status.err` of a task that was stopped at its job's deadline. It is preserved
/// like [`DISPLACED`].
pub const DEADLINE_EXCEEDED: &str = "the run exceeded its deadline";

/// The `status.err` of a task that was shut down because its service was stopped. Its slot is
/// filled again when the service is started, whatever the restart policy says.
pub const SERVICE_STOPPED: &str = "the service was stopped";

/// The prefix of `status.err` of a task that was given up after it had waited for its node.
pub const LOST_WITH_NODE: &str = "lost with node ";

/// The `status.err` of a started task whose node went down, and has not reported on it since. The
/// leader writes it when it begins to replace the task, and the node's next report removes it.
pub const UNCONFIRMED: &str = "its node is down";

impl TaskStatus {
    /// Returns whether the task had started when its node went down, and nothing is known since.
    pub fn is_unconfirmed(&self) -> bool {
        self.has_process() && &*self.err == UNCONFIRMED
    }

    /// Returns whether the task has been started and has not ended. It need not be healthy yet.
    pub fn has_process(&self) -> bool {
        matches!(self.state, TaskState::Starting | TaskState::Running)
    }

    /// Returns whether the task was given up after it had waited for its node.
    pub fn is_lost_with_node(&self) -> bool {
        self.err.starts_with(LOST_WITH_NODE)
    }

    /// Returns whether the task was shut down because its service was stopped.
    pub fn is_stopped_with_service(&self) -> bool {
        &*self.err == SERVICE_STOPPED
    }

    /// Returns whether the error message describes an eviction.
    pub fn has_eviction_message(&self) -> bool {
        self.err.starts_with(DISPLACED) || [EVICTED, LEFT_IMPAIRED_NODE].contains(&&*self.err)
    }

    /// Copies the error of an eviction, a deadline or a stopped service from the `known` status
    /// into an agent's report, because the agent does not know why the task was stopped.
    pub fn with_reason_of(mut self, known: &Self) -> Self {
        let is_explained = known.has_eviction_message() || known.err.starts_with(DEADLINE_EXCEEDED);
        if (self.err.is_empty() && is_explained) || known.is_stopped_with_service() {
            self.err.clone_from(&known.err);
        }
        self
    }
}

/// Messages that nearly every task carries; keeping one copy saves an allocation per task.
const COMMON_MESSAGES: [&str; 12] = [
    "created",
    "pending task scheduling",
    "scheduler assigned task to node",
    "accepted",
    "preparing",
    "prepared",
    "ready",
    "starting",
    "started",
    "finished",
    "shutdown",
    "",
];

/// Interns a status message if it is a common one.
pub fn message(text: impl AsRef<str> + Into<String>) -> Cow<'static, str> {
    match COMMON_MESSAGES.into_iter().find(|m| *m == text.as_ref()) {
        Some(common) => Cow::Borrowed(common),
        None => Cow::Owned(text.into()),
    }
}

/// The status of a task's container.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct ContainerStatus {
    /// The engine's container ID, or another executor's name for the workload.
    pub container_id: String,
    /// Process id on the node.
    pub pid: i32,
    /// Exit code, once it ended.
    pub exit_code: i32,
}

/// A cluster volume that a task mounts.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct VolumeAttachment {
    /// Volume id.
    pub id: VolumeId,
    /// Source as the mount names it.
    pub source: String,
    /// Path in the container.
    pub target: String,
}
