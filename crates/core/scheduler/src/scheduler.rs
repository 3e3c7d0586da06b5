//! The pipeline stage that assigns tasks to nodes.
//!
//! The index reflects only observed changes. While a plan is built, its assignments are charged to
//! the index temporarily, and they are reverted at the end.
//!
//! [`Scheduler::plan`] first marks the tasks for a retry that the latest changes may help. It then
//! places the tasks whose node is fixed (`preassigned` and `pinned`), and last the groups, highest
//! priority first. Tasks that fit nowhere try to preempt others, and get a pending reason. Their
//! group is then *parked*, and costs nothing until a change wakes it. See `design/scheduling.md`.

mod pinned;
mod preassigned;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use cluster_state::{Action, Change, Diff, Guard, Plan, State, Step};
use constraint::images;
use types::ClusterOptions;
use types::container::Mount;
use types::task::message;
use types::{
    Annotations, Entropy, GenericResource, Node, NodeId, Service, Task, TaskId, TaskState,
    TaskStatus, Timestamp,
};

use crate::avoided_nodes::AvoidedNodes;
use crate::candidates::{Nodes, Search, seed_of};
use crate::classes::{ClassId, Classes, Verdict};
use crate::failovers::KeptRoom;
use crate::failures::{Failures, SpecKey};
use crate::index::{NodeIndex, NodePos, ServiceKey, occupied};
use crate::pinned_tasks::PinnedTasks;
use crate::preempt::{AWAITING_VICTIMS, Nomination, PREEMPTIONS_MAX, Preemption};
use crate::priority::{PreemptionLimits, Priority};
use crate::queue::{GroupKey, HighestFirst, Queue};
use crate::ranking_cache::RankingCache;
use crate::requirements::Load;

/// The maximum number of steps in a plan. It amortizes the cost of a log append, and delays other
/// stages and users by no more than tens of milliseconds.
pub const STEPS_MAX: usize = 10_000;

/// The minimum time between updates of a pending reason. Without it, a flapping node would rewrite
/// every pending task each time.
pub const REASON_INTERVAL: Duration = Duration::from_secs(2);

/// Assigns tasks to nodes.
#[derive(Debug)]
pub struct Scheduler {
    index: NodeIndex,
    classes: Classes,
    ranking_cache: RankingCache,
    queue: Queue,
    pins: PinnedTasks,
    failures: Failures,
    avoided: AvoidedNodes,
    kept_room: KeptRoom,
    /// Classes in which groups wait because nothing fits.
    waiting: BTreeSet<ClassId>,
    /// The tasks of previews and drills that hold capacity, with their nodes.
    copies: BTreeMap<TaskId, NodeId>,
    /// The nominations, by preemptor.
    nominations: BTreeMap<TaskId, Nomination>,
    /// Whether pending tasks have already tried to preempt: preemption was enabled during the last
    /// plan, and no priority was lowered since.
    has_tried_preemption: bool,
    /// When to retry each spec whose preemption a failure penalty may have prevented.
    penalized: BTreeMap<SpecKey, Timestamp>,
    /// The last group tried. The next plan resumes after it, so that no group starves.
    cursor: Option<GroupKey>,
}

/// The load of a task that the current plan has assigned.
struct Charge {
    pos: NodePos,
    service: ServiceKey,
    load: Load,
}

/// The state of one call to [`Scheduler::plan`].
struct Cycle<'a> {
    view: &'a State,
    now: Timestamp,
    plan: Plan,
    /// Steps the plan may still take.
    budget: usize,
    /// Whether work remains for the next plan.
    has_more_work: bool,
    /// The loads that this plan has charged, which are reverted at its end.
    placed: Vec<Charge>,
    /// The classes that fit on no node, with their pending reason.
    exhausted: BTreeMap<ClassId, Arc<str>>,
    /// Classes whose groups are placed one task at a time.
    serial: BTreeSet<ClassId>,
    /// The groups that this plan has already tried to place.
    tried: BTreeSet<GroupKey>,
    /// The cluster's settings.
    options: ClusterOptions,
    limits: PreemptionLimits,
    /// The tasks that this plan preempts.
    preempted: BTreeSet<TaskId>,
    /// The number of preemption searches so far.
    preemptions: usize,
    /// Volumes and slots whose claims this plan changes.
    claimed: BTreeSet<(String, u64)>,
    /// Whether this plan assigns a member of a set.
    has_placed_member: bool,
    entropy: &'a mut dyn Entropy,
}

impl Scheduler {
    /// Builds a scheduler from the cluster state, as a new leader does.
    pub fn new(view: &State, now: Timestamp) -> Self {
        let mut scheduler = Self {
            index: NodeIndex::default(),
            classes: Classes::default(),
            ranking_cache: RankingCache::default(),
            queue: Queue::default(),
            pins: PinnedTasks::new(view),
            failures: Failures::default(),
            avoided: AvoidedNodes::new(view),
            kept_room: KeptRoom::new(),
            waiting: BTreeSet::new(),
            copies: BTreeMap::new(),
            nominations: BTreeMap::new(),
            has_tried_preemption: false,
            penalized: BTreeMap::new(),
            cursor: None,
        };

        for node in view.nodes().iter() {
            scheduler.index.set_node(node);
        }
        for task in view.tasks().iter() {
            scheduler.task_changed(None, Some(task));
        }
        scheduler.failures.expire(now);
        scheduler
    }

    /// Applies a change. The caller must pass every change since [`Scheduler::new`] in order,
    /// including those that result from the scheduler's own plans.
    pub fn observe(&mut self, change: &Change) {
        if let Change::Task(diff) = change {
            return self.task_changed(diff.old.as_deref(), diff.new.as_deref());
        }

        self.pins.observe(change);
        self.avoided.observe(change);
        self.kept_room.observe(change);
        match change {
            Change::Node(diff) => self.node_changed(diff),
            Change::Service(diff) => self.service_changed(diff),
            _ => {}
        }
    }

    /// Assigns pending tasks, shuts down cancelled ones, and reports why the rest do not fit.
    /// `view` must be the state after the last observed change.
    ///
    /// A plan has at most [`STEPS_MAX`] steps, and requests an immediate wake-up if work remains.
    /// `entropy` only generates claim IDs; the `random` strategy is seeded from task IDs.
    pub fn plan(&mut self, view: &State, now: Timestamp, entropy: &mut dyn Entropy) -> Plan {
        self.failures.expire(now);
        self.avoided.refresh(view);
        self.index.set_overcommit(view.overcommit());
        let options = view.cluster().map(|cluster| cluster.spec.options).unwrap_or_default();
        let mut cycle = Cycle {
            view,
            now,
            plan: Plan::default(),
            budget: STEPS_MAX,
            has_more_work: false,
            placed: Vec::new(),
            exhausted: BTreeMap::new(),
            serial: BTreeSet::new(),
            tried: BTreeSet::new(),
            options,
            limits: PreemptionLimits {
                is_enabled: options.preemption,
                nodes_with_copies: self.copies.values().copied().collect(),
            },
            preempted: BTreeSet::new(),
            preemptions: 0,
            claimed: BTreeSet::new(),
            has_placed_member: false,
            entropy,
        };

        self.retry_penalized(now);
        self.reserve_nominations(&mut cycle);
        let kept_room = self.kept_room.reserve(view, &mut self.index);
        self.wake_for_changed_nodes(&mut cycle);
        self.review_pins(&mut cycle);

        self.end_cancelled(&mut cycle);
        self.place_serial(&mut cycle);
        self.place_preassigned(&mut cycle);
        self.place_groups(&mut cycle);
        debug_assert!(cycle.plan.steps.len() <= STEPS_MAX, "plans are bounded");

        // Restore the index. The assignments return as changes if their steps are applied.
        for charge in &cycle.placed {
            self.index.discharge(charge.pos, charge.service, &charge.load);
        }
        for nomination in self.nominations.values() {
            self.index.unreserve(nomination.pos, &nomination.load);
        }
        for (pos, load) in &kept_room {
            self.index.unreserve(*pos, load);
        }

        if cycle.has_more_work {
            cycle.plan.wake(now);
        }
        for expiry in self.penalized.values() {
            cycle.plan.wake(*expiry);
        }
        cycle.plan
    }

    #[cfg(test)]
    pub(crate) fn index(&mut self) -> &NodeIndex {
        &self.index
    }

    #[cfg(test)]
    pub(crate) fn assert_rankings_are_right(&mut self) {
        for class in self.classes.iter_mut() {
            class.assert_ranking_is_right(&mut self.index);
        }
    }

    #[cfg(test)]
    pub(crate) fn waiting_tasks(&self) -> BTreeSet<TaskId> {
        self.queue.tasks()
    }

    fn task_changed(&mut self, old: Option<&Task>, new: Option<&Task>) {
        if !has_same_load(old, new) {
            if let Some(old) = old {
                self.index.remove_task(old);
                self.copies.remove(&old.id);
            }
            if let Some(new) = new {
                self.index.add_task(new);
                if let Some(node) = occupied(new)
                    && Priority::of(&new.service_spec) == Priority::OF_COPY
                {
                    self.copies.insert(new.id, node);
                }
            }
        }

        self.failures.task_changed(old, new);
        self.pins.task_changed(old, new);
        self.queue.task_changed(old, new, &mut self.classes);
    }

    fn service_changed(&mut self, diff: &Diff<Service>) {
        let old = diff.old.as_ref();
        let new = diff.new.as_ref();

        let priority = |service: &Arc<Service>| Priority::of(&service.spec);
        if new.map(priority) < old.map(priority) {
            self.has_tried_preemption = false;
        }

        if old.map(affinity_targets) != new.map(affinity_targets) {
            self.queue.set_all_unchecked();
        }
        for class in self.classes.service_changed(diff.latest().id, diff.new.as_deref()) {
            self.ranking_cache.forget(class);
            self.retry_class(class);
        }
    }

    /// Marks the parked groups of a class for a retry.
    fn retry_class(&mut self, id: ClassId) {
        let waiting = self.classes.get_mut(id).and_then(|class| class.waiting.as_ref());
        for key in waiting.iter().flat_map(|waiting| &waiting.groups) {
            self.queue.set_ready(*key);
        }
    }

    fn node_changed(&mut self, diff: &Diff<Node>) {
        let pos = match &diff.new {
            Some(node) => Some(self.index.set_node(node)),
            None => {
                // Mark the node's tasks for a retry now. The next plan finds changed nodes by
                // position, and another node may reuse this position before then.
                self.queue.set_unchecked(diff.latest().id);
                self.pins.node_changed(diff.latest().id);
                self.index.remove_node(diff.latest().id)
            }
        };
        if let Some(pos) = pos {
            self.classes.node_changed(pos, self.index.entry(pos));
        }
    }

    /// Marks the tasks that changed nodes may affect for a retry.
    fn wake_for_changed_nodes(&mut self, cycle: &mut Cycle) {
        let dirty = self.index.take_dirty();
        for pos in &dirty {
            let node = self.index.entry(*pos).id;
            self.queue.set_unchecked(node);
            self.pins.node_changed(node);
        }
        for id in self.waiting.clone() {
            if !self.wake_class(id, &dirty, cycle) {
                self.waiting.remove(&id);
            }
        }
    }

    /// Like [`Self::wake_for_changed_nodes`], for one class. Returns whether it has unschedulable
    /// groups.
    fn wake_class(&mut self, id: ClassId, dirty: &[NodePos], cycle: &mut Cycle) -> bool {
        let Some(class) = self.classes.get_mut(id) else {
            return false;
        };
        let Some(mut waiting) = class.waiting.take().filter(|waiting| !waiting.groups.is_empty())
        else {
            return false;
        };

        let mut fitting = Vec::new();
        for pos in dirty {
            let verdict = class.verdict(*pos, &self.index, cycle.view);
            waiting.stale |= waiting.record_verdict(*pos, verdict);
            if verdict == Verdict::Fits {
                fitting.push(*pos);
            }
        }

        // A retry also rewrites the pending reason.
        let refresh_at = waiting.reported_at.plus(REASON_INTERVAL);
        let must_refresh = waiting.stale && refresh_at <= cycle.now;
        if waiting.stale && !must_refresh {
            cycle.plan.wake(refresh_at);
        }

        let limit = class.requirements.max_replicas;
        let may_preempt = |key: &GroupKey| {
            // Once the last copy has ended, only its own nomination shows that a group has room.
            let is_preemptor = cycle.limits.ceiling_for(key.priority.0).is_some()
                || self.nominations.values().any(|nomination| nomination.group == Some(*key));
            is_preemptor && dirty.iter().any(|pos| class.fits(*pos))
        };

        for key in &waiting.groups {
            let is_below_limit = |pos: &NodePos| {
                limit == 0 || u64::from(self.index.service_tasks(key.service, *pos)) < limit
            };
            if must_refresh || fitting.iter().any(is_below_limit) || may_preempt(key) {
                self.queue.set_ready(*key);
            }
        }

        if must_refresh {
            waiting.stale = false;
            waiting.reported_at = cycle.now;
        }
        class.waiting = Some(waiting);
        true
    }

    /// Shuts down the tasks that were cancelled before they were assigned.
    fn end_cancelled(&mut self, cycle: &mut Cycle) {
        for id in self.queue.cancelled() {
            let Some(task) = cycle.pending(id) else {
                continue;
            };
            if !cycle.take_step() {
                return;
            }

            let status = TaskStatus {
                timestamp: cycle.now,
                state: TaskState::Shutdown,
                message: message("shutdown"),
                ..TaskStatus::default()
            };
            cycle.report(task, status);
        }
    }

    /// Places one task that has a hard affinity to individual tasks. It must come first, because
    /// such affinities read the cluster state and cannot see this plan's assignments.
    fn place_serial(&mut self, cycle: &mut Cycle) {
        let serial = self.classes.serial_classes();
        if serial.is_empty() {
            return;
        }
        if let Some(key) = self.queue.first_ready_in(&serial) {
            self.place_group(key, 1, cycle);
            cycle.has_more_work |= self.queue.first_ready_in(&serial).is_some();
        }
        cycle.serial = serial;
    }

    /// Places all groups, highest priority first.
    fn place_groups(&mut self, cycle: &mut Cycle) {
        let mut next = self.queue.next_priority(None);
        while let Some(priority) = next {
            if !self.place_priority(priority, cycle) {
                cycle.has_more_work = true;
                return;
            }
            next = self.queue.next_priority(Some(priority));
        }
        self.cursor = None;
    }

    /// Places the groups of one priority, starting after the cursor. Returns whether all were
    /// tried.
    fn place_priority(&mut self, priority: HighestFirst, cycle: &mut Cycle) -> bool {
        let start = self.cursor.filter(|key| key.priority == priority);
        self.cursor = start;
        if !self.place_after_cursor(priority, None, cycle) {
            return false;
        }
        if start.is_none() {
            return true;
        }

        // Wrap around to the groups that the cursor had already passed.
        self.cursor = None;
        self.place_after_cursor(priority, start, cycle)
    }

    /// Places the groups of one priority from the cursor up to `last`, or to the end. Returns
    /// whether all were tried.
    fn place_after_cursor(
        &mut self,
        priority: HighestFirst,
        last: Option<GroupKey>,
        cycle: &mut Cycle,
    ) -> bool {
        while let Some(key) = self.queue.next_ready(priority, self.cursor)
            && last.is_none_or(|last| key <= last)
        {
            if cycle.budget == 0 {
                return false;
            }

            self.cursor = Some(key);
            if !cycle.serial.contains(&key.class) && cycle.tried.insert(key) {
                self.place_current_spec(key, cycle);
                self.place_group(key, cycle.budget, cycle);
            }
        }
        true
    }

    /// Places the tasks of a service's current spec before its outdated ones, so that the capacity
    /// that an update frees goes to the replacements.
    fn place_current_spec(&mut self, key: GroupKey, cycle: &mut Cycle) {
        let Some(service) = key.service.and_then(|id| cycle.view.services().get(id)) else {
            return;
        };
        if key.spec_version == Some(service.spec_version) {
            return;
        }

        if let Some(current) = self.queue.ready_with_version(service.spec_version, key)
            && !cycle.serial.contains(&current.class)
            && cycle.tried.insert(current)
        {
            self.place_group(current, cycle.budget, cycle);
        }
    }

    /// Places at most `limit` tasks of a group.
    fn place_group(&mut self, key: GroupKey, limit: usize, cycle: &mut Cycle) {
        let Some(group) = self.queue.group(key) else {
            return;
        };
        let tasks: Vec<TaskId> = group.tasks.iter().copied().take(limit).collect();
        let exceeds_limit = group.tasks.len() > tasks.len();

        let nominated = self.take_nominations(&tasks);
        let placed = self.place_tasks(key, &tasks, cycle);
        let kept_nominations = self.keep_nominations(key, &tasks[placed..], nominated, cycle);
        if placed == tasks.len() {
            cycle.has_more_work |= exceeds_limit;
            return;
        }
        if !kept_nominations {
            // A nomination was released, so its capacity may be free now. Let higher-priority
            // groups try first in the next plan.
            return;
        }

        if self.try_preempt(key, &tasks[placed..], cycle) {
            self.park_group(key, placed, cycle);
        }
    }

    /// Drops obsolete nominations, and reserves capacity for the others.
    fn reserve_nominations(&mut self, cycle: &mut Cycle) {
        let is_enabled = cycle.options.preemption;
        if is_enabled && !self.has_tried_preemption {
            // Preemption may now help any pending task.
            for class in self.waiting.clone() {
                self.retry_class(class);
            }
            self.queue.set_all_unchecked();
        }
        self.has_tried_preemption = is_enabled;

        let index = &mut self.index;
        self.nominations.retain(|id, nomination| {
            let entry = index.entry(nomination.pos);
            let node_exists = entry.id == nomination.node && entry.node.is_some();
            let is_pending = cycle.pending(*id).is_some_and(|task| nomination.is_for(task));
            let is_allowed = is_enabled || nomination.is_among_copies;
            let is_valid = is_allowed && node_exists && is_pending;
            if node_exists && !is_valid {
                index.reopen(nomination.pos);
            }
            is_valid
        });

        for nomination in self.nominations.values() {
            self.index.reserve(nomination.pos, &nomination.load);
            if nomination.is_broken(cycle.view) {
                match nomination.group {
                    Some(key) => self.queue.set_ready(key),
                    None => self.queue.set_unchecked(nomination.node),
                }
            }
        }
    }

    /// Removes the nominations of tasks that are about to be retried.
    fn take_nominations(&mut self, tasks: &[TaskId]) -> BTreeMap<TaskId, Nomination> {
        let mut taken = BTreeMap::new();
        if self.nominations.is_empty() {
            return taken;
        }
        for id in tasks {
            if let Some(nomination) = self.nominations.remove(id) {
                self.index.unreserve(nomination.pos, &nomination.load);
                taken.insert(*id, nomination);
            }
        }
        taken
    }

    /// Restores the valid nominations of tasks that are still pending, and releases the others.
    /// Returns whether every pending task kept its nomination.
    fn keep_nominations(
        &mut self,
        key: GroupKey,
        tasks: &[TaskId],
        nominated: BTreeMap<TaskId, Nomination>,
        cycle: &mut Cycle,
    ) -> bool {
        debug_assert!(tasks.is_sorted(), "they are searched by halves");
        let mut all_kept = true;
        // The search was skipped if another group of this class found no node.
        let search_was_skipped = cycle.exhausted.contains_key(&key.class);

        for (id, nomination) in nominated {
            let pos = nomination.pos;
            let needs_node = self.classes.get_mut(key.class).is_some_and(|class| {
                let has_room_now = || class.verdict(pos, &self.index, cycle.view) == Verdict::Fits;
                class.fits(pos) && !(search_was_skipped && has_room_now())
            });
            let is_valid = needs_node && self.is_freeing(&nomination, cycle);
            let is_pending = tasks.binary_search(&id).is_ok();

            if is_valid && is_pending {
                self.nominate(id, nomination);
            } else {
                self.index.reopen(nomination.pos);
                all_kept &= !is_pending;
            }
        }

        cycle.has_more_work |= !all_kept;
        all_kept
    }

    /// Whether a nomination is still waiting for tasks to stop.
    fn is_freeing(&self, nomination: &Nomination, cycle: &Cycle) -> bool {
        let usage = &self.index.entry(nomination.pos).usage;
        usage.stopping().tasks > 0 && !nomination.is_broken(cycle.view)
    }

    fn nominate(&mut self, task: TaskId, nomination: Nomination) {
        self.index.reserve(nomination.pos, &nomination.load);
        self.nominations.insert(task, nomination);
    }

    /// Tries to preempt for each of the unschedulable `tasks`. Returns `false` if the plan is full.
    fn try_preempt(&mut self, key: GroupKey, tasks: &[TaskId], cycle: &mut Cycle) -> bool {
        if cycle.limits.ceiling_for(key.priority.0).is_none() || key.service.is_none() {
            return true;
        }

        for id in tasks {
            if self.nominations.contains_key(id) {
                continue;
            }
            let Some(task) = cycle.pending(*id) else {
                continue;
            };

            if cycle.preemptions == PREEMPTIONS_MAX || cycle.budget == 0 {
                cycle.has_more_work = true;
                return false;
            }
            cycle.preemptions += 1;
            let Some(nomination) = self.find_nomination(key, cycle) else {
                self.retry_after_penalty(key.spec());
                return true;
            };
            self.preempt(task, nomination, cycle);
        }
        true
    }

    /// Sets a timer to retry a spec when its first failure penalty expires. The penalty prevents
    /// preemption on a node, and its expiry causes no change event that would trigger a retry.
    fn retry_after_penalty(&mut self, spec: SpecKey) {
        if let Some(expiry) = self.failures.penalty_expiry(spec) {
            self.penalized.insert(spec, expiry);
        }
    }

    /// Retries the specs whose failure penalty has expired.
    fn retry_penalized(&mut self, now: Timestamp) {
        let queue = &mut self.queue;
        self.penalized.retain(|spec, expiry| {
            let is_penalized = *expiry > now;
            if !is_penalized {
                queue.retry_spec(*spec);
            }
            is_penalized
        });
    }

    /// Stops the victims and records the nomination.
    fn preempt(&mut self, task: &Task, nomination: Nomination, cycle: &mut Cycle) {
        if let Some(step) = nomination.step(cycle.view, task, cycle.now) {
            cycle.budget -= 1;
            debug_assert!(
                nomination.victims.iter().all(|id| !cycle.preempted.contains(id)),
                "a task makes room for one other"
            );
            cycle.preempted.extend(&nomination.victims);
            cycle.plan.push(step);
        }
        self.nominate(task.id, nomination);
    }

    fn find_nomination(&mut self, key: GroupKey, cycle: &Cycle) -> Option<Nomination> {
        let class = self.classes.get_evaluated(key.class, &self.index, cycle.view)?;
        let preemption = Preemption {
            view: cycle.view,
            index: &self.index,
            requirements: &class.requirements,
            affinities: &class.affinities,
            ceiling: cycle.limits.ceiling_for(key.priority.0)?,
            nodes_with_copies: &cycle.limits.nodes_with_copies,
            service: key.service,
            group: Some(key),
            failed: self.failures.of(key.spec()),
            stopping: &cycle.preempted,
        };
        preemption.find_best(class.fitting())
    }

    /// Places the tasks of a group in order until one does not fit. Returns the number placed.
    fn place_tasks(&mut self, key: GroupKey, tasks: &[TaskId], cycle: &mut Cycle) -> usize {
        let mut placed = 0;
        if key.priority.0 == Priority::OF_COPY {
            placed = self.place_away_from_data(key, tasks, cycle);
            if placed == tasks.len() {
                return placed;
            }
        }
        if !self.avoided.is_empty() {
            placed += self.place_among(Nodes::NotAvoided, key, &tasks[placed..], cycle);
            if placed == tasks.len() {
                return placed;
            }
        }
        placed + self.place_among(Nodes::All, key, &tasks[placed..], cycle)
    }

    /// Places the tasks of a preview or a drill on the nodes with the least of production's data.
    fn place_away_from_data(
        &mut self,
        key: GroupKey,
        tasks: &[TaskId],
        cycle: &mut Cycle,
    ) -> usize {
        let view = cycle.view;
        let Some(task) = tasks.first().and_then(|id| view.tasks().get(*id)) else {
            return 0;
        };

        let with_data = crate::copy_nodes::avoided_by(&task.service_spec, view);
        if with_data.is_empty() {
            return 0;
        }
        self.place_among(Nodes::Without(&with_data), key, tasks, cycle)
    }

    fn place_among(
        &mut self,
        nodes: Nodes<'_>,
        key: GroupKey,
        tasks: &[TaskId],
        cycle: &mut Cycle,
    ) -> usize {
        if cycle.exhausted.contains_key(&key.class) {
            return 0;
        }
        let Some(class) = self.classes.get_evaluated(key.class, &self.index, cycle.view) else {
            return 0;
        };

        let avoided = self.avoided.nodes(&class.requirements);
        let mut search = Search {
            view: cycle.view,
            key,
            failed: self.failures.of(key.spec()),
            strategy: class.requirements.strategy.unwrap_or(cycle.options.strategy),
            class,
            ranking_cache: &mut self.ranking_cache,
            seed: seed_of(tasks.first()),
            holders: image_holders(key, tasks.first(), &self.index, cycle.view),
        };
        let mut tree = match nodes {
            Nodes::All => search.build_tree(&mut self.index, tasks.len()),
            Nodes::NotAvoided => search.build_tree_without(&self.index, avoided),
            Nodes::Without(others) => search.build_tree_without(&self.index, &(avoided | others)),
        };

        for (placed, id) in tasks.iter().enumerate() {
            let Some(task) = cycle.pending(*id) else {
                continue;
            };

            let mut charged = None;
            let found = tree.assign_next(&mut |candidate| {
                let (rank, load) = search.place(&mut self.index, candidate)?;
                charged = Some(load);
                Some(rank)
            });
            let (Some(pos), Some(load)) = (found, charged) else {
                return placed;
            };

            if let Some(node) = &self.index.entry(pos).node {
                cycle.assign(task, node, load.generic.clone());
            }
            cycle.budget -= 1;
            cycle.placed.push(Charge { pos, service: key.service, load });
        }
        tasks.len()
    }

    /// Writes the pending reason to a group's tasks after the first `placed`, and parks the group.
    fn park_group(&mut self, key: GroupKey, placed: usize, cycle: &mut Cycle) {
        let text = self.mark_unschedulable(key, cycle);
        let Some(group) = self.queue.group_mut(key) else {
            return;
        };

        // `group.reason` saves the walk over the tasks if all of them already show this reason.
        let nominations = &self.nominations;
        let mut rest = group.tasks.iter().skip(placed);
        let any_nominated = !nominations.is_empty() && rest.any(|id| nominations.contains_key(id));
        if any_nominated || group.reason.as_ref() != Some(&text) {
            let mut all_have_reason = placed == 0;
            for id in group.tasks.iter().skip(placed) {
                let is_nominated = nominations.contains_key(id);
                all_have_reason &= !is_nominated;
                let text = if is_nominated { AWAITING_VICTIMS } else { &text };
                if let Some(task) = cycle.pending(*id)
                    && !cycle.report_pending(task, text)
                {
                    return;
                }
            }
            group.reason = all_have_reason.then_some(text);
        }

        self.queue.set_waiting(key);
    }

    /// Registers a group as unschedulable, and returns its pending reason.
    fn mark_unschedulable(&mut self, key: GroupKey, cycle: &mut Cycle) -> Arc<str> {
        let Some(class) = self.classes.get_evaluated(key.class, &self.index, cycle.view) else {
            return Arc::from("");
        };
        if let Some(text) = cycle.exhausted.get(&key.class) {
            class.waiting.get_or_insert_default().groups.insert(key);
            return text.clone();
        }

        let verdicts = class.verdicts(&self.index, cycle.view);
        let waiting = class.waiting.get_or_insert_default();
        waiting.groups.insert(key);
        let old_counts = waiting.counts();
        waiting.verdicts = verdicts;
        let counts = waiting.counts();

        // Other groups of the class may still show an older reason.
        waiting.stale = waiting.groups.len() > 1 && (waiting.stale || counts != old_counts);
        if waiting.stale {
            cycle.plan.wake(waiting.reported_at.plus(REASON_INTERVAL).max(cycle.now));
        } else {
            waiting.reported_at = cycle.now;
        }

        let text: Arc<str> = counts.text().into();
        // With a replica limit, another service of this class may still fit.
        if class.requirements.max_replicas == 0 {
            cycle.exhausted.insert(key.class, text.clone());
        }
        self.waiting.insert(key.class);
        text
    }
}

impl<'a> Cycle<'a> {
    /// Returns a task if it is still pending.
    fn pending(&self, id: TaskId) -> Option<&'a Arc<Task>> {
        let task = self.view.tasks().get(id)?;
        (task.status.state == TaskState::Pending).then_some(task)
    }

    /// Takes one step of the budget, if there is one left.
    fn take_step(&mut self) -> bool {
        if self.budget == 0 {
            self.has_more_work = true;
            return false;
        }
        self.budget -= 1;
        true
    }

    fn assign(&mut self, task: &Task, node: &Node, generic: Vec<GenericResource>) {
        debug_assert_eq!(task.status.state, TaskState::Pending, "only what waits is placed");
        debug_assert!(task.desired_state < TaskState::Shutdown, "what is unwanted gets no node");
        debug_assert!(
            task.node_id.is_none_or(|id| id == node.id),
            "a task that was made for a node goes there"
        );

        let guards = [Guard::task(task), Guard::node(node)];
        let assign = Action::Assign { task: task.id, node: node.id, generic, volumes: Vec::new() };
        if let Some(mut step) = self.claim_step(task, node.id) {
            step.guards.extend(guards);
            step.actions.push(assign);
            self.plan.push(step);
        }
    }

    /// Writes a task's pending reason if it changed. Returns `false` if the plan is full.
    fn report_pending(&mut self, task: &Task, text: &str) -> bool {
        if *task.status.err == *text {
            return true;
        }
        if !self.take_step() {
            return false;
        }

        self.set_reason(task, text);
        true
    }

    /// Like [`Self::report_pending`], for a caller that has already taken a step of the budget.
    fn set_reason(&mut self, task: &Task, text: &str) {
        if *task.status.err == *text {
            return;
        }

        let status = TaskStatus {
            timestamp: self.now,
            err: text.into(),
            stated_reason: Some(types::TaskReason::Unplaceable),
            ..task.status.clone()
        };
        self.report(task, status);
    }

    fn report(&mut self, task: &Task, status: TaskStatus) {
        debug_assert!(status.state >= task.status.state, "states never fall");
        let action = Action::Report { task: task.id, status: Box::new(status) };
        self.plan.push(Step::guarded(Guard::task(task), action));
    }
}

/// Returns the nodes that report a group's image, if any. Tasks without a service get `None`,
/// because their group may mix images.
fn image_holders(
    key: GroupKey,
    first: Option<&TaskId>,
    index: &NodeIndex,
    view: &State,
) -> Option<Arc<BTreeSet<NodePos>>> {
    key.service?;
    let task = view.tasks().get(*first?)?;
    let image = &task.spec().container()?.image;
    images::reported(image).find_map(|name| index.holders(&name).cloned())
}

/// Returns the parts of a service that affinities can match.
fn affinity_targets(service: &Arc<Service>) -> (&Annotations, &[Mount]) {
    let spec = &service.spec;
    let mounts = spec.task.container().map_or(&[][..], |container| &container.mounts);
    (&spec.annotations, mounts)
}

/// Whether two versions of a task put the same load on the same node.
fn has_same_load(old: Option<&Task>, new: Option<&Task>) -> bool {
    let node = |task: Option<&Task>| task.and_then(occupied);
    if node(old).is_none() && node(new).is_none() {
        return true;
    }
    let (Some(old), Some(new)) = (old, new) else {
        return false;
    };

    let wanted = |task: &Task| task.desired_state <= TaskState::Complete;
    occupied(old) == occupied(new)
        && wanted(old) == wanted(new)
        && old.status.is_unconfirmed() == new.status.is_unconfirmed()
        && Arc::ptr_eq(&old.service_spec, &new.service_spec)
        && old.endpoint == new.endpoint
        && old.assigned_generic_resources == new.assigned_generic_resources
}
