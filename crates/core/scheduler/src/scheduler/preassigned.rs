//! Schedules tasks that were created for a particular node, such as those of a global service.
//!
//! There is no node to choose, so each task has one of three outcomes:
//!
//! 1. It fits, and is assigned to the node.
//! 2. It *preempts*: tasks of a lower priority, its *victims*, are stopped to make room. Until they
//!    have ended, a *nomination* reserves that room for it.
//! 3. It waits, with a *pending reason* that tells the user why.
//!
//! An update may create a *standby*: a replacement that pulls its image while the old task, its
//! *predecessor*, still runs. The two never run together, so the standby can count on the ports and
//! resources of its predecessor. It never preempts.
//!
//! Decisions become steps of a *plan*, which the leader applies afterwards. A [`Cycle`] holds that
//! plan, the cluster state (`view`), and the number of steps that the plan can still take
//! (`budget`). A [`NodePos`] locates a node and its usage in the scheduler's index.

use std::borrow::Cow;
use std::cmp::Reverse;
use std::sync::Arc;

use cluster_state::State;
use types::{Node, NodeId, NodeState, ServiceId, SlotKey, Task, TaskState, Timestamp};

use super::{Charge, Cycle, Scheduler};
use crate::failures::SpecKey;
use crate::filter::{self, Constraints, Filter};
use crate::index::NodePos;
use crate::preempt::{AWAITING_VICTIMS, Nomination, PREEMPTIONS_MAX, Preemption};
use crate::priority::Priority;
use crate::requirements::{Load, Requirements, preemptible};
use crate::resolved_affinities::ResolvedAffinities;
use crate::usage::NodeUsage;

/// A pending task with its parsed requirements.
pub(super) struct PendingTask<'a> {
    pub(super) task: &'a Arc<Task>,
    requirements: Requirements,
    constraints: Constraints,
    pub(super) affinities: ResolvedAffinities,
}

/// The order in which tasks of one priority get the room on the node of their volumes.
///
/// It must not depend on the IDs of tasks, which differ between a prediction and the failover.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
struct PinnedOrder {
    /// A task that has never had room must not take that of one which ran before the failover.
    is_newcomer: bool,
    service_created_at: Timestamp,
    service: ServiceId,
    slot: u64,
}

impl PinnedOrder {
    /// Returns `None` for a task that was created for its node.
    fn of(task: &Task, view: &State) -> Option<Self> {
        if task.node_id.is_some() {
            return None;
        }

        let service = view.services().get(task.service_id?)?;
        let mut of_slot = view.tasks().of_slot(service.id, task.slot);
        Some(Self {
            is_newcomer: of_slot.all(|earlier| earlier.node_id.is_none()),
            service_created_at: service.meta.created_at,
            service: service.id,
            slot: task.slot,
        })
    }
}

/// When a task must be looked at again.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Recheck {
    InNextPlan,
    WhenNodeChanges,
}

/// The result of a preemption attempt.
enum PreemptionResult {
    /// The task fits once its victims have ended.
    Nominated,
    /// The plan is full, so the next plan decides.
    Postponed,
    /// Preemption is not allowed or does not help.
    Denied,
}

impl Scheduler {
    /// Checks the tasks of every node where something changed.
    pub(super) fn place_preassigned(&mut self, cycle: &mut Cycle) {
        // One node more than the budget allows shows whether work remains.
        let nodes: Vec<NodeId> = self.queue.unchecked().take(cycle.budget + 1).collect();
        for node in nodes {
            if cycle.budget == 0 {
                cycle.has_more_work = true;
                return;
            }

            let mut tasks: Vec<_> =
                self.queue.preassigned(node).filter_map(|id| cycle.pending(id)).collect();
            tasks.sort_by_cached_key(|task| {
                (Reverse(Priority::of(&task.service_spec)), PinnedOrder::of(task, cycle.view))
            });

            let mut is_settled = true;
            for task in tasks {
                is_settled &= self.try_assign(task, node, cycle) == Recheck::WhenNodeChanges;
            }
            if is_settled {
                self.queue.set_checked(node);
            }
        }
    }

    /// Assigns a task to its node, or reports why it does not fit.
    fn try_assign(&mut self, task: &Arc<Task>, node: NodeId, cycle: &mut Cycle) -> Recheck {
        let node_exists = |pos: &NodePos| self.index.entry(*pos).node.is_some();
        let Some(pos) = self.index.position(node).filter(node_exists) else {
            let reason = self.pending_reason(task, node, None, cycle);
            return leave_pending(task, &reason, cycle);
        };

        let mut pending = PendingTask::new(task);
        // An affinity is a rule to run with or apart from other tasks. A serial one looks those up
        // in the cluster state, which lacks what this plan has assigned so far.
        if pending.affinities.is_serial() && !cycle.placed.is_empty() {
            cycle.has_more_work = true;
            return Recheck::InNextPlan;
        }
        if self.awaits_earlier_standby(&pending, pos, cycle) {
            // Write no pending reason. The orchestrator would conclude that the standby does not
            // fit, and stop the predecessor.
            return Recheck::WhenNodeChanges;
        }

        pending.affinities.resolve(cycle.view);
        let nominated = self.take_nominations(&[task.id]).remove(&task.id);
        let Some(failed) = self.failed_filter(&pending, pos, cycle) else {
            self.assign_to(&pending, pos, cycle);
            // The leader drops the assignment if the task or the node changes meanwhile.
            return Recheck::InNextPlan;
        };

        let is_standby = cycle.view.predecessor(task).is_some();
        let state = self.index.entry(pos).node.as_ref().map(|node| node.status.state);
        if is_standby && state == Some(NodeState::Unknown) {
            // A new leader has not heard from the node yet. As above, write no pending reason.
            return Recheck::WhenNodeChanges;
        }

        let preemption = match failed {
            Filter::Resources | Filter::HostPorts | Filter::Slots if !is_standby => {
                self.try_preempt_on(&pending, pos, nominated, cycle)
            }
            _ => {
                // Other tasks may now use the room that was reserved for this one.
                if let Some(nomination) = nominated {
                    self.index.reopen(nomination.pos);
                }
                PreemptionResult::Denied
            }
        };
        match preemption {
            PreemptionResult::Nominated => leave_pending(task, AWAITING_VICTIMS, cycle),
            PreemptionResult::Postponed => Recheck::InNextPlan,
            PreemptionResult::Denied => {
                let reason = self.pending_reason(task, node, Some(failed), cycle);
                leave_pending(task, &reason, cycle)
            }
        }
    }

    /// Whether a standby needs capacity that the standby of an earlier update still holds. A
    /// predecessor shares its ports and reservations with one task at a time.
    fn awaits_earlier_standby(&self, pending: &PendingTask, pos: NodePos, cycle: &Cycle) -> bool {
        let task = pending.task;
        let entry = self.index.entry(pos);
        let (Some(node), Some(service)) = (&entry.node, task.service_id) else {
            return false;
        };
        let Some(old) = predecessor_on(node, task, cycle) else {
            return false;
        };

        let is_stopping = |other: &&Arc<Task>| {
            SlotKey::of(other) == SlotKey::of(task)
                && other.is_active()
                && other.desired_state >= TaskState::Shutdown
        };
        if !cycle.view.tasks().of_service_on_node(service, node.id).iter().any(is_stopping) {
            return false;
        }
        filter::check_capacity(&pending.requirements, node, &usage_without(&entry.usage, Some(old)))
            .is_some()
    }

    /// Returns the first condition of the task that the node does not meet.
    pub(super) fn failed_filter(
        &self,
        pending: &PendingTask,
        pos: NodePos,
        cycle: &Cycle,
    ) -> Option<Filter> {
        let entry = self.index.entry(pos);
        let node = entry.node.as_ref()?;
        let requirements = &pending.requirements;
        if let Some(failed) = filter::check_node(requirements, &pending.constraints, node) {
            return Some(failed);
        }

        // A standby replaces its predecessor, so only its additional requirements are checked.
        let predecessor = predecessor_on(node, pending.task, cycle);
        let inherited = predecessor.map(Requirements::of);

        let has_new_affinities =
            inherited.as_ref().is_none_or(|old| requirements.affinities != old.affinities);
        if has_new_affinities && !pending.affinities.hold(&self.index, cycle.view, pos) {
            return Some(Filter::Affinity);
        }

        let needs_more = inherited.as_ref().is_none_or(|old| !requirements.fits_in(old));
        if needs_more {
            let usage = usage_without(&entry.usage, predecessor);
            if let Some(failed) = filter::check_capacity(requirements, node, &usage) {
                return Some(failed);
            }
        }

        let has_new_limit =
            inherited.as_ref().is_none_or(|old| requirements.max_replicas != old.max_replicas);
        let replicas = u64::from(self.index.service_tasks(pending.task.service_id, pos));
        let other_replicas = replicas.saturating_sub(predecessor.is_some().into());
        if has_new_limit && !requirements.allows_another_replica(other_replicas) {
            return Some(Filter::MaxReplicas);
        }
        None
    }

    /// Adds the assignment to the plan, and counts the task's load against the node, so that later
    /// tasks of this plan cannot take the same room.
    fn assign_to(&mut self, pending: &PendingTask, pos: NodePos, cycle: &mut Cycle) {
        let PendingTask { task, requirements, .. } = pending;
        let entry = self.index.entry(pos);
        let Some(node) = &entry.node else {
            return;
        };
        if !cycle.take_step() {
            return;
        }

        let old = predecessor_on(node, task, cycle);
        let load = Load {
            nano_cpus: requirements.nano_cpus,
            memory_bytes: requirements.memory_bytes,
            generic: usage_without(&entry.usage, old).claim(requirements, node),
            ports: requirements.ports.clone(),
            active: true,
            nominated: false,
            preemptible: preemptible(task),
        };

        cycle.assign(task, node, load.generic.clone());
        self.index.charge(pos, task.service_id, &load);
        cycle.placed.push(Charge { pos, service: task.service_id, load });
    }

    /// Keeps waiting for earlier victims while they stop, and otherwise looks for new ones.
    fn try_preempt_on(
        &mut self,
        pending: &PendingTask,
        pos: NodePos,
        nominated: Option<Nomination>,
        cycle: &mut Cycle,
    ) -> PreemptionResult {
        let task = pending.task;
        if let Some(nomination) = nominated {
            if self.is_freeing(&nomination, cycle) {
                self.nominate(task.id, nomination);
                return PreemptionResult::Nominated;
            }
            self.index.reopen(pos);
        }

        let Some(ceiling) = cycle.limits.ceiling_for(Priority::of(&task.service_spec)) else {
            return PreemptionResult::Denied;
        };
        if task.service_id.is_none() {
            return PreemptionResult::Denied;
        }
        if cycle.preemptions == PREEMPTIONS_MAX || cycle.budget == 0 {
            cycle.has_more_work = true;
            return PreemptionResult::Postponed;
        }

        let preemption = Preemption {
            view: cycle.view,
            index: &self.index,
            requirements: &pending.requirements,
            affinities: &pending.affinities,
            ceiling,
            nodes_with_copies: &cycle.limits.nodes_with_copies,
            service: task.service_id,
            group: None,
            failed: self.failures.of(SpecKey::of(task)),
            stopping: &cycle.preempted,
        };
        match preemption.find_best(&[pos]) {
            Some(nomination) => {
                // Searching one node is cheap, so only successes count toward the limit.
                cycle.preemptions += 1;
                self.preempt(task, nomination, cycle);
                PreemptionResult::Nominated
            }
            None => {
                // Tasks that failed on this node recently may not preempt there for a while.
                self.retry_after_penalty(SpecKey::of(task));
                PreemptionResult::Denied
            }
        }
    }
}

/// Records why a task waits. If the plan is full, the next one does that.
fn leave_pending(task: &Task, reason: &str, cycle: &mut Cycle) -> Recheck {
    if cycle.report_pending(task, reason) { Recheck::WhenNodeChanges } else { Recheck::InNextPlan }
}

/// The task that a standby replaces, if that runs on this node.
fn predecessor_on<'a>(node: &Node, task: &Task, cycle: &Cycle<'a>) -> Option<&'a Task> {
    let old = cycle.view.predecessor(task)?;
    (old.node_id == Some(node.id)).then_some(old.as_ref())
}

/// Returns a node's usage without one of its tasks.
fn usage_without<'a>(usage: &'a NodeUsage, task: Option<&Task>) -> Cow<'a, NodeUsage> {
    let mut usage = Cow::Borrowed(usage);
    if let Some(task) = task {
        usage.to_mut().remove(&Load::of(task));
    }
    usage
}

impl<'a> PendingTask<'a> {
    pub(super) fn new(task: &'a Arc<Task>) -> Self {
        let requirements = Requirements::of(task);
        let constraints = filter::parse_constraints(&requirements);
        let affinities = ResolvedAffinities::of(constraints.affinities.as_ref());
        Self { task, requirements, constraints, affinities }
    }
}
