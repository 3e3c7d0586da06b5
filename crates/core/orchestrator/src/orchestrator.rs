//! The stage that turns services into tasks.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Bound::{Excluded, Unbounded};
use std::sync::Arc;

use cluster_state::{Action, Change, Diff, Plan, State, Step};
use types::{
    Entropy, Node, NodeId, ServiceId, ServiceMode, SlotKey, Task, TaskState, Timers, Timestamp,
};

use crate::budget::{Budget, Guarded};
use crate::job_deadline::Deadline;
use crate::job_schedule::{self, RunState};
use crate::mode::{self, SlotIntent};
use crate::reaper;
use crate::service_view::ServiceView;
use crate::slot::{Slot, is_unschedulable, records, version_after};
use crate::slot_index::{SlotIndex, SlotSummary};
use crate::slot_reconciler::reconcile_slot;
use crate::slot_step::SlotStep;
use crate::update;

/// The parts of a service that need reconciling.
#[derive(Debug)]
enum Dirty {
    /// Every slot.
    All,
    /// These slots, and the service-wide decisions that follow from the slot index.
    Slots(BTreeSet<SlotKey>),
}

/// The key of a timer: a whole service, or one slot with its job run.
type TimerKey = (ServiceId, Option<(Option<u64>, SlotKey)>);

/// The stage that creates, replaces, starts and stops the tasks of all services.
#[derive(Debug, Default)]
pub struct Orchestrator {
    dirty: BTreeMap<ServiceId, Dirty>,
    /// Nodes whose change may matter to the tasks on them.
    nodes: BTreeSet<NodeId>,
    slot_indexes: BTreeMap<ServiceId, SlotIndex>,
    /// Slots that wait for a task on a node that is down, or for the end of a task with a pinned
    /// volume. Any node, claim or setting may end that wait.
    stalled: BTreeSet<(ServiceId, SlotKey)>,
    /// Whether a node, claim or setting has changed since the last plan.
    is_stalled_stale: bool,
    timers: Timers<TimerKey>,
    /// The guards of the latest plan. Even an otherwise irrelevant change to one can drop a step.
    planned: Guarded,
    /// The service that was reconciled last. Round robin keeps a large one from starving the
    /// others.
    last: Option<ServiceId>,
    /// Whether the first plan is still to come.
    fresh: bool,
}

/// Tasks by service, each with its slot number.
type TasksByService<'a> = BTreeMap<ServiceId, Vec<(u64, &'a Arc<Task>)>>;

impl Orchestrator {
    /// Creates the stage. Its first plan reconciles every service.
    pub fn new(view: &State, _now: Timestamp) -> Self {
        let services = view.services().iter().map(|s| s.id);
        Self {
            dirty: services.map(|id| (id, Dirty::All)).collect(),
            fresh: true,
            ..Self::default()
        }
    }

    /// Marks the slots that a change affects.
    pub fn observe(&mut self, change: &Change) {
        match change {
            Change::Service(diff) => {
                self.dirty.insert(diff.latest().id, Dirty::All);
            }
            Change::Claim(_) | Change::Inventory(_) | Change::Cluster(_) => {
                self.is_stalled_stale = true;
            }
            Change::Node(diff)
                if node_matters(diff) || self.planned.nodes.contains(&diff.latest().id) =>
            {
                self.is_stalled_stale = true;
                self.nodes.insert(diff.latest().id);
            }
            Change::Task(diff)
                if task_matters(diff) || self.planned.tasks.contains(&diff.latest().id) =>
            {
                let task = diff.latest();
                // A service without an index is either removed or about to be fully reconciled.
                let needs_nothing = |service: &ServiceId| {
                    (diff.new.is_none() || task.desired_state == TaskState::Remove)
                        && !self.slot_indexes.contains_key(service)
                };
                if let Some(service) = task.service_id.filter(|id| !needs_nothing(id)) {
                    self.mark(service, SlotKey::of(task));
                }
            }
            _ => {}
        }
    }

    /// Plans the changes for the marked slots.
    pub fn plan(&mut self, view: &State, now: Timestamp, entropy: &mut dyn Entropy) -> Plan {
        self.fire_timers(now);
        self.mark_nodes(view);
        if std::mem::take(&mut self.is_stalled_stale) {
            for (service, key) in std::mem::take(&mut self.stalled) {
                self.mark(service, key);
            }
        }
        let grouped = self.initial_scan(view);
        let mut work = Work { view, now, entropy, budget: Budget::new(), grouped };
        while let Some(id) = self.next_service() {
            if work.budget.is_spent() {
                break;
            }
            self.last = Some(id);
            if let Some(dirty) = self.dirty.remove(&id) {
                self.reconcile(id, dirty, &mut work);
            }
        }
        let mut plan = work.budget.into_plan();
        self.planned = Guarded::by(&plan);
        if !self.dirty.is_empty() {
            plan.wake(now);
        }
        if let Some(at) = self.timers.next() {
            plan.wake(at);
        }
        plan
    }

    fn mark(&mut self, service: ServiceId, key: SlotKey) {
        let dirty = self.dirty.entry(service).or_insert_with(|| Dirty::Slots(BTreeSet::new()));
        if let Dirty::Slots(slots) = dirty {
            slots.insert(key);
        }
    }

    /// Marks the slots and services whose timers have expired.
    fn fire_timers(&mut self, now: Timestamp) {
        while let Some((service, slot)) = self.timers.pop(now) {
            match slot {
                Some((_, key)) => self.mark(service, key),
                None => self.mark_whole(service),
            }
        }
    }

    fn clear_timers(&mut self, service: ServiceId) {
        let timers = &mut self.timers;
        timers.clear_while((service, None), |(id, _)| *id == service);
    }

    fn mark_whole(&mut self, service: ServiceId) {
        self.dirty.entry(service).or_insert_with(|| Dirty::Slots(BTreeSet::new()));
    }

    /// Marks the slots that the changed nodes may affect.
    fn mark_nodes(&mut self, view: &State) {
        if self.nodes.is_empty() {
            return;
        }
        let globals = view.services().iter().filter(|s| s.spec.mode.is_global());
        let globals: Vec<_> = globals.map(|service| service.id).collect();
        for node in std::mem::take(&mut self.nodes) {
            for task in view.tasks().on_node(node) {
                if let Some(service) = task.service_id.filter(|_| !task.status.state.is_terminal())
                {
                    self.mark(service, SlotKey::of(task));
                }
            }
            for service in &globals {
                self.mark(*service, SlotKey::Node(node));
            }
        }
    }

    /// Groups all tasks by service for the first plan. One scan is several times faster than a
    /// lookup per service, and also finds the tasks of removed services.
    fn initial_scan<'a>(&mut self, view: &'a State) -> TasksByService<'a> {
        let mut grouped = TasksByService::new();
        if std::mem::take(&mut self.fresh) {
            for task in view.tasks().iter() {
                if let Some(service) = task.service_id {
                    let tasks = grouped.entry(service).or_default();
                    tasks.push((task.slot, task));
                }
            }
            for service in grouped.keys() {
                self.dirty.insert(*service, Dirty::All);
            }
        }
        grouped
    }

    fn next_service(&self) -> Option<ServiceId> {
        let after = self.last.map_or(Unbounded, Excluded);
        let mut rest = self.dirty.range((after, Unbounded));
        let (id, _) = rest.next().or_else(|| self.dirty.first_key_value())?;
        Some(*id)
    }

    fn reconcile(&mut self, id: ServiceId, dirty: Dirty, work: &mut Work<'_>) {
        let view = work.view;
        let Some(service) = view.services().get(id) else {
            self.slot_indexes.remove(&id);
            self.clear_timers(id);
            return self.remove_service(id, dirty, work);
        };
        let mut service_view = ServiceView::new(view, service, work.now);
        let known = self.slot_indexes.remove(&id);
        let (slots, mut slot_index, before) = match (dirty, known) {
            (Dirty::Slots(keys), Some(slot_index)) => {
                let slots = keys.iter().map(|key| Slot::read(&service_view, *key));
                (slots.collect(), slot_index, SlotIndex::default())
            }
            (_, before) => {
                self.clear_timers(id);
                let slots = match work.grouped.remove(&id) {
                    Some(tasks) => Slot::sort_all(&service_view, tasks),
                    None => Slot::read_all(&service_view),
                };
                let mut slot_index = SlotIndex::default();
                slot_index.has_earlier_runs =
                    !job_schedule::open_earlier_runs(&service_view).is_empty();
                (slots, slot_index, before.unwrap_or_default())
            }
        };
        service_view.cache_differences(slots.iter().flat_map(|s| s.records.iter().copied()));
        let remaining = work.budget.left();
        for slot in &slots {
            let before = slot_index.get(slot.key).or(before.get(slot.key)).copied();
            let summary = self.visit(&service_view, slot, before, work);
            slot_index.put(slot.key, summary);
        }
        self.fill(&service_view, &slot_index, work);
        if !self.scale_down(&service_view, &slot_index, work) {
            let untouched = work.budget.left() == remaining;
            self.update(&service_view, &slot_index, untouched, work);
        }
        if slot_index.has_earlier_runs {
            slot_index.has_earlier_runs = self.reconcile_earlier_runs(&service_view, work);
        }
        self.slot_indexes.insert(id, slot_index);
    }

    /// Reconciles the job runs that overlap the current one. Returns whether there are any.
    fn reconcile_earlier_runs(&mut self, present: &ServiceView<'_>, work: &mut Work<'_>) -> bool {
        let runs = job_schedule::open_earlier_runs(present);
        for (run, mode) in &runs {
            let service_view = present.of_run(*run, *mode);
            let (mut slot_index, remaining) = (SlotIndex::default(), work.budget.left());
            for slot in Slot::read_all(&service_view) {
                let summary = self.visit(&service_view, &slot, None, work);
                slot_index.put(slot.key, summary);
            }
            self.fill(&service_view, &slot_index, work);
            let untouched = work.budget.left() == remaining;
            // Also close a run that keeps failing, or each due time would add another open run.
            let over = job_schedule::is_over(&service_view, &slot_index)
                || RunState::of(&service_view, &slot_index, untouched) == RunState::Failing;
            for step in job_schedule::close(&service_view).filter(|_| over) {
                if work.budget.is_spent() {
                    self.mark_whole(service_view.service.id);
                    break;
                }
                work.budget.push(step);
            }
        }
        !runs.is_empty()
    }

    /// Removes the tasks of a removed service. Finished tasks are deleted immediately.
    fn remove_service(&mut self, id: ServiceId, dirty: Dirty, work: &mut Work<'_>) {
        let stays = |task: &&Arc<Task>| task.desired_state < TaskState::Remove;
        let mut slots = match dirty {
            Dirty::Slots(slots) => slots,
            Dirty::All => {
                let tasks = work.view.tasks().of_service(id).filter(stays);
                tasks.map(|task| SlotKey::of(task)).collect()
            }
        };
        while let Some(key) = slots.first().copied() {
            for task in records(work.view, id, key).into_iter().filter(stays) {
                if work.budget.is_spent() {
                    self.dirty.insert(id, Dirty::Slots(slots));
                    return;
                }
                // Delete a finished task directly. Marking it for removal would send the whole task
                // to its node once more.
                if task.desired_state == TaskState::Shutdown && task.status.state.is_terminal() {
                    reaper::delete(task, &mut work.budget);
                    continue;
                }
                work.budget.push(Step::unguarded(Action::Desire {
                    task: task.id,
                    state: TaskState::Remove,
                }));
            }
            slots.pop_first();
        }
    }

    /// Reconciles one slot and returns its summary.
    fn visit<'a>(
        &mut self,
        service_view: &ServiceView<'a>,
        slot: &Slot<'a>,
        before: Option<SlotSummary>,
        work: &mut Work<'_>,
    ) -> Option<SlotSummary> {
        let service = service_view.service.id;
        let place = (service, Some((service_view.run, slot.key)));
        let intent = mode::intent(service_view, slot.key);
        if is_stalled(service_view, slot) {
            self.stalled.insert((service, slot.key));
        }
        if intent == SlotIntent::Keep
            && let Some(summary) = SlotSummary::of_steady(service_view, slot)
            && Deadline::of(service_view, slot.key).is_none()
        {
            self.timers.clear(place);
            debug_assert_eq!(summary, SlotSummary::of(service_view, slot, intent, before.as_ref()));
            debug_assert!(reconcile_slot(service_view, slot, intent, work.entropy).is_settled());
            return Some(summary);
        }
        let mut summary = SlotSummary::of(service_view, slot, intent, before.as_ref());
        if work.budget.is_spent() {
            self.mark(service, slot.key);
            summary.defer();
            return slot.newest().map(|_| summary);
        }
        let slot_plan = reconcile_slot(service_view, slot, intent, work.entropy);
        self.timers.set(place, slot_plan.wake_at);
        if !slot_plan.step.actions.is_empty() {
            summary.defer();
            work.budget.push(slot_plan.step);
        } else if intent == SlotIntent::Keep
            && !summary.held
            && mode::is_filled_when_empty(service_view, slot.key)
        {
            work.fill(service_view, slot);
        }
        slot.newest().map(|_| summary)
    }

    /// Fills numbered slots.
    fn fill(
        &mut self,
        service_view: &ServiceView<'_>,
        slot_index: &SlotIndex,
        work: &mut Work<'_>,
    ) {
        for key in mode::missing(service_view, slot_index) {
            if work.budget.is_spent() {
                return;
            }
            work.fill(service_view, &Slot::read(service_view, key));
            if work.budget.is_spent() {
                self.mark_whole(service_view.service.id);
            }
        }
    }

    /// Removes surplus numbered slots, and the records of vacant ones. Returns whether there were
    /// any.
    fn scale_down(
        &mut self,
        service_view: &ServiceView<'_>,
        slot_index: &SlotIndex,
        work: &mut Work<'_>,
    ) -> bool {
        let ServiceMode::Replicated { replicas } = service_view.service.spec.mode else {
            return false;
        };
        let mut slots = mode::surplus(service_view, slot_index);
        if slot_index.held() >= replicas {
            slots.extend(slot_index.vacant());
        }
        for key in &slots {
            if work.budget.is_spent() {
                self.mark_whole(service_view.service.id);
                break;
            }
            work.remove_slot(service_view, &Slot::read(service_view, *key));
        }
        !slots.is_empty()
    }

    /// Advances the service's update. `untouched` means that this plan changes none of its slots.
    fn update(
        &mut self,
        service_view: &ServiceView<'_>,
        slot_index: &SlotIndex,
        untouched: bool,
        work: &mut Work<'_>,
    ) {
        let update_plan = if !service_view.mode.is_job() {
            update::next(service_view, slot_index)
        } else if work.budget.is_spent() {
            // All tasks of a run are created before the next run starts.
            return self.mark_whole(service_view.service.id);
        } else {
            let run = RunState::of(service_view, slot_index, untouched);
            update::next_of_job(service_view, run)
        };
        self.timers.set((service_view.service.id, None), update_plan.wake_at);
        if let Some(step) = update_plan.status {
            work.budget.push(step);
        }
        for key in update_plan.unplaced {
            if work.budget.is_spent() {
                return self.mark_whole(service_view.service.id);
            }
            let slot = Slot::read(service_view, key);
            let step = update::empty(service_view, &slot, work.entropy);
            work.budget.push(step);
        }
        for key in update_plan.slots {
            if work.budget.is_spent() {
                return self.mark_whole(service_view.service.id);
            }
            let slot = Slot::read(service_view, key);
            let step = update::replace(service_view, &slot, work.entropy);
            work.budget.push(step);
        }
    }
}

/// One call of `plan`.
struct Work<'a> {
    view: &'a State,
    now: Timestamp,
    entropy: &'a mut dyn Entropy,
    budget: Budget,
    grouped: TasksByService<'a>,
}

impl Work<'_> {
    /// Creates a task in an empty slot. A preempted or evicted task is recreated with its old spec.
    fn fill<'a>(&mut self, service_view: &ServiceView<'a>, slot: &Slot<'a>) {
        if slot.tasks().any(|t| service_view.is_wanted(t)) {
            return;
        }
        let displaced = slot.displaced(service_view);
        let version = displaced.and_then(|t| version_after(service_view, t));
        let version = version.or_else(|| crate::canary::stable_version(service_view));
        let mut step = SlotStep::new(service_view, slot, self.entropy);
        step.create(version.unwrap_or(service_view.service.spec_version));
        self.budget.push(step.finish());
    }

    /// Removes a slot with all its records.
    fn remove_slot<'a>(&mut self, service_view: &ServiceView<'a>, slot: &Slot<'a>) {
        let mut step = SlotStep::new(service_view, slot, self.entropy);
        step.remove_slot();
        self.budget.push(step.finish());
    }
}

/// Whether a slot keeps a task on a node that is down, or holds a successor back for a volume.
fn is_stalled(service_view: &ServiceView<'_>, slot: &Slot<'_>) -> bool {
    let mut active = slot.records.iter().filter(|task| task.is_active());
    active.any(|task| {
        if service_view.is_wanted(task) {
            service_view.is_lost(task)
        } else {
            volume_claims::blocks_successor(service_view.view, task, &task.service_spec)
        }
    })
}

/// Whether a task change can affect a decision. Progress towards `Running` cannot, except for
/// `Assigned` and `Ready`, after which placement preferences and pull credentials stop mattering.
fn task_matters(diff: &Diff<Task>) -> bool {
    let (Some(old), Some(new)) = (&diff.old, &diff.new) else {
        return true;
    };
    let (was, is) = (old.status.state, new.status.state);
    let crossed = |state| was < state && is >= state;
    // Becoming unschedulable matters, because an update replaces unschedulable tasks last.
    old.desired_state != new.desired_state
        || old.node_id != new.node_id
        || (was != is && is >= TaskState::Running)
        || is_unschedulable(old) != is_unschedulable(new)
        || crossed(TaskState::Ready)
        || crossed(TaskState::Assigned)
}

/// Whether a change of a node can change where tasks may be.
fn node_matters(diff: &Diff<Node>) -> bool {
    let (Some(old), Some(new)) = (&diff.old, &diff.new) else {
        return true;
    };
    let described = |n: &Node| {
        let d = n.description.as_ref();
        d.map(|d| (d.hostname.clone(), d.platform.clone(), d.engine.labels.clone()))
    };
    old.status.state != new.status.state
        || old.status.addr != new.status.addr
        || old.spec != new.spec
        || old.role != new.role
        || described(old) != described(new)
}
