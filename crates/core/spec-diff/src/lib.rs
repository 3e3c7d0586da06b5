//! Decides whether a task must be replaced, by comparing its spec with that of its service.
//!
//! This is the only such comparison. [`replaces_tasks`] answers for two specs, and [`is_outdated`]
//! for one task, whose node and progress matter too. `docs/reference/updates.md` states the result
//! for users, and must change with it.

#[cfg(test)]
mod tests;

use overlay::host_ports;
use types::backup::label as backup;
use types::container::{PullOptions, VolumeOptions};
use types::members::{is_member, member_name};
use types::{Availability, Node, Runtime, Service, ServiceSpec, Task, TaskSpec, TaskState};

/// How a task's spec differs from the current one. The replica count, update policies, the
/// service's name and labels, and the backup settings of volumes are ignored.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Difference {
    /// A difference that does not always require replacing a running task.
    Soft {
        /// The placement differs. A task may stay if the new one allows its node.
        placement: bool,
        /// The pull credentials differ, which matters only until the image is pulled.
        credentials: bool,
        /// The affinities, strategy or priority differ, which matters only until assignment.
        preferences: bool,
    },
    /// A difference in what the task runs.
    Hard,
}

impl Difference {
    /// No difference at all.
    pub const NONE: Self = Self::Soft { placement: false, credentials: false, preferences: false };

    /// Compares two specs of a service.
    pub fn between(old: &ServiceSpec, new: &ServiceSpec) -> Self {
        let endpoint = |spec: &ServiceSpec| spec.endpoint.clone().unwrap_or_default();
        if endpoint(old) != endpoint(new)
            || host_ports::confined(old) != host_ports::confined(new)
            || old.networks != new.networks
            || changes_identity(old, new)
        {
            return Self::Hard;
        }

        let preferences = old.options.affinities != new.options.affinities
            || old.options.strategy != new.options.strategy
            || old.options.priority != new.options.priority;

        // The pattern names every field, so that a new one cannot be overlooked.
        let TaskSpec {
            runtime,
            resources,
            restart,
            placement,
            log_driver,
            networks,
            force_update,
            resource_references,
        } = &old.task;
        let new = &new.task;
        let has_same_settings = *resources == new.resources
            && *restart == new.restart
            && *log_driver == new.log_driver
            && *networks == new.networks
            && *force_update == new.force_update
            && *resource_references == new.resource_references;
        if !has_same_settings {
            return Self::Hard;
        }

        let runtime_differs = !runs_the_same(runtime, &new.runtime);
        if runtime_differs && without_credentials(runtime) != without_credentials(&new.runtime) {
            return Self::Hard;
        }

        // Only the credentials can explain a remaining difference between the runtimes.
        Self::Soft {
            placement: *placement != new.placement,
            credentials: runtime_differs,
            preferences,
        }
    }

    /// Whether a task with this difference from its service must be replaced. `node` is the task's.
    pub fn outdates(self, task: &Task, service: &Service, node: Option<&Node>) -> bool {
        let Self::Soft { placement, credentials, preferences } = self else {
            return true;
        };
        let has_image = (TaskState::Ready..=TaskState::Complete).contains(&task.status.state);
        let is_unassigned = task.status.state < TaskState::Assigned;
        self.must_leave(node, service)
            || (credentials && !has_image)
            || ((placement || preferences) && is_unassigned)
    }

    /// Whether the placement no longer allows the task's node. A change to a paused node does not
    /// misplace its tasks; only a service update does.
    fn must_leave(self, node: Option<&Node>, service: &Service) -> bool {
        let spec = &service.spec;
        if !self.misplaces(node, spec) {
            return false;
        }
        let Some(node) = node else {
            return true;
        };
        let is_updating = service.update_status.iter().any(|status| !status.state.is_over());
        if node.spec.availability != Availability::Pause || is_updating {
            return true;
        }

        let node_changed_last = node.meta.version > service.meta.version;
        let previous_spec = service.previous_spec.as_ref();
        let placement_changed =
            previous_spec.is_none_or(|previous| previous.task.placement != spec.task.placement);
        placement_changed && !node_changed_last
    }

    /// Whether this difference justifies recreating a task that would not restart: the new task
    /// runs something else, or may now be able to pull its image.
    pub fn revives(self, task: &Task) -> bool {
        let Self::Soft { credentials, .. } = self else {
            return true;
        };
        credentials && task.status.state == TaskState::Rejected
    }

    /// Whether only the placement requires a replacement, because it no longer allows the node.
    pub fn misplaces(self, node: Option<&Node>, new: &ServiceSpec) -> bool {
        let fits = || node.is_some_and(|node| constraint::constraints_hold(node, &new.task));
        matches!(self, Self::Soft { placement: true, .. }) && !fits()
    }
}

/// Whether an update must replace a task of a service. `node` is the task's. To ask about many
/// tasks, compute one [`Difference`] for each spec version instead.
pub fn is_outdated(task: &Task, service: &Service, node: Option<&Node>) -> bool {
    Difference::between(&task.service_spec, &service.spec).outdates(task, service, node)
}

/// Whether an update from one spec to the other replaces every task.
pub fn replaces_tasks(old: &ServiceSpec, new: &ServiceSpec) -> bool {
    Difference::between(old, new) == Difference::Hard
}

/// Whether two specs of a service differ, and only in the backup settings of their volumes.
pub fn changes_only_backups(old: &ServiceSpec, new: &ServiceSpec) -> bool {
    if old.task.runtime == new.task.runtime || !runs_the_same(&old.task.runtime, &new.task.runtime)
    {
        return false;
    }

    let mut with_new_runtime = old.clone();
    with_new_runtime.task.runtime = new.task.runtime.clone();
    with_new_runtime == *new
}

/// Whether two specs of a service differ, and only in whether the service is stopped.
pub fn only_stops_or_starts(old: &ServiceSpec, new: &ServiceSpec) -> bool {
    if old.options.stopped == new.options.stopped {
        return false;
    }

    let mut toggled = old.clone();
    toggled.options.stopped = new.options.stopped;
    toggled == *new
}

/// Whether the replicas join or leave a set, or get other names in it.
fn changes_identity(old: &ServiceSpec, new: &ServiceSpec) -> bool {
    old.options.members != new.options.members
        || (is_member(new) && member_name(old, 1) != member_name(new, 1))
}

fn runs_the_same(old: &Runtime, new: &Runtime) -> bool {
    old == new || without_backups(old) == without_backups(new)
}

/// The runtime without backup labels. The leader reads those from the service, never from a task.
fn without_backups(runtime: &Runtime) -> Runtime {
    let mut copy = runtime.clone();
    if let Runtime::Container(container) = &mut copy {
        for mount in &mut container.mounts {
            if let Some(volume) = &mut mount.volume {
                volume.labels.retain(|key, _| !backup::ALL.contains(&key.as_str()));
            }
            mount.volume.take_if(|volume| *volume == VolumeOptions::default());
        }
    }
    copy
}

/// The runtime without pull credentials and backup labels.
fn without_credentials(runtime: &Runtime) -> Runtime {
    let mut copy = without_backups(runtime);
    if let Runtime::Container(container) = &mut copy {
        container.pull_options = None::<PullOptions>;
    }
    copy
}
