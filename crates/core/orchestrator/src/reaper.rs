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

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use cluster_state::{Action, Change, Guard, Key, Plan, State, Step};
use types::{
    Cluster, Service, ServiceId, ServiceMode, SlotKey, Task, TaskId, TaskState, Timestamp,
};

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
    slots: BTreeSet<(ServiceId, SlotKey)>,
    strays: BTreeSet<TaskId>,
    /// Tasks without a service, and when to check them again.
    kept: BTreeSet<(Timestamp, TaskId)>,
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
        let scheduled = view.services().iter().filter(|s| schedule(s).is_some());
        reaper.rescheduled = scheduled.map(|s| s.id).collect();
        reaper
    }

    /// Marks every slot of the rescheduled services.
    fn mark_rescheduled(&mut self, view: &State) {
        for service in std::mem::take(&mut self.rescheduled) {
            let tasks = view.tasks().of_service(service);
            self.slots.extend(tasks.map(|t| (service, SlotKey::of(t))));
        }
    }

    /// Marks every slot that may have records to delete, and all tasks without a service.
    fn mark_all(&mut self, view: &State) {
        for task in view.tasks().iter() {
            match task.service_id {
                None => _ = self.strays.insert(task.id),
                Some(service) if task.desired_state == TaskState::Remove => {
                    self.slots.insert((service, SlotKey::of(task)));
                }
                Some(_) => {}
            }
        }
        let limit = retention(view).unwrap_or(usize::MAX);
        for (service, number) in view.tasks().crowded_slots(limit) {
            let first = view.tasks().of_slot(service, number).next();
            if first.is_some_and(|t| t.service_spec.mode.is_global()) {
                self.mark_crowded(view, view.tasks().of_service(service));
            } else {
                self.slots.insert((service, SlotKey::Number(number)));
            }
        }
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
                let settled = diff.old.as_ref().is_some_and(|old| {
                    old.status.state == task.status.state && old.desired_state == task.desired_state
                });
                let settled = settled && !self.planned.contains(&task.id);
                match task.service_id {
                    _ if settled => {}
                    None => _ = self.strays.insert(task.id),
                    Some(service) => _ = self.slots.insert((service, SlotKey::of(task))),
                }
            }
            Change::Service(diff) => {
                let ended = |s: &Arc<Service>| !is_updating(s);
                if diff.old.as_ref().is_some_and(|s| is_updating(s))
                    && diff.new.as_ref().is_some_and(ended)
                {
                    self.updated.insert(diff.latest().id);
                }
                if diff.old.as_ref().is_some_and(|s| is_scaled_to_zero(s)) {
                    self.updated.insert(diff.latest().id);
                }
                let runs = |s: &Arc<Service>| Some((iteration(s), schedule(s)?.history));
                let new = diff.new.as_ref().and_then(runs);
                if new.is_some() && new != diff.old.as_ref().and_then(runs) {
                    self.rescheduled.insert(diff.latest().id);
                }
            }
            Change::Cluster(diff) => {
                let limit = |c: &Arc<Cluster>| c.spec.task_history_retention_limit;
                let (old, new) = (diff.old.as_ref().map(limit), diff.new.as_ref().map(limit));
                self.limit_changed |= old != new;
            }
            Change::Node(diff) if diff.new.is_none() => {
                self.slots.extend(diff.old.iter().map(|n| {
                    // The affected services are not known here. `ServiceId::MIN` is a placeholder
                    // that `mark_removed_nodes` resolves from the node's tasks.
                    (ServiceId::MIN, SlotKey::Node(n.id))
                }));
            }
            _ => {}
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
        if let Some((at, _)) = self.kept.first() {
            plan.wake(*at);
        }
        plan
    }

    fn delete_strays(&mut self, view: &State, now: Timestamp, budget: &mut Budget) {
        while self.kept.first().is_some_and(|(at, _)| *at <= now) {
            self.strays.extend(self.kept.pop_first().map(|(_, id)| id));
        }
        while !budget.is_spent()
            && let Some(id) = self.strays.pop_first()
        {
            match view.tasks().get(id).and_then(|t| Some((t, stray_expiry(t)?))) {
                Some((task, at)) if at <= now => delete(task, budget),
                Some((_, at)) => _ = self.kept.insert((at, id)),
                None => {}
            }
        }
        debug_assert!(self.kept.first().is_none_or(|(at, _)| *at > now), "what is kept is not due");
    }

    /// Marks the slots with tasks on removed nodes, which will never report that they stopped.
    fn mark_removed_nodes(&mut self, view: &State) {
        let first = (ServiceId::MIN, SlotKey::Number(0));
        let marks: Vec<_> = self
            .slots
            .range(first..)
            .take_while(|(service, _)| *service == ServiceId::MIN)
            .copied()
            .collect();
        for mark in marks {
            self.slots.remove(&mark);
            if let (_, SlotKey::Node(node)) = mark {
                for task in view.tasks().on_node(node) {
                    let service = task.service_id.into_iter();
                    self.slots.extend(service.map(|s| (s, SlotKey::of(task))));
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
    match state {
        _ if was_shut_down || state == TaskState::Orphaned => Some(Timestamp::ZERO),
        _ if !task.is_unmanaged() || task.is_active() => None,
        TaskState::Complete | TaskState::Shutdown => Some(Timestamp::ZERO),
        _ if state.is_terminal() => Some(task.meta.updated_at.plus(STRAY_RETENTION)),
        _ => Some(task.meta.created_at.plus(STRAY_RETENTION)),
    }
}

fn is_scaled_to_zero(service: &Service) -> bool {
    service.spec.mode == ServiceMode::Replicated { replicas: 0 }
}

/// Returns the records to delete from a slot.
fn deletable_records(view: &State, id: ServiceId, key: SlotKey, now: Timestamp) -> Vec<&Arc<Task>> {
    let mut all = records(view, id, key);
    all.sort_by_key(|t| age(t));
    let (mut out, rest): (Vec<_>, Vec<_>) = all.into_iter().partition(|t| is_removable(view, t));
    let limit = retention(view).unwrap_or(usize::MAX);
    let service = view.services().get(id);
    // Keep the last failed task. Users stop a crash loop by scaling to 0, and then look for the
    // task's error and logs.
    if limit > 0
        && service.is_some_and(|s| is_scaled_to_zero(s))
        && let Some(last) = out.iter().rposition(|t| t.status.has_failed())
    {
        out.remove(last);
    }
    let service_view = service.map(|s| ServiceView::new(view, s, now));
    let service_view = service_view.as_ref();
    let Some((service, schedule)) = service.and_then(|s| Some((s, schedule(s)?))) else {
        out.extend(excess(service_view, rest, limit));
        return out;
    };
    let mut runs: BTreeMap<Option<u64>, Vec<&Arc<Task>>> = BTreeMap::new();
    for task in rest {
        runs.entry(task.job_iteration).or_default().push(task);
    }
    let present = iteration(service);
    let oldest = present.map(|run| run.saturating_sub(u64::from(schedule.history)));
    for (run, records) in runs {
        let open = records.iter().any(|t| is_of_open_run(t));
        if run == present {
            out.extend(excess(service_view, records, limit));
        } else if run >= oldest || open {
            out.extend(excess(service_view, records, limit.max(1)));
        } else {
            out.extend(records.into_iter().filter(|t| has_ended(t)));
        }
    }
    out
}

/// Returns the records that exceed the limit and are not needed. `records` is oldest first. The
/// newest always stay, however many older ones are needed, because they reveal a crash loop.
fn excess<'a>(
    service_view: Option<&ServiceView<'_>>,
    mut records: Vec<&'a Arc<Task>>,
    limit: usize,
) -> impl Iterator<Item = &'a Arc<Task>> + use<'a> {
    let beyond = records.len().saturating_sub(limit);
    if beyond > 0 {
        let needed = needed_records(service_view, &records);
        records.truncate(beyond);
        records.retain(|t| has_ended(t) && !needed.contains(&t.id));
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
    let is_held = |t: &&Arc<Task>| t.desired_state < TaskState::Running;
    let newest = 1 + usize::from(tasks.last().is_some_and(is_held));
    needed.extend(tasks.iter().rev().take(newest).map(|t| t.id));
    // Keep the newest task that has network addresses, because the slot's next task inherits them.
    let addressed = tasks.iter().rev().find(|t| !t.networks.is_empty());
    needed.extend(addressed.map(|t| t.id));
    // The deadline of a run counts from its first task.
    let run = tasks.last().and_then(|t| t.job_iteration);
    let first = tasks.iter().find(|t| t.job_iteration == run);
    needed.extend(first.filter(|t| Deadline::after(t).is_some()).map(|t| t.id));
    let Some(service_view) = service_view else {
        return needed;
    };
    let run = iteration(service_view.service);
    needed.extend(
        tasks
            .iter()
            .filter(|t| run.is_some() && t.job_iteration == run)
            .filter(|t| t.status.has_finished())
            .map(|t| t.id),
    );
    needed.extend(attempts(tasks));
    needed.extend(monitored_by_update(service_view, tasks));
    if let Some(task) = tasks.first()
        && !tasks.iter().any(|t| service_view.is_wanted(t))
    {
        // The replacement of a displaced task is created from its record.
        let slot = Slot::read(service_view, SlotKey::of(task));
        needed.extend(slot.displaced(service_view).map(|t| t.id));
    }
    needed
}

/// Returns the attempts that the newest task's restart policy counts, and the exit before them.
fn attempts<'a>(tasks: &'a [&Arc<Task>]) -> impl Iterator<Item = TaskId> + 'a {
    let newest = tasks.last();
    let policy = newest.and_then(|t| t.spec().restart.as_ref());
    let max = policy.map_or(0, |p| p.max_attempts);
    let count = if max == 0 { 0 } else { max.saturating_add(1) };
    let count = usize::try_from(count).unwrap_or(usize::MAX);
    let version = newest.and_then(|t| t.spec_version);
    let ends = tasks.iter().rev();
    ends.filter(move |t| ended_by_itself(t) && t.spec_version == version).take(count).map(|t| t.id)
}

/// Returns the records that an unfinished update needs in a slot: the last outdated task, and the
/// new task that decides whether the update fails. If the first new task was stopped before it ran,
/// it is kept too; otherwise its successor would appear to have filled an empty slot.
fn monitored_by_update(service_view: &ServiceView<'_>, tasks: &[&Arc<Task>]) -> Vec<TaskId> {
    if !is_updating(service_view.service) {
        return Vec::new();
    }
    let Some(old) = tasks.iter().rposition(|t| service_view.is_outdated(t)) else {
        return Vec::new();
    };
    let mut new = tasks.iter().skip(old + 1);
    let first = new.find(|t| !was_stopped(t) && !service_view.stopped_before_update(t));
    let kept = tasks.iter().skip(old).take(2).chain(first);
    kept.map(|t| t.id).collect()
}

/// Whether an update or rollback is in progress, or paused and so may be resumed.
fn is_updating(service: &Service) -> bool {
    let status = service.update_status.as_ref();
    status.is_some_and(|s| !s.state.is_over())
}
