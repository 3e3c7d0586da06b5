//! Schedules tasks whose node is already fixed: global tasks, standbys, and tasks that a volume
//! pins. Each is assigned to that node or gets a pending reason. It can preempt only on that node.

use std::borrow::Cow;
use std::cmp::Reverse;
use std::sync::Arc;

use types::{Node, NodeId, NodeState, SlotKey, Task, TaskState};

use super::{Run, Scheduler};
use crate::account::Account;
use crate::filter::{self, Constraints, Filter};
use crate::index::Place;
use crate::preempt::{Preemption, Promise, ROOMS_PER_PLAN_MAX, WAITS};
use crate::requirements::{Load, Requirements, displaceable};
use crate::resolved_affinities::ResolvedAffinities;

/// A pending task with its parsed requirements.
pub(super) struct Applicant<'a> {
    pub(super) task: &'a Arc<Task>,
    asked: Requirements,
    constraints: Constraints,
    pub(super) affinities: ResolvedAffinities,
}

/// The result of a preemption attempt.
enum PreemptionResult {
    /// The task fits once its victims have ended.
    Coming,
    /// The plan is full, so the next plan decides.
    Unknown,
    /// Preemption is not allowed or does not help.
    Denied,
}

impl Scheduler {
    /// Checks the tasks of every node where something changed.
    pub(super) fn check_made_for(&mut self, run: &mut Run) {
        let nodes: Vec<NodeId> = self.queue.unchecked().take(run.budget + 1).collect();
        for node in nodes {
            if run.budget == 0 {
                run.full = true;
                return;
            }
            let tasks = self.queue.made_for(node).filter_map(|id| run.pending(id));
            let mut tasks: Vec<_> = tasks.collect();
            tasks.sort_by_key(|task| Reverse(task.service_spec.options.priority));
            let mut settled = true;
            for task in tasks {
                settled &= self.check_one(task, node, run);
            }
            if settled {
                self.queue.set_checked(node);
            }
        }
    }

    /// Assigns a task to its node, or reports why it does not fit. Returns `true` if no retry is
    /// needed until the node changes.
    fn check_one(&mut self, task: &Arc<Task>, node: NodeId, run: &mut Run) -> bool {
        let place = self.index.place(node);
        let Some(place) = place.filter(|p| self.index.entry(*p).node.is_some()) else {
            let text = self.refusal(task, node, None, run);
            return run.tell(task, &text);
        };
        let mut applicant = Applicant::new(task);
        if applicant.affinities.is_careful() && !run.placed.is_empty() {
            run.full = true;
            return false;
        }
        if self.awaits_earlier_standby(&applicant, place, run) {
            // No reason is stated, because a refusal would stop the predecessor.
            return true;
        }
        applicant.affinities.learn(run.view);
        let promised = self.take_promises(&[task.id]).remove(&task.id);
        let Some(failed) = self.objection(&applicant, place, run) else {
            self.settle_in(&applicant, place, run);
            return false;
        };
        let is_standby = run.view.predecessor(task).is_some();
        let state = self
            .index
            .entry(place)
            .node
            .as_ref()
            .map(|n| n.status.state);
        if is_standby && state == Some(NodeState::Unknown) {
            // A new leader has not heard from the node yet. A refusal would stop the predecessor.
            return true;
        }
        let room = match failed {
            Filter::Resources | Filter::HostPorts if !is_standby => {
                self.room_for(&applicant, place, promised, run)
            }
            _ => {
                promised.iter().for_each(|p| self.index.reopen(p.place));
                PreemptionResult::Denied
            }
        };
        match room {
            PreemptionResult::Coming => run.tell(task, WAITS),
            PreemptionResult::Unknown => false,
            PreemptionResult::Denied => {
                let text = self.refusal(task, node, Some(failed), run);
                run.tell(task, &text)
            }
        }
    }

    /// Whether a standby needs capacity that the standby of an earlier update still holds. A
    /// predecessor shares its ports and reservations with one task at a time.
    fn awaits_earlier_standby(&self, applicant: &Applicant, place: Place, run: &Run) -> bool {
        let (task, entry) = (applicant.task, self.index.entry(place));
        let (Some(node), Some(service)) = (&entry.node, task.service_id) else {
            return false;
        };
        let Some(old) = predecessor_on(node, task, run) else {
            return false;
        };
        let is_stopping = |other: &&Arc<Task>| {
            SlotKey::of(other) == SlotKey::of(task)
                && other.is_active()
                && other.desired_state >= TaskState::Shutdown
        };
        let here = run.view.tasks().of_service_on_node(service, node.id);
        let room = || without(&entry.account, Some(old));
        here.iter().any(is_stopping)
            && filter::check_room(&applicant.asked, node, &room()).is_some()
    }

    /// Returns the first filter that rejects the node.
    pub(super) fn objection(
        &self,
        applicant: &Applicant,
        place: Place,
        run: &Run,
    ) -> Option<Filter> {
        let entry = self.index.entry(place);
        let node = entry.node.as_ref()?;
        let asked = &applicant.asked;
        let here = u64::from(self.index.service_tasks(applicant.task.service_id, place));
        // A standby replaces its predecessor, so only its additional requirements are checked.
        let old = predecessor_on(node, applicant.task, run);
        let had = old.map(Requirements::of);
        let is_new = |same: fn(&Requirements, &Requirements) -> bool| {
            had.as_ref().is_none_or(|had| !same(asked, had))
        };
        let bound = || {
            is_new(|asked, had| asked.affinities == had.affinities)
                && !applicant.affinities.hold(&self.index, run.view, place)
        };
        let room = || filter::check_room(asked, node, &without(&entry.account, old));
        let reached = || {
            is_new(|asked, had| asked.max_replicas == had.max_replicas)
                && asked.max_replicas > 0
                && here.saturating_sub(old.is_some().into()) >= asked.max_replicas
        };
        filter::check_node(asked, &applicant.constraints, node)
            .or_else(|| bound().then_some(Filter::Affinity))
            .or_else(|| is_new(Requirements::fits_in).then(room).flatten())
            .or_else(|| reached().then_some(Filter::MaxReplicas))
    }

    fn settle_in(&mut self, applicant: &Applicant, place: Place, run: &mut Run) {
        let (task, asked) = (applicant.task, &applicant.asked);
        let entry = self.index.entry(place);
        let Some(node) = entry.node.as_ref().filter(|_| run.take()) else {
            return;
        };
        let old = predecessor_on(node, task, run);
        let load = Load {
            nano_cpus: asked.nano_cpus,
            memory_bytes: asked.memory_bytes,
            generic: without(&entry.account, old).claim(asked, node),
            ports: asked.ports.clone(),
            active: true,
            promised: false,
            displaceable: displaceable(task),
        };
        run.assign(task, node, load.generic.clone());
        self.index.charge(place, task.service_id, &load);
        run.placed.push((place, task.service_id, load));
    }

    /// Keeps the task's nomination if it is still valid, and otherwise tries to preempt on the
    /// node.
    fn room_for(
        &mut self,
        applicant: &Applicant,
        place: Place,
        promised: Option<Promise>,
        run: &mut Run,
    ) -> PreemptionResult {
        let task = applicant.task;
        if let Some(promise) = promised {
            if self.is_coming(&promise, run) {
                self.promise(task.id, promise);
                return PreemptionResult::Coming;
            }
            self.index.reopen(place);
        }
        let priority = task.service_spec.options.priority;
        if !run.options.preemption || priority == 0 || task.service_id.is_none() {
            return PreemptionResult::Denied;
        }
        if run.preemptions == ROOMS_PER_PLAN_MAX || run.budget == 0 {
            run.full = true;
            return PreemptionResult::Unknown;
        }
        let preemption = Preemption {
            view: run.view,
            index: &self.index,
            asked: &applicant.asked,
            affinities: &applicant.affinities,
            priority,
            service: task.service_id,
            group: None,
            failed: self.failures.of((task.service_id, task.spec_version)),
            leaving: &run.displaced,
        };
        match preemption.room(&[place]) {
            Some(promise) => {
                // Searching one node is cheap, so only successes count toward the limit.
                run.preemptions += 1;
                self.displace(task, promise, run);
                PreemptionResult::Coming
            }
            None => {
                self.look_again_when_forgiven((task.service_id, task.spec_version));
                PreemptionResult::Denied
            }
        }
    }
}

/// The task that a standby replaces, if that runs on this node.
fn predecessor_on<'a>(node: &Node, task: &Task, run: &Run<'a>) -> Option<&'a Task> {
    let old = run.view.predecessor(task)?;
    (old.node_id == Some(node.id)).then_some(old.as_ref())
}

/// Returns a node's usage without one of its tasks.
fn without<'a>(account: &'a Account, task: Option<&Task>) -> Cow<'a, Account> {
    let mut account = Cow::Borrowed(account);
    if let Some(task) = task {
        account.to_mut().remove(&Load::of(task));
    }
    account
}

impl<'a> Applicant<'a> {
    pub(super) fn new(task: &'a Arc<Task>) -> Self {
        let asked = Requirements::of(task);
        let constraints = filter::read_constraints(&asked);
        let affinities = ResolvedAffinities::of(constraints.affinities.as_ref());
        Self {
            task,
            asked,
            constraints,
            affinities,
        }
    }
}
