//! A slot: a position in a service that one task fills at a time, with its task history.

use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::sync::Arc;

use cluster_state::State;
use types::{ServiceId, SlotKey, Task, TaskId, TaskReason, TaskState, Timestamp};

use crate::dependencies;
use crate::policies::{runs_beside_others, runs_overlap, schedule};
use crate::service_view::ServiceView;

/// All records of one slot.
#[derive(Debug, Clone)]
pub(crate) struct Slot<'a> {
    pub(crate) key: SlotKey,
    /// All records, oldest first, except those of other job runs that may overlap this one.
    pub(crate) records: Vec<&'a Arc<Task>>,
    /// The selected run of a job.
    run: Option<u64>,
}

impl<'a> Slot<'a> {
    fn new(service_view: &ServiceView<'a>, key: SlotKey, mut records: Vec<&'a Arc<Task>>) -> Self {
        if runs_overlap(service_view.service) {
            // Ignore overlapping runs. The current run still sees tasks that were created while
            // overlap was forbidden, because it must stop them.
            let must_stop =
                |task: &Task| service_view.is_current_run() && !runs_beside_others(task);
            records.retain(|task| task.job_iteration == service_view.run || must_stop(task));
        }
        debug_assert!(
            records.iter().all(|task| task.service_id == Some(service_view.service.id)),
            "a slot holds tasks of its service"
        );

        records.sort_by_key(|task| age(task));
        Self { key, records, run: service_view.run }
    }

    pub(crate) fn read(service_view: &ServiceView<'a>, key: SlotKey) -> Self {
        Self::new(service_view, key, records(service_view.view, service_view.service.id, key))
    }

    /// Reads all slots that have records. For a global service, includes every node's slot.
    pub(crate) fn read_all(service_view: &ServiceView<'a>) -> Vec<Self> {
        let tasks = service_view.view.tasks().of_service(service_view.service.id);
        Self::group_tasks(service_view, tasks.map(|task| (task.slot, task)).collect())
    }

    /// Like [`Self::read_all`], from the service's tasks and slot numbers in any order.
    pub(crate) fn group_tasks(
        service_view: &ServiceView<'a>,
        mut tasks: Vec<(u64, &'a Arc<Task>)>,
    ) -> Vec<Self> {
        if !service_view.service.spec.mode.is_global() {
            tasks.sort_by_key(|(slot, _)| *slot);
            let to_slot = |group: &[(u64, &'a Arc<Task>)]| {
                let (number, _) = group[0];
                let records = group.iter().map(|(_, task)| *task).collect();
                Self::new(service_view, SlotKey::Number(number), records)
            };
            return tasks.chunk_by(|(left, _), (right, _)| left == right).map(to_slot).collect();
        }

        let nodes = service_view.view.nodes().iter();
        let mut slots: BTreeMap<SlotKey, Vec<&Arc<Task>>> =
            nodes.map(|node| (SlotKey::Node(node.id), Vec::new())).collect();
        for (_, task) in tasks {
            slots.entry(SlotKey::of(task)).or_default().push(task);
        }
        slots.into_iter().map(|(key, records)| Self::new(service_view, key, records)).collect()
    }

    /// Returns the records, oldest first, except those marked for removal or from an earlier job
    /// run.
    pub(crate) fn tasks(&self) -> impl DoubleEndedIterator<Item = &'a Arc<Task>> + '_ {
        self.records
            .iter()
            .copied()
            .filter(|task| task.desired_state < TaskState::Remove && !self.is_past(task))
    }

    /// The newest of [`Self::tasks`].
    pub(crate) fn newest(&self) -> Option<&'a Arc<Task>> {
        self.tasks().next_back()
    }

    /// Returns the task that must be recreated with its own spec: it was preempted or evicted, or
    /// was stopped with its service during a paused update. It need not be the newest, because an
    /// update may have tried a different spec alongside it.
    pub(crate) fn displaced(&self, service_view: &ServiceView<'_>) -> Option<&'a Arc<Task>> {
        let newest = self.newest()?;
        let displaced = self.tasks().rfind(|task| {
            task.eviction.is_some()
                || (service_view.is_paused() && task.status.is_stopped_with_service())
        })?;
        if displaced.id == newest.id {
            return Some(displaced);
        }

        // The newer tasks do not replace it if they tried a different spec, and ended before it
        // did.
        let mut newer = self.tasks().filter(|task| age(task) > age(displaced));
        let is_unreplaced = version_after(service_view, displaced) == displaced.spec_version
            && newer.all(|task| task.spec_version != displaced.spec_version)
            && ended_by_itself(newest)
            && reached_at(newest) <= reached_at(displaced);
        is_unreplaced.then_some(displaced)
    }

    /// Whether a record belongs to an earlier run of a job.
    pub(crate) fn is_past(&self, task: &Task) -> bool {
        self.run.is_some() && task.job_iteration != self.run
    }
}

/// Returns all records of a slot, in no particular order.
pub fn records(view: &State, service: ServiceId, key: SlotKey) -> Vec<&Arc<Task>> {
    match key {
        SlotKey::Number(number) => view.tasks().of_slot(service, number).collect(),
        SlotKey::Node(node) => view.tasks().of_service_on_node(service, node),
    }
}

/// The key that sorts records by creation time. In a tie, the stopped task is the older one.
pub(crate) fn age(task: &Task) -> (Timestamp, Reverse<TaskState>, TaskId) {
    (task.meta.created_at, Reverse(task.desired_state), task.id)
}

/// Returns when the task reached its state, by a manager's clock if available.
pub(crate) fn reached_at(task: &Task) -> Timestamp {
    if task.status.applied_at.is_set() { task.status.applied_at } else { task.status.timestamp }
}

/// Whether the allocator or scheduler has reported that the task cannot be placed.
pub(crate) fn is_unschedulable(task: &Task) -> bool {
    matches!(task.status.reason(), Some(TaskReason::Unallocated | TaskReason::Unplaceable))
}

/// Whether the task ended without being asked to stop. A task that is stopped while it is unhealthy
/// counts from the moment of that decision, so that its restart policy applies to its slot at once.
pub(crate) fn ended_by_itself(task: &Task) -> bool {
    let reason = task.status.reason();
    reason.is_some_and(|reason| reason == TaskReason::Finished || reason.is_failure())
        || task.is_stopping_as_unhealthy()
}

/// Returns the spec version for a task's replacement: its own or the current one. Returns `None` if
/// its own applies but cannot start, because a dependency was removed.
pub(crate) fn version_after(service_view: &ServiceView<'_>, task: &Task) -> Option<u64> {
    let keeps_spec = service_view.restarts_with_own_spec(task)
        && !(task.status.has_failed() && retries_with_current_spec(service_view));

    if keeps_spec
        && let Some(version) = task.spec_version
        && !was_amended(service_view, task, version)
    {
        let can_start = dependencies::removed(service_view.view, &task.service_spec).is_none();
        return can_start.then_some(version);
    }

    Some(service_view.service.spec_version)
}

/// Whether a task's spec differs from its revision, which would bring back what was taken out.
fn was_amended(service_view: &ServiceView<'_>, task: &Task, version: u64) -> bool {
    service_view.view.revision(service_view.service.id, version).is_some_and(|revision| {
        !Arc::ptr_eq(&revision.spec, &task.service_spec) && revision.spec != task.service_spec
    })
}

/// Whether the run's retries use the current spec. Updating a scheduled job does not start a run,
/// so a failing run would otherwise never receive the fix.
pub(crate) fn retries_with_current_spec(service_view: &ServiceView<'_>) -> bool {
    service_view.is_current_run() && schedule(service_view.service).is_some()
}
