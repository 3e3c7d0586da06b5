//! The pipeline stage that assigns tasks to nodes.
//!
//! The index reflects only observed changes. While a plan is built, its assignments are charged to
//! the index temporarily, and they are reverted at the end.

mod anchored;
mod made_for;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use store::{Action, Change, Diff, Guard, Plan, State, Step};
use types::ClusterOptions;
use types::container::Mount;
use types::task::message;
use types::{
    Annotations, Entropy, GenericResource, Node, Service, Task, TaskId, TaskState, TaskStatus,
    Timestamp,
};

use crate::anchors::Anchors;
use crate::candidates::{Search, seed_of};
use crate::classes::{ClassId, Classes, Verdict};
use crate::failures::{Failures, SpecKey};
use crate::images;
use crate::index::{NodeIndex, Place, ServiceKey, occupied};
use crate::preempt::{Preemption, Promise, ROOMS_PER_PLAN_MAX, WAITS};
use crate::queue::{GroupKey, Queue, Urgency};
use crate::ranking_cache::RankingCache;
use crate::requirements::Load;

/// The maximum number of steps in a plan. It amortizes the cost of a log append, and delays other
/// stages and users by no more than tens of milliseconds.
pub const STEPS_MAX: usize = 10_000;

/// The minimum time between updates of a pending reason. Without it, a flapping node would rewrite
/// every pending task each time.
pub const TEXT_INTERVAL: Duration = Duration::from_secs(2);

/// Assigns tasks to nodes.
#[derive(Debug)]
pub struct Scheduler {
    index: NodeIndex,
    classes: Classes,
    ranking_cache: RankingCache,
    queue: Queue,
    anchors: Anchors,
    failures: Failures,
    /// Classes in which groups wait because nothing fits.
    waiting: BTreeSet<ClassId>,
    /// The nominations, by preemptor.
    promises: BTreeMap<TaskId, Promise>,
    /// Whether pending tasks have already tried to preempt: preemption was enabled during the last
    /// plan, and no priority was lowered since.
    preempts: bool,
    /// When to retry each spec whose preemption a failure penalty may have prevented.
    barred: BTreeMap<SpecKey, Timestamp>,
    /// The last group tried. The next plan resumes after it, so that no group starves.
    cursor: Option<GroupKey>,
}

/// The state of one call to [`Scheduler::plan`].
struct Run<'a> {
    view: &'a State,
    now: Timestamp,
    plan: Plan,
    /// Steps the plan may still take.
    budget: usize,
    /// Whether work remains for the next plan.
    full: bool,
    /// The loads that this plan has charged, which are reverted at its end.
    placed: Vec<(Place, ServiceKey, Load)>,
    /// The classes that fit on no node, with their pending reason.
    exhausted: BTreeMap<ClassId, Arc<str>>,
    /// Classes whose groups are placed one task at a time.
    careful: BTreeSet<ClassId>,
    /// Groups that had their turn.
    tried: BTreeSet<GroupKey>,
    /// The cluster's settings.
    options: ClusterOptions,
    /// The tasks that this plan preempts.
    displaced: BTreeSet<TaskId>,
    /// The number of preemption searches so far.
    preemptions: usize,
    /// Volumes and slots whose claims this plan changes.
    claimed: BTreeSet<(String, u64)>,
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
            anchors: Anchors::default(),
            failures: Failures::default(),
            waiting: BTreeSet::new(),
            promises: BTreeMap::new(),
            preempts: false,
            barred: BTreeMap::new(),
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
        self.anchors.observe(change);
        match change {
            Change::Node(diff) => self.node_changed(diff),
            Change::Service(diff) => {
                let id = diff.latest().id;
                let priority = |s: &Arc<Service>| s.spec.options.priority;
                let (old, new) = (diff.old.as_ref(), diff.new.as_ref());
                self.preempts &= new.map(priority) >= old.map(priority);
                if old.map(named_by) != new.map(named_by) {
                    self.queue.set_all_unchecked();
                }
                for class in self.classes.service_changed(id, diff.new.as_deref()) {
                    self.ranking_cache.forget(class);
                    let class = self.classes.get_mut(class);
                    let waiting = class.and_then(|c| c.waiting.as_ref());
                    let groups = waiting.iter().flat_map(|w| &w.groups);
                    groups.for_each(|key| self.queue.set_ready(*key));
                }
            }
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
        let mut run = Run {
            view,
            now,
            plan: Plan::default(),
            budget: STEPS_MAX,
            full: false,
            placed: Vec::new(),
            exhausted: BTreeMap::new(),
            careful: BTreeSet::new(),
            tried: BTreeSet::new(),
            options: view.cluster().map(|c| c.spec.options).unwrap_or_default(),
            displaced: BTreeSet::new(),
            preemptions: 0,
            claimed: BTreeSet::new(),
            entropy,
        };
        self.forgive(now);
        self.set_promises_aside(&mut run);
        self.wake(&mut run);
        self.review_anchors(&mut run);
        self.end_unwanted(&mut run);
        self.place_careful(&mut run);
        self.check_made_for(&mut run);
        self.place_groups(&mut run);
        debug_assert!(run.plan.steps.len() <= STEPS_MAX, "plans are bounded");
        for (place, service, load) in &run.placed {
            self.index.discharge(*place, *service, load);
        }
        for promise in self.promises.values() {
            self.index.take_back(promise.place, &promise.load);
        }
        if run.full {
            run.plan.wake(now);
        }
        self.barred.values().for_each(|at| run.plan.wake(*at));
        run.plan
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
        if !takes_alike(old, new) {
            if let Some(old) = old {
                self.index.remove_task(old);
            }
            if let Some(new) = new {
                self.index.add_task(new);
            }
        }
        self.failures.follow(old, new);
        self.anchors.follow(old, new);
        self.queue.follow(old, new, &mut self.classes);
    }

    fn node_changed(&mut self, diff: &Diff<Node>) {
        let place = match &diff.new {
            Some(node) => Some(self.index.set_node(node)),
            None => {
                // Another node may reuse its position before the next plan.
                self.queue.set_unchecked(diff.latest().id);
                self.anchors.node_changed(diff.latest().id);
                self.index.remove_node(diff.latest().id)
            }
        };
        if let Some(place) = place {
            self.classes.node_changed(place, self.index.entry(place));
        }
    }

    /// Marks the tasks that changed nodes may affect for a retry.
    fn wake(&mut self, run: &mut Run) {
        let dirty = self.index.take_dirty();
        for place in &dirty {
            let node = self.index.entry(*place).id;
            self.queue.set_unchecked(node);
            self.anchors.node_changed(node);
        }
        for id in self.waiting.clone() {
            if !self.wake_class(id, &dirty, run) {
                self.waiting.remove(&id);
            }
        }
    }

    /// Like [`Self::wake`], for one class. Returns whether it has unschedulable groups.
    fn wake_class(&mut self, id: ClassId, dirty: &[Place], run: &mut Run) -> bool {
        let Some(class) = self.classes.get_mut(id) else {
            return false;
        };
        let Some(mut waiting) = class.waiting.take().filter(|w| !w.groups.is_empty()) else {
            return false;
        };
        let mut room = Vec::new();
        for place in dirty {
            let verdict = class.verdict(*place, &self.index, run.view);
            waiting.stale |= waiting.note(*place, verdict);
            if verdict == Verdict::Fits {
                room.push(*place);
            }
        }
        let text_at = waiting.told_at.plus(TEXT_INTERVAL);
        let retell = waiting.stale && text_at <= run.now;
        if waiting.stale && !retell {
            run.plan.wake(text_at);
        }
        let most = class.asked.max_replicas;
        let may_preempt = |key: &GroupKey| {
            let urgent = run.options.preemption && key.urgency.0 > 0;
            urgent && dirty.iter().any(|place| class.fits(*place))
        };
        for key in &waiting.groups {
            let below = |place: &Place| {
                most == 0 || u64::from(self.index.service_tasks(key.service, *place)) < most
            };
            if retell || room.iter().any(below) || may_preempt(key) {
                self.queue.set_ready(*key);
            }
        }
        if retell {
            waiting.stale = false;
            waiting.told_at = run.now;
        }
        class.waiting = Some(waiting);
        true
    }

    /// Shuts down the tasks that were cancelled before they were assigned.
    fn end_unwanted(&mut self, run: &mut Run) {
        for id in self.queue.unwanted() {
            let Some(task) = run.pending(id) else {
                continue;
            };
            if !run.take() {
                return;
            }
            let status = TaskStatus {
                timestamp: run.now,
                state: TaskState::Shutdown,
                message: message("shutdown"),
                ..TaskStatus::default()
            };
            run.report(task, status);
        }
    }

    /// Places one task that has a hard affinity to individual tasks. It must come first, because
    /// such affinities read the cluster state and cannot see this plan's assignments.
    fn place_careful(&mut self, run: &mut Run) {
        let careful = self.classes.careful();
        if careful.is_empty() {
            return;
        }
        if let Some(key) = self.queue.first_of(&careful) {
            self.place_group(key, 1, run);
            run.full |= self.queue.first_of(&careful).is_some();
        }
        run.careful = careful;
    }

    /// Places all groups, highest priority first.
    fn place_groups(&mut self, run: &mut Run) {
        let mut urgency = self.queue.next_urgency(None);
        while let Some(level) = urgency {
            if !self.place_level(level, run) {
                run.full = true;
                return;
            }
            urgency = self.queue.next_urgency(Some(level));
        }
        self.cursor = None;
    }

    /// Places the groups of one priority, starting after the cursor. Returns whether all were
    /// tried.
    fn place_level(&mut self, level: Urgency, run: &mut Run) -> bool {
        let start = self.cursor.filter(|key| key.urgency == level);
        self.cursor = start;
        let mut wrapped = start.is_none();
        loop {
            let next = self.queue.next_ready(level, self.cursor);
            let Some(key) = next.filter(|key| !wrapped || start.is_none_or(|s| *key <= s)) else {
                if wrapped {
                    return true;
                }
                wrapped = true;
                self.cursor = None;
                continue;
            };
            if run.budget == 0 {
                return false;
            }
            self.cursor = Some(key);
            if !run.careful.contains(&key.class) && run.tried.insert(key) {
                self.place_present(key, run);
                self.place_group(key, run.budget, run);
            }
        }
    }

    /// Places the tasks of a service's current spec before its outdated ones, so that the capacity
    /// that an update frees goes to the replacements.
    fn place_present(&mut self, key: GroupKey, run: &mut Run) {
        let service = key.service.and_then(|id| run.view.services().get(id));
        let version = service.map(|s| s.spec_version);
        let Some(version) = version.filter(|version| Some(*version) != key.spec_version) else {
            return;
        };
        let present = self.queue.ready_at(version, key);
        if let Some(present) = present.filter(|p| !run.careful.contains(&p.class))
            && run.tried.insert(present)
        {
            self.place_group(present, run.budget, run);
        }
    }

    /// Places at most `limit` tasks of a group.
    fn place_group(&mut self, key: GroupKey, most: usize, run: &mut Run) {
        let Some(group) = self.queue.group(key) else {
            return;
        };
        let tasks: Vec<TaskId> = group.tasks.iter().copied().take(most).collect();
        let more = group.tasks.len() > tasks.len();
        let promised = self.take_promises(&tasks);
        let done = self.place_tasks(key, &tasks, run);
        let kept = self.keep_promises(key, &tasks[done..], promised, run);
        if done == tasks.len() {
            run.full |= more;
            return;
        }
        if !kept {
            // The capacity may be free now. Let higher-priority groups try first in the next plan.
            return;
        }
        if self.make_room(key, &tasks[done..], run) {
            self.defer(key, done, run);
        }
    }

    /// Drops obsolete nominations, and reserves capacity for the others.
    fn set_promises_aside(&mut self, run: &mut Run) {
        let preempts = run.options.preemption;
        if preempts && !self.preempts {
            // Preemption may now help any pending task.
            for id in &self.waiting {
                let class = self.classes.get_mut(*id);
                let waiting = class.and_then(|c| c.waiting.as_ref());
                let groups = waiting.iter().flat_map(|w| &w.groups);
                groups.for_each(|key| self.queue.set_ready(*key));
            }
            self.queue.set_all_unchecked();
        }
        self.preempts = preempts;
        let index = &mut self.index;
        self.promises.retain(|id, promise| {
            let entry = index.entry(promise.place);
            let there = entry.id == promise.node && entry.node.is_some();
            let waits = run.pending(*id).is_some_and(|t| promise.is_for(t));
            let holds = preempts && there && waits;
            if there && !holds {
                index.reopen(promise.place);
            }
            holds
        });
        for promise in self.promises.values() {
            self.index.set_aside(promise.place, &promise.load);
            if promise.is_broken(run.view) {
                match promise.group {
                    Some(key) => self.queue.set_ready(key),
                    None => self.queue.set_unchecked(promise.node),
                }
            }
        }
    }

    /// Removes the nominations of tasks that are about to be retried.
    fn take_promises(&mut self, tasks: &[TaskId]) -> BTreeMap<TaskId, Promise> {
        let mut taken = BTreeMap::new();
        if self.promises.is_empty() {
            return taken;
        }
        for id in tasks {
            if let Some(promise) = self.promises.remove(id) {
                self.index.take_back(promise.place, &promise.load);
                taken.insert(*id, promise);
            }
        }
        taken
    }

    /// Restores the valid nominations of tasks that are still pending, and releases the others.
    /// Returns whether every pending task kept its nomination.
    fn keep_promises(
        &mut self,
        key: GroupKey,
        tasks: &[TaskId],
        promised: BTreeMap<TaskId, Promise>,
        run: &mut Run,
    ) -> bool {
        debug_assert!(tasks.is_sorted(), "they are searched by halves");
        let mut kept = true;
        // The search was skipped if another group of this class found no node.
        let untried = run.exhausted.contains_key(&key.class);
        for (id, promise) in promised {
            let place = promise.place;
            let class = self.classes.get_mut(key.class);
            let fits = class.is_some_and(|c| {
                let is_there = || c.verdict(place, &self.index, run.view) == Verdict::Fits;
                c.fits(place) && !(untried && is_there())
            });
            let holds = fits && self.is_coming(&promise, run);
            let waits = tasks.binary_search(&id).is_ok();
            if holds && waits {
                self.promise(id, promise);
            } else {
                self.index.reopen(promise.place);
                kept &= !waits;
            }
        }
        run.full |= !kept;
        kept
    }

    /// Whether a nomination is still waiting for tasks to stop.
    fn is_coming(&self, promise: &Promise, run: &Run) -> bool {
        let account = &self.index.entry(promise.place).account;
        account.leaving().tasks > 0 && !promise.is_broken(run.view)
    }

    fn promise(&mut self, task: TaskId, promise: Promise) {
        self.index.set_aside(promise.place, &promise.load);
        self.promises.insert(task, promise);
    }

    /// Tries to preempt for each of the unschedulable `tasks`. Returns `false` if the plan is full.
    fn make_room(&mut self, key: GroupKey, tasks: &[TaskId], run: &mut Run) -> bool {
        if !run.options.preemption || key.urgency.0 == 0 || key.service.is_none() {
            return true;
        }
        for id in tasks {
            if self.promises.contains_key(id) {
                continue;
            }
            let Some(task) = run.pending(*id) else {
                continue;
            };
            if run.preemptions == ROOMS_PER_PLAN_MAX || run.budget == 0 {
                run.full = true;
                return false;
            }
            run.preemptions += 1;
            let Some(promise) = self.preemption(key, run) else {
                self.look_again_when_forgiven(key.spec());
                return true;
            };
            self.displace(task, promise, run);
        }
        true
    }

    /// A failure penalty prevents preemption on a node. Its expiry causes no change event, so the
    /// retry needs a timer.
    fn look_again_when_forgiven(&mut self, spec: SpecKey) {
        let at = self.failures.forgiven_at(spec);
        self.barred.extend(at.map(|at| (spec, at)));
    }

    /// Retries the specs whose failure penalty has expired.
    fn forgive(&mut self, now: Timestamp) {
        let queue = &mut self.queue;
        self.barred.retain(|spec, at| {
            let holds = *at > now;
            if !holds {
                queue.retry_spec(*spec);
            }
            holds
        });
    }

    /// Stops the victims and records the nomination.
    fn displace(&mut self, task: &Task, promise: Promise, run: &mut Run) {
        if let Some(step) = promise.step(run.view, task, run.now) {
            run.budget -= 1;
            debug_assert!(
                promise.victims.iter().all(|id| !run.displaced.contains(id)),
                "a task makes room for one other"
            );
            run.displaced.extend(&promise.victims);
            run.plan.push(step);
        }
        self.promise(task.id, promise);
    }

    fn preemption(&mut self, key: GroupKey, run: &Run) -> Option<Promise> {
        let class = self.classes.known(key.class, &self.index, run.view)?;
        let preemption = Preemption {
            view: run.view,
            index: &self.index,
            asked: &class.asked,
            affinities: &class.affinities,
            priority: key.urgency.0,
            service: key.service,
            group: Some(key),
            failed: self.failures.of(key.spec()),
            leaving: &run.displaced,
        };
        preemption.room(class.fitting())
    }

    /// Places the tasks of a group in order until one does not fit. Returns the number placed.
    fn place_tasks(&mut self, key: GroupKey, tasks: &[TaskId], run: &mut Run) -> usize {
        if run.exhausted.contains_key(&key.class) {
            return 0;
        }
        let Some(class) = self.classes.known(key.class, &self.index, run.view) else {
            return 0;
        };
        let mut search = Search {
            view: run.view,
            key,
            failed: self.failures.of(key.spec()),
            strategy: class.asked.strategy.unwrap_or(run.options.strategy),
            class,
            ranking_cache: &mut self.ranking_cache,
            seed: seed_of(tasks.first()),
            holders: holders(key, tasks.first(), &self.index, run.view),
        };
        let mut tree = search.tree(&mut self.index, tasks.len());
        for (done, id) in tasks.iter().enumerate() {
            let Some(task) = run.pending(*id) else {
                continue;
            };
            let mut taken = None;
            let found = tree.next(&mut |candidate| {
                let (rank, load) = search.place(&mut self.index, candidate)?;
                taken = Some(load);
                Some(rank)
            });
            let (Some(place), Some(load)) = (found, taken) else {
                return done;
            };
            if let Some(node) = &self.index.entry(place).node {
                run.assign(task, node, load.generic.clone());
            }
            run.budget -= 1;
            run.placed.push((place, key.service, load));
        }
        tasks.len()
    }

    /// Writes the pending reason to a group's tasks after the first `done`, and parks the group.
    fn defer(&mut self, key: GroupKey, done: usize, run: &mut Run) {
        let text = self.reason(key, run);
        let Some(group) = self.queue.group_mut(key) else {
            return;
        };
        let promises = &self.promises;
        let mut rest = group.tasks.iter().skip(done);
        let promised = !promises.is_empty() && rest.any(|id| promises.contains_key(id));
        if promised || group.told.as_ref() != Some(&text) {
            let mut alike = done == 0;
            for id in group.tasks.iter().skip(done) {
                let promised = promises.contains_key(id);
                alike &= !promised;
                let text = if promised { WAITS } else { &text };
                if run.pending(*id).is_some_and(|task| !run.tell(task, text)) {
                    return;
                }
            }
            group.told = alike.then_some(text);
        }
        self.queue.set_waiting(key);
    }

    /// Registers a group as unschedulable, and returns its pending reason.
    fn reason(&mut self, key: GroupKey, run: &mut Run) -> Arc<str> {
        let Some(class) = self.classes.known(key.class, &self.index, run.view) else {
            return Arc::from("");
        };
        if let Some(text) = run.exhausted.get(&key.class) {
            class.waiting.get_or_insert_default().groups.insert(key);
            return text.clone();
        }
        let verdicts = class.verdicts(&self.index, run.view);
        let waiting = class.waiting.get_or_insert_default();
        waiting.groups.insert(key);
        let before = waiting.counts();
        waiting.verdicts = verdicts;
        let counts = waiting.counts();
        // Other groups of the class may still show an older reason.
        waiting.stale = waiting.groups.len() > 1 && (waiting.stale || counts != before);
        if waiting.stale {
            run.plan
                .wake(waiting.told_at.plus(TEXT_INTERVAL).max(run.now));
        } else {
            waiting.told_at = run.now;
        }
        let text: Arc<str> = counts.text().into();
        // With a replica limit, another service of this class may still fit.
        if class.asked.max_replicas == 0 {
            run.exhausted.insert(key.class, text.clone());
        }
        self.waiting.insert(key.class);
        text
    }
}

impl<'a> Run<'a> {
    /// Returns a task if it is still pending.
    fn pending(&self, id: TaskId) -> Option<&'a Arc<Task>> {
        let task = self.view.tasks().get(id)?;
        (task.status.state == TaskState::Pending).then_some(task)
    }

    /// Takes one step of the budget, if there is one left.
    fn take(&mut self) -> bool {
        if self.budget == 0 {
            self.full = true;
            return false;
        }
        self.budget -= 1;
        true
    }

    fn assign(&mut self, task: &Task, node: &Node, generic: Vec<GenericResource>) {
        debug_assert_eq!(
            task.status.state,
            TaskState::Pending,
            "only what waits is placed"
        );
        debug_assert!(
            task.desired_state < TaskState::Shutdown,
            "what is unwanted gets no node"
        );
        debug_assert!(
            task.node_id.is_none_or(|id| id == node.id),
            "a task that was made for a node goes there"
        );
        let guards = [Guard::task(task), Guard::node(node)];
        let assign = Action::Assign {
            task: task.id,
            node: node.id,
            generic,
            volumes: Vec::new(),
        };
        if !volumes::needs_review(task) {
            let (guards, actions) = (guards.into(), [assign].into());
            self.plan.push(Step { guards, actions });
        } else if let Some(mut step) = self.claims(task, node.id) {
            step.guards.extend(guards);
            step.actions.push(assign);
            self.plan.push(step);
        }
    }

    /// Writes a task's pending reason if it changed. Returns `false` if the plan is full.
    fn tell(&mut self, task: &Task, text: &str) -> bool {
        if *task.status.err == *text {
            return true;
        }
        if !self.take() {
            return false;
        }
        let status = TaskStatus {
            timestamp: self.now,
            err: text.into(),
            stated_reason: Some(types::TaskReason::Unplaceable),
            ..task.status.clone()
        };
        self.report(task, status);
        true
    }

    fn report(&mut self, task: &Task, status: TaskStatus) {
        debug_assert!(status.state >= task.status.state, "states never fall");
        let action = Action::Report {
            task: task.id,
            status: Box::new(status),
        };
        self.plan.push(Step::guarded(Guard::task(task), action));
    }
}

/// Returns the nodes that report a group's image, if any. Tasks without a service get `None`,
/// because their group may mix images.
fn holders(
    key: GroupKey,
    first: Option<&TaskId>,
    index: &NodeIndex,
    view: &State,
) -> Option<Arc<BTreeSet<Place>>> {
    key.service?;
    let task = view.tasks().get(*first?)?;
    let image = &task.spec().container()?.image;
    images::reported(image).find_map(|name| index.holders(&name).cloned())
}

/// Returns the parts of a service that affinities can match.
fn named_by(service: &Arc<Service>) -> (&Annotations, &[Mount]) {
    let spec = &service.spec;
    let container = spec.task.container();
    let mounts = container.map_or(&[][..], |c| &c.mounts);
    (&spec.annotations, mounts)
}

/// Whether two versions of a task put the same load on the same node.
fn takes_alike(old: Option<&Task>, new: Option<&Task>) -> bool {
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
        && Arc::ptr_eq(&old.service_spec, &new.service_spec)
        && old.endpoint == new.endpoint
        && old.assigned_generic_resources == new.assigned_generic_resources
}
