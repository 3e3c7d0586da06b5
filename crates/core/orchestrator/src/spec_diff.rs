//! Compares a task's spec with its service's current spec.

use types::container::PullOptions;
use types::{Node, Runtime, ServiceSpec, Task, TaskSpec, TaskState};

use crate::node_fit;

/// How a task's spec differs from the current one. The replica count, update policies, and the
/// service's name and labels are ignored.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Difference {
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
    pub(crate) const NONE: Self = Self::Soft {
        placement: false,
        credentials: false,
        preferences: false,
    };

    /// Compares two specs of a service.
    pub(crate) fn between(old: &ServiceSpec, new: &ServiceSpec) -> Self {
        let endpoint = |s: &ServiceSpec| s.endpoint.clone().unwrap_or_default();
        if endpoint(old) != endpoint(new) || old.networks != new.networks {
            return Self::Hard;
        }
        let (had, has) = (&old.options, &new.options);
        let preferences = had.affinities != has.affinities
            || had.strategy != has.strategy
            || had.priority != has.priority;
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
        let same = *resources == new.resources
            && *restart == new.restart
            && *log_driver == new.log_driver
            && *networks == new.networks
            && *force_update == new.force_update
            && *resource_references == new.resource_references;
        let credentials = *runtime != new.runtime;
        if !same
            || (credentials && without_credentials(runtime) != without_credentials(&new.runtime))
        {
            return Self::Hard;
        }
        Self::Soft {
            placement: *placement != new.placement,
            credentials,
            preferences,
        }
    }

    /// Whether a task with this difference must be replaced.
    pub(crate) fn outdates(self, task: &Task, misplaced: bool) -> bool {
        let Self::Soft {
            placement,
            credentials,
            preferences,
        } = self
        else {
            return true;
        };
        let has_image = (TaskState::Ready..=TaskState::Complete).contains(&task.status.state);
        let waits = task.status.state < TaskState::Assigned;
        misplaced || (credentials && !has_image) || ((placement || preferences) && waits)
    }

    /// Whether this difference justifies recreating a task that would not restart: the new task
    /// runs something else, or may now be able to pull its image.
    pub(crate) fn revives(self, task: &Task) -> bool {
        let Self::Soft { credentials, .. } = self else {
            return true;
        };
        credentials && task.status.state == TaskState::Rejected
    }

    /// Whether only the placement requires a replacement, because it no longer allows the node.
    pub(crate) fn misplaces(self, node: Option<&Node>, new: &ServiceSpec) -> bool {
        let fits = || node.is_some_and(|n| node_fit::constraints_hold(n, &new.task));
        matches!(
            self,
            Self::Soft {
                placement: true,
                ..
            }
        ) && !fits()
    }
}

/// Whether an update from one spec to the other replaces every task.
pub fn replaces_tasks(old: &ServiceSpec, new: &ServiceSpec) -> bool {
    Difference::between(old, new) == Difference::Hard
}

/// The runtime without pull credentials.
fn without_credentials(runtime: &Runtime) -> Runtime {
    let mut copy = runtime.clone();
    if let Runtime::Container(container) = &mut copy {
        container.pull_options = None::<PullOptions>;
    }
    copy
}
