//! Compares a task's spec with its service's current spec.

use types::container::PullOptions;
use types::members::{is_member, member_name};
use types::{Node, Runtime, ServiceSpec, Task, TaskSpec, TaskState};
use volume_claims::without_backups;

use crate::node_fit;

/// How a task's spec differs from the current one. The replica count, update policies, the
/// service's name and labels, and the backup settings of volumes are ignored.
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
    pub(crate) const NONE: Self =
        Self::Soft { placement: false, credentials: false, preferences: false };

    /// Compares two specs of a service.
    pub(crate) fn between(old: &ServiceSpec, new: &ServiceSpec) -> Self {
        let endpoint = |spec: &ServiceSpec| spec.endpoint.clone().unwrap_or_default();
        if endpoint(old) != endpoint(new)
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

    /// Whether a task with this difference must be replaced.
    pub(crate) fn outdates(self, task: &Task, misplaced: bool) -> bool {
        let Self::Soft { placement, credentials, preferences } = self else {
            return true;
        };
        let has_image = (TaskState::Ready..=TaskState::Complete).contains(&task.status.state);
        let is_unassigned = task.status.state < TaskState::Assigned;
        misplaced || (credentials && !has_image) || ((placement || preferences) && is_unassigned)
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
        let fits = || node.is_some_and(|node| node_fit::constraints_hold(node, &new.task));
        matches!(self, Self::Soft { placement: true, .. }) && !fits()
    }
}

/// Whether an update from one spec to the other replaces every task.
pub fn replaces_tasks(old: &ServiceSpec, new: &ServiceSpec) -> bool {
    Difference::between(old, new) == Difference::Hard
}

/// Whether two specs of a service differ, and only in the backup settings of their volumes.
pub(crate) fn changes_only_backups(old: &ServiceSpec, new: &ServiceSpec) -> bool {
    if old.task.runtime == new.task.runtime || !runs_the_same(&old.task.runtime, &new.task.runtime)
    {
        return false;
    }

    let mut with_new_runtime = old.clone();
    with_new_runtime.task.runtime = new.task.runtime.clone();
    with_new_runtime == *new
}

/// Whether two specs of a service differ, and only in whether the service is stopped.
pub(crate) fn only_stops_or_starts(old: &ServiceSpec, new: &ServiceSpec) -> bool {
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

/// The runtime without pull credentials and backup labels.
fn without_credentials(runtime: &Runtime) -> Runtime {
    let mut copy = without_backups(runtime);
    if let Runtime::Container(container) = &mut copy {
        container.pull_options = None::<PullOptions>;
    }
    copy
}

#[cfg(test)]
mod tests {
    use types::backup::label as backup;
    use types::container::{Mount, MountKind, VolumeOptions};
    use types::{ContainerSpec, Service, ServiceId, ServiceMode, Timestamp};

    use super::*;

    fn spec(image: &str, labels: &[(&str, &str)]) -> ServiceSpec {
        let label = |(key, value): &(&str, &str)| ((*key).to_owned(), (*value).to_owned());
        let mount = Mount {
            kind: MountKind::Volume,
            source: "data".to_owned(),
            volume: (!labels.is_empty()).then(|| VolumeOptions {
                labels: labels.iter().map(label).collect(),
                ..<_>::default()
            }),
            ..Mount::default()
        };
        let container =
            ContainerSpec { image: image.to_owned(), mounts: vec![mount], ..<_>::default() };
        let mut spec = ServiceSpec::default();
        spec.task.runtime = Runtime::Container(container.into());
        spec
    }

    #[test]
    fn backup_settings_replace_no_task() {
        let (target, hourly) = ((backup::TARGET, "offsite"), (backup::CRON, "@hourly"));
        let specs = [&[][..], &[target], &[target, hourly]].map(|labels| spec("db", labels));
        for old in &specs {
            for new in &specs {
                assert_eq!(Difference::between(old, new), Difference::NONE);
            }
            for new in [spec("db:2", &[target]), spec("db", &[target, ("a", "b")])] {
                assert_eq!(Difference::between(old, &new), Difference::Hard);
            }
        }
    }

    #[test]
    fn backup_settings_rerun_no_job() {
        let job =
            |image, labels| ServiceSpec { mode: ServiceMode::GlobalJob, ..spec(image, labels) };
        let mut service = Service::new(ServiceId::MIN, job("db", &[]));
        service.job_status = Some(<_>::default());
        let run = |spec| {
            let status = crate::job_schedule::job_after_update(&service, &spec, Timestamp::ZERO);
            status.unwrap().iteration
        };
        let labels = [(backup::TARGET, "offsite")];
        assert_eq!(run(job("db", &labels)), 0);
        assert_eq!(run(job("db:2", &labels)), 1);
        assert_eq!(run(job("db", &[])), 1);
    }
}
