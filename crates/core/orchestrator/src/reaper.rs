//! The task reaper: deletes task records that are no longer needed.
//!
//! A record is deleted immediately if its task is marked for removal and cannot be running, or has
//! no service and has ended. A service that is scaled to 0 keeps the last failure of each slot.
//!
//! Otherwise, a slot keeps as many records as the cluster's retention limit allows, plus those that
//! decisions depend on: the newest, the predecessor of a delayed task, the attempts that the
//! restart policy counts, the tasks that decide whether an update fails, and a job's completions. A
//! scheduled job applies this to each run. It keeps the current run, runs that overlap it, and as
//! many earlier ones as its history setting specifies.
//!
//! In either case, a slot keeps the evidence that a built image may have changed its data, and
//! the task whose container on a stock engine has the data that the next task waits for.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use cluster_state::{Action, Change, Diff, Guard, Key, Plan, State, Step};
use types::{
    Cluster, NodeId, Service, ServiceId, ServiceMode, SlotKey, Task, TaskId, TaskState, Timestamp,
};
use volume_claims::applications::is_evidence_of_change;
use volume_claims::stock_engines::is_left_with_data;

use crate::budget::{Budget, Guarded};
use crate::job_deadline::Deadline;
use crate::job_schedule::is_of_open_run;
use crate::policies::{iteration, retention, schedule, was_stopped};
use crate::service_view::ServiceView;
use crate::slot::{Slot, age, ended_by_itself, records};

/// How long to keep a task without a service that has failed or has no node. Its creator normally
/// reads the error and removes the task, unless that manager has died.
const STRAY_RETENTION: Duration = Duration::from_secs(60);

/// Deletes task records.
#[derive(Debug, Default)]
pub struct Reaper {
    /// The slots to check.
    slots: BTreeSet<(ServiceId, SlotKey)>,
    /// The tasks without a service to check.
    strays: BTreeSet<TaskId>,
    /// The strays that are kept for now, by the time at which they expire.
    expiring_strays: BTreeSet<(Timestamp, TaskId)>,
    /// The removed nodes whose tasks are yet to be marked.
    removed_nodes: BTreeSet<NodeId>,
    /// Services whose update ended or that had no replicas, so that their records may be obsolete.
    updated: BTreeSet<ServiceId>,
    /// The tasks that the latest plan deletes. A change to one may have dropped its deletion.
    planned: BTreeSet<TaskId>,
    /// Services whose schedule changed or started a new run.
    rescheduled: BTreeSet<ServiceId>,
    /// The retention limit changed.
    limit_changed: bool,
}

impl Reaper {
    /// Creates the stage, and marks every slot that may have records to delete.
    pub fn new(view: &State, _now: Timestamp) -> Self {
        let mut reaper = Self::default();
        reaper.mark_all(view);
        let scheduled = view.services().iter().filter(|service| schedule(service).is_some());
        reaper.rescheduled = scheduled.map(|service| service.id).collect();
        reaper
    }

    /// Marks every slot of the rescheduled services.
    fn mark_rescheduled(&mut self, view: &State) {
        for service in std::mem::take(&mut self.rescheduled) {
            let tasks = view.tasks().of_service(service);
            self.slots.extend(tasks.map(|task| (service, SlotKey::of(task))));
        }
    }

    /// Marks every slot that may have records to delete, and all tasks without a service.
    fn mark_all(&mut self, view: &State) {
        for task in view.tasks().iter() {
            if task.service_id.is_none() || task.desired_state == TaskState::Remove {
                self.mark_task(task);
            }
        }

        let limit = retention(view).unwrap_or(usize::MAX);
        for (service, number) in view.tasks().crowded_slots(limit) {
            let first = view.tasks().of_slot(service, number).next();
            if first.is_some_and(|task| task.service_spec.mode.is_global()) {
                // All tasks of a global service have the same slot number, so count them by node.
                self.mark_crowded(view, view.tasks().of_service(service));
            } else {
                self.slots.insert((service, SlotKey::Number(number)));
            }
        }
    }

    fn mark_task(&mut self, task: &Task) {
        match task.service_id {
            Some(service) => self.slots.insert((service, SlotKey::of(task))),
            None => self.strays.insert(task.id),
        };
    }

    /// Marks the slots of these tasks that may have something to delete.
    fn mark_crowded<'t>(&mut self, view: &State, tasks: impl Iterator<Item = &'t Arc<Task>>) {
        let limit = retention(view).unwrap_or(usize::MAX);
        let mut counts: BTreeMap<(ServiceId, SlotKey), usize> = BTreeMap::new();
        for task in tasks {
            let Some(service) = task.service_id else {
                continue;
            };

            let slot = (service, SlotKey::of(task));
            let count = counts.entry(slot).or_default();
            *count += 1;
            if *count > limit || task.desired_state == TaskState::Remove {
                self.slots.insert(slot);
            }
        }
    }

    /// Marks the slots that a change affects.
    pub fn observe(&mut self, change: &Change) {
        match change {
            Change::Task(diff) => {
                let Some(task) = &diff.new else { return };
                let has_same_states = diff.old.as_ref().is_some_and(|old| {
                    old.status.state == task.status.state && old.desired_state == task.desired_state
                });
                if !has_same_states || self.planned.contains(&task.id) {
                    self.mark_task(task);
                }
            }
            Change::Service(diff) => self.observe_service(diff),
            Change::Cluster(diff) => {
                let limit = |cluster: &Arc<Cluster>| cluster.spec.task_history_retention_limit;
                self.limit_changed |= diff.old.as_ref().map(limit) != diff.new.as_ref().map(limit);
            }
            Change::Node(diff) if diff.new.is_none() => {
                self.removed_nodes.insert(diff.latest().id);
            }
            _ => {}
        }
    }

    fn observe_service(&mut self, diff: &Diff<Service>) {
        let old = diff.old.as_deref();
        let new = diff.new.as_deref();

        let update_ended = old.is_some_and(is_updating) && new.is_some_and(|new| !is_updating(new));
        if update_ended || old.is_some_and(is_scaled_to_zero) {
            self.updated.insert(diff.latest().id);
        }

        let retained_runs =
            |service: &Service| Some((iteration(service), schedule(service)?.history));
        let new_runs = new.and_then(retained_runs);
        if new_runs.is_some() && new_runs != old.and_then(retained_runs) {
            self.rescheduled.insert(diff.latest().id);
        }
    }

    /// Plans the deletions for the marked slots.
    pub fn plan(&mut self, view: &State, now: Timestamp) -> Plan {
        let mut budget = Budget::new();
        self.delete_strays(view, now, &mut budget);

        self.mark_removed_nodes(view);
        self.mark_rescheduled(view);
        for service in std::mem::take(&mut self.updated) {
            self.mark_crowded(view, view.tasks().of_service(service));
        }
        if std::mem::take(&mut self.limit_changed) {
            self.mark_crowded(view, view.tasks().iter());
        }

        while !budget.is_spent()
            && let Some((service, key)) = self.slots.pop_first()
        {
            for task in deletable_records(view, service, key, now) {
                delete(task, &mut budget);
            }
        }

        let mut plan = budget.into_plan();
        self.planned = Guarded::by(&plan).tasks;
        if !self.slots.is_empty() || !self.strays.is_empty() {
            plan.wake(now);
        }
        if let Some((expiry, _)) = self.expiring_strays.first() {
            plan.wake(*expiry);
        }
        plan
    }

    fn delete_strays(&mut self, view: &State, now: Timestamp, budget: &mut Budget) {
        while self.expiring_strays.first().is_some_and(|(expiry, _)| *expiry <= now) {
            self.strays.extend(self.expiring_strays.pop_first().map(|(_, id)| id));
        }

        while !budget.is_spent()
            && let Some(id) = self.strays.pop_first()
        {
            let Some(task) = view.tasks().get(id) else { continue };
            let Some(expiry) = stray_expiry(task) else { continue };
            if expiry <= now {
                delete(task, budget);
            } else {
                self.expiring_strays.insert((expiry, id));
            }
        }
        debug_assert!(
            self.expiring_strays.first().is_none_or(|(expiry, _)| *expiry > now),
            "what is kept is not due"
        );
    }

    /// Marks the slots with tasks on removed nodes, which will never report that they stopped.
    fn mark_removed_nodes(&mut self, view: &State) {
        for node in std::mem::take(&mut self.removed_nodes) {
            for task in view.tasks().on_node(node) {
                if let Some(service) = task.service_id {
                    self.slots.insert((service, SlotKey::of(task)));
                }
            }
        }
    }
}

/// Deletes a record, unless it changes first.
pub(crate) fn delete(task: &Task, budget: &mut Budget) {
    debug_assert!(
        !task.is_active() || task.desired_state == TaskState::Remove,
        "the record of a task that may run goes only if it was given up"
    );
    let removal = Action::Remove(Key::Task(task.id));
    budget.push(Step::guarded(Guard::task(task), removal));
}

/// Returns when a task without a service can be deleted, given its current state.
fn stray_expiry(task: &Task) -> Option<Timestamp> {
    let state = task.status.state;
    let was_shut_down = state.is_terminal() && task.desired_state >= TaskState::Shutdown;
    if was_shut_down || state == TaskState::Orphaned {
        return Some(Timestamp::ZERO);
    }
    if !task.is_unmanaged() || task.is_active() {
        return None;
    }
    if matches!(state, TaskState::Complete | TaskState::Shutdown) {
        return Some(Timestamp::ZERO);
    }

    // The task has failed, or never got a node.
    let since = if state.is_terminal() { task.meta.updated_at } else { task.meta.created_at };
    Some(since.plus(STRAY_RETENTION))
}

fn is_scaled_to_zero(service: &Service) -> bool {
    service.spec.mode == ServiceMode::Replicated { replicas: 0 }
}

/// Returns the records to delete from a slot.
fn deletable_records(view: &State, id: ServiceId, key: SlotKey, now: Timestamp) -> Vec<&Arc<Task>> {
    let mut oldest_first = records(view, id, key);
    oldest_first.sort_by_key(|task| age(task));
    let (mut deletable, history): (Vec<_>, Vec<_>) =
        oldest_first.iter().copied().partition(|task| is_removable(view, task));
    let limit = retention(view).unwrap_or(usize::MAX);
    let service = view.services().get(id);

    // Keep the last failed task. Users stop a crash loop by scaling to 0, and then look for the
    // task's error and logs.
    if limit > 0
        && service.is_some_and(|service| is_scaled_to_zero(service))
        && let Some(last) = deletable.iter().rposition(|task| task.status.has_failed())
    {
        deletable.remove(last);
    }

    let service_view = service.map(|service| ServiceView::new(view, service, now));
    let Some((service, schedule)) = service.and_then(|service| Some((service, schedule(service)?)))
    else {
        deletable.extend(excess_records(service_view.as_ref(), history, limit));
        if let Some(service) = service {
            deletable.retain(|task| !is_evidence_of_change(view, service, task, &oldest_first));
        }
        deletable.retain(|task| !is_left_with_data(view, task));
        return deletable;
    };

    // A scheduled job applies the limit to each run.
    let mut runs: BTreeMap<Option<u64>, Vec<&Arc<Task>>> = BTreeMap::new();
    for task in history {
        runs.entry(task.job_iteration).or_default().push(task);
    }

    let current_run = iteration(service);
    let oldest_kept_run = current_run.map(|run| run.saturating_sub(u64::from(schedule.history)));
    for (run, records) in runs {
        let is_open = records.iter().any(|task| is_of_open_run(task));
        if run == current_run {
            deletable.extend(excess_records(service_view.as_ref(), records, limit));
        } else if run >= oldest_kept_run || is_open {
            deletable.extend(excess_records(service_view.as_ref(), records, limit.max(1)));
        } else {
            deletable.extend(records.into_iter().filter(|task| has_ended(task)));
        }
    }
    deletable
}

/// Returns the records that exceed the limit and are not needed. `records` is oldest first. The
/// newest always stay, however many older ones are needed, because they reveal a crash loop.
fn excess_records<'a>(
    service_view: Option<&ServiceView<'_>>,
    mut records: Vec<&'a Arc<Task>>,
    limit: usize,
) -> impl Iterator<Item = &'a Arc<Task>> + use<'a> {
    let over_limit = records.len().saturating_sub(limit);
    if over_limit > 0 {
        let needed = needed_records(service_view, &records);
        records.truncate(over_limit);
        records.retain(|task| has_ended(task) && !needed.contains(&task.id));
    } else {
        records.clear();
    }
    records.into_iter()
}

/// Whether a task is marked for removal and cannot be running.
fn is_removable(view: &State, task: &Task) -> bool {
    let state = task.status.state;
    let node_gone = || task.node_id.is_some_and(|n| !view.nodes().contains(n));
    task.desired_state == TaskState::Remove
        && (state < TaskState::Assigned || state.is_terminal() || node_gone())
}

/// Whether a record is history: the task ended and the orchestrator has dealt with it.
fn has_ended(task: &Task) -> bool {
    let dealt_with = task.desired_state >= TaskState::Shutdown;
    let job_done = task.service_spec.mode.is_job() && !is_of_open_run(task);
    (dealt_with || job_done)
        && (task.status.state.is_terminal() || task.status.state < TaskState::Assigned)
}

/// Returns the records that decisions depend on. `tasks` is oldest first.
fn needed_records(
    service_view: Option<&ServiceView<'_>>,
    tasks: &[&Arc<Task>],
) -> BTreeSet<TaskId> {
    let mut needed = BTreeSet::new();

    // The restart delay of a waiting task depends on its predecessor.
    let is_held = |task: &&Arc<Task>| task.desired_state < TaskState::Running;
    let newest_count = 1 + usize::from(tasks.last().is_some_and(is_held));
    needed.extend(tasks.iter().rev().take(newest_count).map(|task| task.id));

    // Keep the newest task that has network addresses, because the slot's next task inherits them.
    let addressed = tasks.iter().rev().find(|task| !task.networks.is_empty());
    needed.extend(addressed.map(|task| task.id));

    // The deadline of a run counts from its first task.
    let latest_run = tasks.last().and_then(|task| task.job_iteration);
    let first = tasks.iter().find(|task| task.job_iteration == latest_run);
    needed.extend(first.filter(|task| Deadline::after(task).is_some()).map(|task| task.id));

    let Some(service_view) = service_view else {
        return needed;
    };

    // A job must remember that the slot has completed.
    let current_run = iteration(service_view.service);
    needed.extend(
        tasks
            .iter()
            .filter(|task| current_run.is_some() && task.job_iteration == current_run)
            .filter(|task| task.status.has_finished())
            .map(|task| task.id),
    );

    needed.extend(counted_attempts(tasks));
    needed.extend(monitored_by_update(service_view, tasks));

    if let Some(task) = tasks.first()
        && !tasks.iter().any(|task| service_view.is_wanted(task))
    {
        // The replacement of a displaced task is created from its record.
        let slot = Slot::read(service_view, SlotKey::of(task));
        needed.extend(slot.displaced(service_view).map(|task| task.id));
    }
    needed
}

/// Returns the attempts that the newest task's restart policy counts, and the exit before them.
fn counted_attempts<'a>(tasks: &'a [&Arc<Task>]) -> impl Iterator<Item = TaskId> + 'a {
    let newest = tasks.last();
    let policy = newest.and_then(|task| task.spec().restart.as_ref());
    let count = match policy.map_or(0, |policy| policy.max_attempts) {
        // Unlimited attempts need no counting.
        0 => 0,
        max_attempts => usize::try_from(max_attempts.saturating_add(1)).unwrap_or(usize::MAX),
    };

    let version = newest.and_then(|task| task.spec_version);
    tasks
        .iter()
        .rev()
        .filter(move |task| ended_by_itself(task) && task.spec_version == version)
        .take(count)
        .map(|task| task.id)
}

/// Returns the records that an unfinished update needs in a slot: the last outdated task, and the
/// new task that decides whether the update fails. If the first new task was stopped before it ran,
/// it is kept too; otherwise its successor would appear to have filled an empty slot.
fn monitored_by_update(service_view: &ServiceView<'_>, tasks: &[&Arc<Task>]) -> Vec<TaskId> {
    if !is_updating(service_view.service) {
        return Vec::new();
    }
    let Some(last_outdated) = tasks.iter().rposition(|task| service_view.is_outdated(task)) else {
        return Vec::new();
    };

    let deciding_task = tasks
        .iter()
        .skip(last_outdated + 1)
        .find(|task| !was_stopped(task) && !service_view.stopped_before_update(task));
    let outdated_and_successor = tasks.iter().skip(last_outdated).take(2);
    outdated_and_successor.chain(deciding_task).map(|task| task.id).collect()
}

/// Whether an update or rollback is in progress, or paused and so may be resumed.
fn is_updating(service: &Service) -> bool {
    let status = service.update_status.as_ref();
    status.is_some_and(|status| !status.state.is_over())
}
