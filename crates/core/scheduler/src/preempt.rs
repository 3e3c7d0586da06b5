//! Preemption: selects the lower-priority tasks that must stop so that a pending task fits.
//!
//! Victims keep their reservations until they have ended. Meanwhile a [`Nomination`] reserves the
//! capacity for the preemptor, so that smaller tasks cannot take it. Nominations are not stored:
//! stopping tasks count as future capacity, so a new leader finds the same capacity and preempts
//! nothing more.
//!
//! A victim must be [`preemptible`], have a lower priority than the preemptor, and not be the
//! target of one of its affinities.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use cluster_state::{Action, Guard, State, Step};
use types::task::{DISPLACED, Eviction};
use types::{Node, NodeId, ServiceId, Task, TaskId, TaskState, TaskStatus, Timestamp};

use crate::failures::{Tally, penalty};
use crate::filter;
use crate::index::{NodeIndex, NodePos, occupied};
use crate::queue::GroupKey;
use crate::requirements::{Load, Requirements, preemptible};
use crate::resolved_affinities::ResolvedAffinities;
use crate::usage::{NodeUsage, Share};

/// The maximum number of viable nodes that one search compares.
const CHOICES_MAX: usize = 64;

/// The maximum number of preemption searches in one plan.
pub(crate) const PREEMPTIONS_MAX: usize = 64;

/// The pending reason of a nominated task.
pub(crate) const AWAITING_VICTIMS: &str = "waiting for other tasks to end and make room";

/// Capacity that is reserved for a task until its victims have ended.
#[derive(Debug, Clone)]
pub(crate) struct Nomination {
    /// The task's group, or `None` if the task is preassigned.
    pub(crate) group: Option<GroupKey>,
    /// The position of the nominated node.
    pub(crate) pos: NodePos,
    /// The nominated node.
    pub(crate) node: NodeId,
    /// The reserved capacity.
    pub(crate) load: Load,
    /// The tasks that it preempts.
    pub(crate) victims: Vec<TaskId>,
    /// Victims of other preemptors in the same plan, whose capacity this task also needs.
    relied_on: Vec<TaskId>,
}

/// The search for victims on behalf of one task.
pub(crate) struct Preemption<'a> {
    pub(crate) view: &'a State,
    pub(crate) index: &'a NodeIndex,
    /// The task's requirements.
    pub(crate) reqs: &'a Requirements,
    pub(crate) affinities: &'a ResolvedAffinities,
    pub(crate) priority: u8,
    pub(crate) service: Option<ServiceId>,
    /// The task's group, or `None` if the task is preassigned.
    pub(crate) group: Option<GroupKey>,
    /// Recent failures of its spec, by node.
    pub(crate) failed: Option<&'a BTreeMap<NodeId, Tally>>,
    /// The tasks that this plan already preempts.
    pub(crate) stopping: &'a BTreeSet<TaskId>,
}

/// The number of victims, their highest priority, the sum of their priorities, and the age of the
/// oldest. Lower is better.
type Cost = (usize, u8, u32, Reverse<Timestamp>);

impl Preemption<'_> {
    /// Returns the cheapest nomination among nodes that pass the node filters.
    pub(crate) fn find_best(&self, positions: &[NodePos]) -> Option<Nomination> {
        // Prefer any node that needs no new victims.
        let freeing = positions.iter().filter(|pos| self.frees_enough(**pos));
        let mut freeing = freeing.filter_map(|pos| self.evaluate(*pos));
        if let Some((_, nomination)) = freeing.find(|(cost, _)| cost.0 == 0) {
            return Some(nomination);
        }
        let mut best: Option<(Cost, Nomination)> = None;
        let mut choices = 0;
        for pos in positions {
            let Some((cost, nomination)) = self.evaluate(*pos) else {
                continue;
            };
            choices += 1;
            let done = cost.0 == 0 || choices == CHOICES_MAX;
            if best.as_ref().is_none_or(|(b, _)| cost < *b) {
                best = Some((cost, nomination));
            }
            if done {
                break;
            }
        }
        best.map(|(_, nomination)| nomination)
    }

    /// Whether the tasks that are already stopping will free enough CPU and memory.
    fn frees_enough(&self, pos: NodePos) -> bool {
        let entry = self.index.entry(pos);
        let stopping = entry.usage.stopping();
        let node = entry.node.as_ref().filter(|_| stopping.tasks > 0);
        node.is_some_and(|node| self.suffices(node, &entry.usage, stopping))
    }

    fn evaluate(&self, pos: NodePos) -> Option<(Cost, Nomination)> {
        let entry = self.index.entry(pos);
        let node = entry.node.as_ref()?;
        if !self.may_help(node, &entry.usage) || !self.is_eligible(pos, entry.id) {
            return None;
        }
        let mut usage = entry.usage.clone();
        let mut lower: Vec<&Arc<Task>> = Vec::new();
        let mut relied_on = Vec::new();
        for task in self.view.tasks().on_node(entry.id) {
            if occupied(task).is_none() {
                continue;
            }
            if task.desired_state > TaskState::Complete {
                usage.remove(&Load::of(task));
            } else if self.stopping.contains(&task.id) {
                usage.remove(&Load::of(task));
                relied_on.push(task.id);
            } else if self.may_preempt(task) {
                lower.push(task);
            }
        }
        let priority = |t: &Task| priority(self.view, t);
        lower.sort_by_key(|t| (priority(t), Reverse(t.meta.created_at), Reverse(t.id)));
        let victims = self.victims(node, &mut usage, &lower)?;
        debug_assert!(
            victims.iter().all(|t| priority(t) < Some(self.priority)),
            "only tasks of lower priority give way"
        );
        let nomination = Nomination {
            group: self.group,
            pos,
            node: entry.id,
            load: nominated_load(self.reqs, &usage, node),
            victims: victims.iter().map(|t| t.id).collect(),
            relied_on,
        };
        Some((cost(self.view, &victims), nomination))
    }

    /// Whether preempting all eligible tasks would free enough CPU and memory.
    fn may_help(&self, node: &Node, usage: &NodeUsage) -> bool {
        let below = usage.below(self.priority);
        below.tasks > 0 && self.suffices(node, usage, below)
    }

    /// Whether the node has enough CPU and memory for the task once `freed` has been released.
    fn suffices(&self, node: &Node, usage: &NodeUsage, freed: Share) -> bool {
        let Some(described) = &node.description else {
            return true;
        };
        let (reqs, has) = (self.reqs, &described.resources);
        let fits = |reqs: i64, left: i64| reqs <= 0 || reqs <= left;
        fits(reqs.nano_cpus, has.nano_cpus - usage.nano_cpus + freed.nano_cpus)
            && fits(reqs.memory_bytes, has.memory_bytes - usage.memory_bytes + freed.memory_bytes)
    }

    /// Checks the replica limit, the failure penalty and affinities, which preemption cannot fix.
    fn is_eligible(&self, pos: NodePos, node: NodeId) -> bool {
        let limit = self.reqs.max_replicas;
        let here = u64::from(self.index.service_tasks(self.service, pos));
        (limit == 0 || here < limit)
            && penalty(self.failed, node) == 0
            && self.affinities.hold(self.index, self.view, pos)
    }

    fn may_preempt(&self, task: &Task) -> bool {
        priority(self.view, task).is_some_and(|priority| priority < self.priority)
            && !self.affinities.attracts(task)
    }

    /// Selects a minimal set of victims and removes them from `usage`. Returns `None` if even all
    /// of `lower` are not enough.
    fn victims<'t>(
        &self,
        node: &Node,
        usage: &mut NodeUsage,
        lower: &[&'t Arc<Task>],
    ) -> Option<Vec<&'t Arc<Task>>> {
        let fits = |usage: &NodeUsage| filter::check_capacity(self.reqs, node, usage).is_none();
        if fits(usage) {
            return Some(Vec::new());
        }
        for task in lower {
            let load = Load::of(task);
            usage.remove(&load);
            if fits(usage) {
                return Some(vec![task]);
            }
            usage.add(&load);
        }
        let mut taken = Vec::new();
        for task in lower {
            usage.remove(&Load::of(task));
            taken.push(*task);
            if fits(usage) {
                break;
            }
        }
        if !fits(usage) {
            return None;
        }
        // Spare the victims that turn out to be unnecessary, highest priority first.
        for at in (0..taken.len()).rev() {
            let load = Load::of(taken[at]);
            usage.add(&load);
            if fits(usage) {
                taken.remove(at);
            } else {
                usage.remove(&load);
            }
        }
        debug_assert!(fits(usage), "those that are spared were not needed");
        Some(taken)
    }
}

/// Returns the priority of a preemptible task: its own or its service's current one, whichever is
/// higher.
fn priority(view: &State, task: &Task) -> Option<u8> {
    let service = task.service_id.and_then(|id| view.services().get(id));
    let present = service.map_or(0, |s| s.spec.options.priority);
    preemptible(task).map(|own| own.max(present))
}

fn cost(view: &State, victims: &[&Arc<Task>]) -> Cost {
    let priorities = || victims.iter().filter_map(|t| priority(view, t));
    let oldest = victims.iter().map(|t| t.meta.created_at).min();
    (
        victims.len(),
        priorities().max().unwrap_or(0),
        priorities().map(u32::from).sum(),
        Reverse(oldest.unwrap_or_default()),
    )
}

impl Nomination {
    /// Whether a pending task can still use the nominated node.
    pub(crate) fn is_for(&self, task: &Task) -> bool {
        task.node_id.is_none_or(|node| node == self.node)
    }

    /// Whether a victim is still meant to run, because the step that stops it was dropped.
    pub(crate) fn is_broken(&self, view: &State) -> bool {
        let wanted = |t: &Arc<Task>| t.is_runnable() && t.node_id == Some(self.node);
        let mut ending = self.victims.iter().chain(&self.relied_on);
        ending.any(|id| view.tasks().get(*id).is_some_and(wanted))
    }

    /// Returns the step that stops all victims atomically, or `None` if there are no victims.
    pub(crate) fn step(&self, view: &State, preemptor: &Task, now: Timestamp) -> Option<Step> {
        let victims = self.victims.iter().filter_map(|id| view.tasks().get(*id));
        let mut step = Step::default();
        step.guards.push(Guard::task(preemptor));
        let node = view.nodes().get(self.node).map(|n| Guard::node(n));
        // Stopping the victims is pointless if the node becomes unavailable first.
        step.guards.extend(node);
        for victim in victims {
            step.guards.push(Guard::task(victim));
            let service = victim.service_id.and_then(|id| view.services().get(id));
            // Guard the victim's service, whose priority may be raised before the step is applied.
            let service = service.map(|s| Guard::service(s));
            let service = service.filter(|guard| !step.guards.contains(guard));
            step.guards.extend(service);
            let status = TaskStatus {
                timestamp: now,
                err: reason(view, victim, preemptor).into(),
                ..victim.status.clone()
            };
            step.actions.push(Action::Report { task: victim.id, status: Box::new(status) });
            step.actions.push(Action::Evict {
                task: victim.id,
                cause: Eviction::PreemptedBy(preemptor.id),
            });
            step.actions.push(Action::Desire { task: victim.id, state: TaskState::Shutdown });
        }
        (!step.actions.is_empty()).then_some(step)
    }
}

/// Returns the pending task that is waiting for `victim` to end.
pub(crate) fn preemptor_of<'s>(view: &'s State, victim: &Task) -> Option<&'s Arc<Task>> {
    let Eviction::PreemptedBy(preemptor) = view.eviction(victim)? else {
        return None;
    };
    let preemptor = view.tasks().get(preemptor)?;
    let there = preemptor.node_id.is_none() || preemptor.node_id == victim.node_id;
    let waits = preemptor.status.state == TaskState::Pending && there;
    let ends = occupied(victim).is_some() && victim.desired_state > TaskState::Complete;
    (waits && ends).then_some(preemptor)
}

/// Returns the load to reserve for a nominated task.
pub(crate) fn nominated_load(reqs: &Requirements, usage: &NodeUsage, node: &Node) -> Load {
    Load {
        nano_cpus: reqs.nano_cpus,
        memory_bytes: reqs.memory_bytes,
        generic: usage.claim(reqs, node),
        ports: reqs.ports.clone(),
        active: false,
        nominated: true,
        preemptible: None,
    }
}

/// Formats the status message of a victim.
fn reason(view: &State, victim: &Task, preemptor: &Task) -> String {
    let high = &preemptor.service_spec;
    format!(
        "{DISPLACED}task {} of service {} (priority {} over {})",
        preemptor.id,
        high.annotations.name,
        high.options.priority,
        priority(view, victim).unwrap_or_default()
    )
}
