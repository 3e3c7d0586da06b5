//! Decides when a task must not start because of another task on the same node.
//!
//! Two tasks conflict if they fill the same slot or mount the same named volume writable. A task
//! waits for a conflicting task that is stopping. It waits for one that keeps running only if its
//! mount is exclusive, or if no manager has said yet which tasks keep running.
//!
//! Tasks that write to a volume together on purpose do not conflict over it: the mount allows
//! several writers, or the leader has named the other service. An exclusive mount on either side
//! overrules both.
//!
//! A task only waits for tasks of a higher [`Presence`], so waits cannot form a cycle. See "Start
//! interlock" in `design/agent.md`.

use std::collections::{BTreeMap, BTreeSet};

use template::spec::{TemplateContext, expand_text};
use types::assignment::{CoWriter, co_writers};
use types::claim::EXCLUSIVE_LABEL;
use types::container::{Mount, MountKind};
use types::naming::task_name;
use types::node::Platform;
use types::{ServiceId, Task, TaskId};

use crate::input::Attempt;

/// Whether a task may have processes on the node.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Presence {
    /// The task has not started, or has ended.
    Absent,
    /// The task is starting. This holds the start command if this agent issued one, so that a task
    /// that retries its start waits for those that began later.
    Starting(Option<Attempt>),
    /// The task was started or found running, and should keep running.
    Running,
    /// The task must stop, and the executor has not confirmed that it has.
    Stopping,
}

/// Something that two tasks must not use at the same time.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
enum Resource {
    /// The name of a volume, with templates expanded.
    Volume(String),
    /// A slot of a service. On one node, all tasks of a global service have the same number.
    Slot(ServiceId, u64),
}

/// A task's use of a resource.
struct ResourceUse {
    resource: Resource,
    /// Whether the task also waits for other users that keep running.
    is_exclusive: bool,
    /// The index of the mount, if the resource is a volume.
    mount_index: Option<usize>,
}

/// Why a task cannot start yet.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Conflict {
    /// The task that it waits for.
    pub(crate) with: TaskId,
    /// The message for its status.
    pub(crate) reason: String,
}

/// The tasks of a node by the resources that they use.
#[derive(Debug, Default)]
pub(crate) struct Interlock {
    hostname: String,
    platform: Platform,
    users: BTreeMap<Resource, BTreeSet<TaskId>>,
}

impl Interlock {
    /// Creates an empty index. Volume names can depend on the node's host name and platform.
    pub(crate) fn new(hostname: String, platform: Platform) -> Self {
        Self { hostname, platform, users: BTreeMap::new() }
    }

    pub(crate) fn add(&mut self, task: &Task) {
        for ResourceUse { resource, .. } in self.resources(task) {
            self.users.entry(resource).or_default().insert(task.id);
        }
    }

    pub(crate) fn remove(&mut self, task: &Task) {
        for ResourceUse { resource, .. } in self.resources(task) {
            let Some(users) = self.users.get_mut(&resource) else {
                continue;
            };
            users.remove(&task.id);
            if users.is_empty() {
                self.users.remove(&resource);
            }
        }
    }

    /// Returns the first task that blocks `task` from starting. `is_current` is whether a manager
    /// has sent the assignments since the agent started. Until then, any task may be due to stop.
    pub(crate) fn conflict<'a>(
        &self,
        task: &Task,
        is_current: bool,
        look_up: impl Fn(TaskId) -> Option<(&'a Task, Presence)>,
    ) -> Option<Conflict> {
        let (_, own_presence) = look_up(task.id)?;

        for usage in self.resources(task) {
            let ResourceUse { resource, is_exclusive, .. } = &usage;
            let users = self.users.get(resource).into_iter().flatten();
            for (other, presence) in users.filter_map(|id| look_up(*id)) {
                let cannot_share = presence == Presence::Stopping || *is_exclusive || !is_current;
                if presence > own_presence
                    && cannot_share
                    && !self.writes_beside(task, &usage, other)
                {
                    let reason = wait_reason(resource, *is_exclusive, other, presence);
                    return Some(Conflict { with: other.id, reason });
                }
            }
        }
        None
    }

    /// Returns whether `task` shares the volume of `usage` with `other` on purpose.
    fn writes_beside(&self, task: &Task, usage: &ResourceUse, other: &Task) -> bool {
        let Some(mount_index) = usage.mount_index else {
            return false;
        };
        let excludes =
            |theirs: &ResourceUse| theirs.is_exclusive && theirs.resource == usage.resource;
        if usage.is_exclusive || self.resources(other).iter().any(excludes) {
            return false;
        }

        let writer = CoWriter { mount_index, service: &other.service_annotations().name };
        mounts(task).get(mount_index).is_some_and(Mount::is_multi_writer)
            || co_writers(task).any(|named| named == writer)
    }

    /// Returns the volumes that a task writes to, and its slot.
    fn resources(&self, task: &Task) -> Vec<ResourceUse> {
        let mut uses = Vec::new();
        for (index, mount) in mounts(task).iter().enumerate() {
            if is_writable(mount)
                && let Some(name) = self.volume_name(task, mount)
            {
                uses.push(ResourceUse {
                    resource: Resource::Volume(name),
                    is_exclusive: mount.volume_flag(EXCLUSIVE_LABEL) == Some(true),
                    mount_index: Some(index),
                });
            }
        }

        if let Some(service) = task.service_id {
            let resource = Resource::Slot(service, task.slot);
            uses.push(ResourceUse { resource, is_exclusive: false, mount_index: None });
        }
        uses
    }

    /// Expands the templates in a mount's volume name. Returns `None` for an empty name, and for an
    /// invalid template, for which the executor rejects the task.
    fn volume_name(&self, task: &Task, mount: &Mount) -> Option<String> {
        let context = TemplateContext::of(task, task.node_id, &self.hostname, &self.platform);
        let name = expand_text(&mount.source, &context).ok()?;
        (!name.is_empty()).then_some(name)
    }
}

/// The mounts through which a task can write to a named volume.
pub(crate) fn writable_mounts(task: &Task) -> impl Iterator<Item = &Mount> {
    mounts(task).iter().filter(|mount| is_writable(mount))
}

fn mounts(task: &Task) -> &[Mount] {
    task.spec().container().map_or(&[], |container| &container.mounts)
}

fn is_writable(mount: &Mount) -> bool {
    mount.kind == MountKind::Volume && !mount.readonly && !mount.source.is_empty()
}

fn wait_reason(
    resource: &Resource,
    is_exclusive: bool,
    other: &Task,
    presence: Presence,
) -> String {
    let other = task_name(other);
    match (resource, presence) {
        (Resource::Slot(..), Presence::Stopping) => {
            format!("waiting for task {other}, which has the same slot, to stop")
        }
        (Resource::Volume(name), Presence::Stopping) => {
            format!("waiting for task {other}, which writes to volume {name:?}, to stop")
        }
        (Resource::Volume(name), _) if is_exclusive => {
            format!("waiting for exclusive volume {name:?}, which task {other} writes to")
        }
        _ => format!("waiting for a manager to confirm that task {other} keeps running"),
    }
}
