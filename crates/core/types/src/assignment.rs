//! What the leader tells an agent about a task, besides its spec.
//!
//! SwarmKit's assignment has no field for that, so each [`Order`] is a label in the copy of the
//! spec that the agent receives. The leader never stores that copy. Stock engines ignore these
//! labels, and so do the releases that do not know them.

use std::sync::Arc;
use std::time::Duration;

use crate::Task;

/// The service label of [`Order::FirstStart`], with the deadline in milliseconds.
const FIRST_START_LABEL: &str = "swarmd.first-start";

/// The service label of [`Order::CompareFiles`], with an empty value.
const COMPARE_FILES_LABEL: &str = "swarmd.compare-files";

/// The service label of [`Order::EnforceDeadline`], with an empty value.
const ENFORCE_DEADLINE_LABEL: &str = "swarmd.enforce-deadline";

/// The service label of [`Order::WriteBeside`], with `MOUNT:SERVICE` pairs, separated by commas.
const CO_WRITERS_LABEL: &str = "swarmd.co-writers";

/// The service label of [`Order::AllowLocalImage`], with an empty value.
const LOCAL_IMAGE_LABEL: &str = "swarmd.local-image-fallback";

/// The service label of [`Order::CheckHealthEarly`], with an empty value.
const EARLY_CHECKS_LABEL: &str = "swarmd.early-checks";

/// The service label of [`Order::RequireImageVolumes`], with the names, separated by commas.
const REQUIRED_VOLUMES_LABEL: &str = "swarmd.required-volumes";

/// The service label of [`Order::KeepImageVolumes`], with an empty value.
const KEEP_IMAGE_VOLUMES_LABEL: &str = "swarmd.keep-image-volumes";

/// The container label of [`Order::Member`], with the name. The container has it too.
pub const MEMBER_LABEL: &str = "swarmd.member";

/// The container label of [`Order::KeepUnhealthy`], with an empty value. The container has it too.
pub const KEEP_UNHEALTHY_LABEL: &str = "swarmd.keep-unhealthy";

/// The volume label of [`Order::RequireVolume`], with the value `true`. Read it with
/// [`Mount::must_exist`](crate::container::Mount::must_exist).
pub const MUST_EXIST_LABEL: &str = "swarm.volume.must-exist";

/// Another service that writes to a volume of a task on purpose.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct CoWriter<'a> {
    /// The index of the volume among the task's mounts.
    pub mount_index: usize,
    /// The name of the service.
    pub service: &'a str,
}

/// An order to the agent of a task.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Order<'a> {
    /// This is a [first start](crate::first_start), which may fail its checks for so long.
    FirstStart(Duration),
    /// The node lists the files of the task's data before a first start, and reports whether they
    /// are unchanged. New files do not count.
    CompareFiles,
    /// The deadline of a first start is extended only by a change of an existing file. It also
    /// applies while the health check has retries left.
    EnforceDeadline,
    /// The task may start while the tasks of these services are stopping.
    WriteBeside(&'a [CoWriter<'a>]),
    /// The node may use its own copy of a [pinned tag](crate::pinned_tag) that it cannot pull.
    AllowLocalImage,
    /// The task is the member of a set with this name, and keeps running while it is unhealthy.
    Member(&'a str),
    /// Once the task has been healthy, the node reports a failing check and leaves the decision to
    /// the leader.
    KeepUnhealthy,
    /// The node must not create the volume of the mounts with this source.
    RequireVolume(&'a str),
    /// The node must not create the [image volumes](crate::image_volume) with these names.
    RequireImageVolumes(&'a [String]),
    /// The node names the [image volumes](crate::image_volume) that may get lasting data, although
    /// the spec does not ask for that.
    KeepImageVolumes,
    /// The task takes over from a lost node, so its first health check does not wait an interval.
    CheckHealthEarly,
    /// The mounts with this source may use a local volume, although they ask for replication.
    UseSingleCopy(&'a str),
}

impl Order<'_> {
    /// Writes the order into an assignment, which is copied first if it is shared.
    pub fn add_to(self, assignment: &mut Arc<Task>) {
        let spec = Arc::make_mut(&mut Arc::make_mut(assignment).service_spec);

        match self {
            Self::FirstStart(deadline) => {
                let millis = deadline.as_millis().to_string();
                spec.annotations.labels.insert(FIRST_START_LABEL.to_owned(), millis);
            }
            Self::CompareFiles => {
                spec.annotations.labels.insert(COMPARE_FILES_LABEL.to_owned(), String::new());
            }
            Self::EnforceDeadline => {
                spec.annotations.labels.insert(ENFORCE_DEADLINE_LABEL.to_owned(), String::new());
            }
            Self::WriteBeside(writers) => {
                let pairs: Vec<_> = writers
                    .iter()
                    .map(|writer| format!("{}:{}", writer.mount_index, writer.service))
                    .collect();
                spec.annotations.labels.insert(CO_WRITERS_LABEL.to_owned(), pairs.join(","));
            }
            Self::AllowLocalImage => {
                spec.annotations.labels.insert(LOCAL_IMAGE_LABEL.to_owned(), String::new());
            }
            Self::Member(name) => {
                if let Some(container) = spec.task.container_mut() {
                    container.labels.insert(MEMBER_LABEL.to_owned(), name.to_owned());
                }
            }
            Self::KeepUnhealthy => {
                if let Some(container) = spec.task.container_mut() {
                    container.labels.insert(KEEP_UNHEALTHY_LABEL.to_owned(), String::new());
                }
            }
            Self::RequireImageVolumes(names) => {
                spec.annotations.labels.insert(REQUIRED_VOLUMES_LABEL.to_owned(), names.join(","));
            }
            Self::KeepImageVolumes => {
                spec.annotations.labels.insert(KEEP_IMAGE_VOLUMES_LABEL.to_owned(), String::new());
            }
            Self::CheckHealthEarly => {
                spec.annotations.labels.insert(EARLY_CHECKS_LABEL.to_owned(), String::new());
            }
            Self::UseSingleCopy(source) => {
                let mounts = spec.task.container_mut().into_iter().flat_map(|c| &mut c.mounts);
                let named = mounts.filter(|mount| mount.source == source);
                for options in named.filter_map(|mount| mount.volume.as_mut()) {
                    options.labels.remove(crate::replication::REPLICATED_LABEL);
                }
            }
            Self::RequireVolume(source) => {
                let mounts = spec.task.container_mut().into_iter().flat_map(|c| &mut c.mounts);
                for mount in mounts.filter(|mount| mount.source == source) {
                    let labels = &mut mount.volume.get_or_insert_default().labels;
                    labels.insert(MUST_EXIST_LABEL.to_owned(), true.to_string());
                }
            }
        }
    }
}

/// Reads [`Order::RequireImageVolumes`]. A user can set the label too, so only the task's own
/// volumes count.
pub fn required_image_volumes(assignment: &Task) -> Vec<&str> {
    let service = assignment.service_annotations();
    let prefix = crate::image_volume::slot_prefix(&service.name, assignment.slot);
    let names = service.labels.get(REQUIRED_VOLUMES_LABEL).map_or("", String::as_str);
    names.split(',').filter(|name| name.starts_with(&prefix)).collect()
}

/// Whether the node names a task's image volumes, because of its spec or of
/// [`Order::KeepImageVolumes`]. A user can set that label too, so it counts only where the leader
/// would give it.
pub fn keeps_image_volumes(assignment: &Task) -> bool {
    let spec = &assignment.service_spec;
    let is_ordered = spec.annotations.labels.contains_key(KEEP_IMAGE_VOLUMES_LABEL);
    crate::image_volume::are_asked_for(spec) || (is_ordered && crate::image_volume::are_kept(spec))
}

/// Reads [`Order::WriteBeside`].
pub fn co_writers(assignment: &Task) -> impl Iterator<Item = CoWriter<'_>> {
    let pairs = assignment.service_annotations().labels.get(CO_WRITERS_LABEL);
    pairs.into_iter().flat_map(|pairs| pairs.split(',')).filter_map(|pair| {
        let (index, service) = pair.split_once(':')?;
        Some(CoWriter { mount_index: index.parse().ok()?, service })
    })
}

/// Reads [`Order::CompareFiles`].
pub fn compares_files(assignment: &Task) -> bool {
    assignment.service_annotations().labels.contains_key(COMPARE_FILES_LABEL)
}

/// Reads [`Order::CheckHealthEarly`].
pub fn checks_health_early(assignment: &Task) -> bool {
    assignment.service_annotations().labels.contains_key(EARLY_CHECKS_LABEL)
}

/// Reads [`Order::EnforceDeadline`].
pub fn enforces_deadline(assignment: &Task) -> bool {
    assignment.service_annotations().labels.contains_key(ENFORCE_DEADLINE_LABEL)
}

/// The orders that an agent has received for a task as a whole.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct AssignmentOptions {
    /// See [`Order::FirstStart`]. An ordinary start has none.
    pub first_start: Option<Duration>,
    /// See [`Order::AllowLocalImage`].
    pub allows_local_image: bool,
    /// See [`Order::Member`].
    pub is_member: bool,
    /// See [`Order::KeepUnhealthy`].
    pub keeps_unhealthy: bool,
}

impl AssignmentOptions {
    /// Reads the orders in an assignment.
    pub fn of(assignment: &Task) -> Self {
        let labels = &assignment.service_annotations().labels;
        let millis = labels.get(FIRST_START_LABEL).and_then(|text| text.parse().ok());
        let container = assignment.spec().container();
        let has_label = |key: &str| container.is_some_and(|spec| spec.labels.contains_key(key));

        Self {
            first_start: millis.map(Duration::from_millis),
            allows_local_image: labels.contains_key(LOCAL_IMAGE_LABEL),
            is_member: has_label(MEMBER_LABEL),
            keeps_unhealthy: has_label(KEEP_UNHEALTHY_LABEL),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::container::{Mount, MountKind};
    use crate::{ContainerSpec, Labels, Runtime, ServiceSpec, TaskId};

    fn task_with_volumes(sources: [&str; 2]) -> Arc<Task> {
        let mounts = sources.map(|source| Mount {
            kind: MountKind::Volume,
            source: source.to_owned(),
            ..Mount::default()
        });
        let container = ContainerSpec { mounts: mounts.into(), ..ContainerSpec::default() };

        let mut spec = ServiceSpec::default();
        spec.task.runtime = Runtime::Container(container.into());
        Arc::new(Task::new(TaskId::MIN, spec))
    }

    fn pairs(labels: &Labels) -> Vec<String> {
        labels.iter().map(|(key, value)| format!("{key}={value}")).collect()
    }

    #[test]
    fn each_order_is_its_released_label_in_a_copy_of_the_task() {
        let stored = task_with_volumes(["data", "cache"]);
        let deadline = Duration::from_secs(600);

        let mut sent = stored.clone();
        Order::FirstStart(deadline).add_to(&mut sent);
        Order::AllowLocalImage.add_to(&mut sent);
        Order::Member("db-2").add_to(&mut sent);
        Order::KeepUnhealthy.add_to(&mut sent);
        Order::RequireVolume("data").add_to(&mut sent);

        assert_eq!(
            pairs(&sent.service_annotations().labels),
            ["swarmd.first-start=600000", "swarmd.local-image-fallback="]
        );
        let container = sent.spec().container().unwrap();
        assert_eq!(pairs(&container.labels), ["swarmd.keep-unhealthy=", "swarmd.member=db-2"]);
        let volume = container.mounts[0].volume.as_ref().unwrap();
        assert_eq!(pairs(&volume.labels), ["swarm.volume.must-exist=true"]);
        assert_eq!(container.mounts[1].volume, None);

        let expected = AssignmentOptions {
            first_start: Some(deadline),
            allows_local_image: true,
            is_member: true,
            keeps_unhealthy: true,
        };
        assert_eq!(AssignmentOptions::of(&sent), expected);
        assert_eq!(AssignmentOptions::of(&stored), AssignmentOptions::default());
    }

    #[test]
    fn only_the_image_volumes_of_the_task_can_be_required() {
        let mut sent = task_with_volumes(["data", "cache"]);
        assert!(required_image_volumes(&sent).is_empty());

        let own = crate::image_volume::name(&sent.service_annotations().name, sent.slot, "/data");
        Order::RequireImageVolumes(&["other".to_owned(), own.clone()]).add_to(&mut sent);
        assert_eq!(required_image_volumes(&sent), [own.as_str()]);
    }
}
