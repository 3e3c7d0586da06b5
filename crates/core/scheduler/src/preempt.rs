//! Preemption: selects the lower-priority tasks that must stop so that a pending task fits.
//!
//! Victims keep their reservations until they have ended. Meanwhile a [`Nomination`] reserves the
//! capacity for the preemptor, so that smaller tasks cannot take it. Nominations are not stored:
//! stopping tasks count as future capacity, so a new leader finds the same capacity and preempts
//! nothing more.
//!
//! A victim must be [`preemptible`], have a lower priority than the preemptor, and not be the
//! target of one of its affinities. See "Priorities and preemption" in `design/scheduling.md`.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use cluster_state::{Action, Guard, State, Step};
use types::task::{DISPLACED, Eviction};
use types::{Node, NodeId, ServiceId, Task, TaskId, TaskState, TaskStatus, Timestamp};

use crate::failures::{Tally, penalty};
use crate::filter;
use crate::index::{NodeIndex, NodePos, occupied};
use crate::priority::Priority;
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
    /// Whether it was made among copies only, and so holds while preemption is off.
    pub(crate) is_among_copies: bool,
}

/// The search for victims on behalf of one task.
pub(crate) struct Preemption<'a> {
    pub(crate) view: &'a State,
    pub(crate) index: &'a NodeIndex,
    /// The task's requirements.
    pub(crate) requirements: &'a Requirements,
    pub(crate) affinities: &'a ResolvedAffinities,
    /// The priority that victims must be below.
    pub(crate) ceiling: Priority,
    /// The nodes on which copies hold capacity.
    pub(crate) nodes_with_copies: &'a BTreeSet<NodeId>,
    pub(crate) service: Option<ServiceId>,
    /// The task's group, or `None` if the task is preassigned.
    pub(crate) group: Option<GroupKey>,
    /// Recent failures of its spec, by node.
    pub(crate) failed: Option<&'a BTreeMap<NodeId, Tally>>,
    /// The tasks that this plan already preempts.
    pub(crate) stopping: &'a BTreeSet<TaskId>,
}

/// The harm that a preemption does. Lower is better.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
struct Cost {
    victims: usize,
    highest_priority: Option<Priority>,
    priority_sum: u32,
    /// When the oldest victim was created. Younger tasks are preferred as victims.
    oldest: Reverse<Timestamp>,
}

/// A node on which preemption would make room.
struct Choice {
    cost: Cost,
    nomination: Nomination,
}

impl Preemption<'_> {
    /// Returns the cheapest nomination among nodes that pass the node filters.
    pub(crate) fn find_best(&self, positions: &[NodePos]) -> Option<Nomination> {
        // Stopping any number of copies does less harm than stopping one other task.
        if self.ceiling > Priority::DEFAULT && !self.nodes_with_copies.is_empty() {
            let among_copies = Self { ceiling: Priority::DEFAULT, ..*self };
            if let Some(nomination) = among_copies.search(positions) {
                return Some(nomination);
            }
        }
        self.search(positions)
    }

    fn search(&self, positions: &[NodePos]) -> Option<Nomination> {
        // Prefer any node that needs no new victims.
        let without_victims = positions
            .iter()
            .filter(|pos| self.frees_enough(**pos))
            .filter_map(|pos| self.evaluate(*pos))
            .find(|choice| choice.cost.victims == 0);
        if let Some(choice) = without_victims {
            return Some(choice.nomination);
        }

        let mut best: Option<Choice> = None;
        for choice in positions.iter().filter_map(|pos| self.evaluate(*pos)).take(CHOICES_MAX) {
            if choice.cost.victims == 0 {
                return Some(choice.nomination);
            }
            if best.as_ref().is_none_or(|best| choice.cost < best.cost) {
                best = Some(choice);
            }
        }
        best.map(|choice| choice.nomination)
    }

    /// Whether the tasks that are already stopping will free enough CPU and memory.
    fn frees_enough(&self, pos: NodePos) -> bool {
        let entry = self.index.entry(pos);
        let stopping = entry.usage.stopping();
        stopping.tasks > 0
            && entry.node.as_ref().is_some_and(|node| self.suffices(node, &entry.usage, stopping))
    }

    fn evaluate(&self, pos: NodePos) -> Option<Choice> {
        let entry = self.index.entry(pos);
        let node = entry.node.as_ref()?;
        let is_among_copies = self.ceiling == Priority::DEFAULT;
        if is_among_copies && !self.nodes_with_copies.contains(&entry.id) {
            return None;
        }
        if !self.may_help(node, &entry.usage) || !self.is_eligible(pos, entry.id) {
            return None;
        }

        // Compute the usage once the tasks that are already stopping have ended.
        let mut usage = entry.usage.clone();
        let mut candidates: Vec<&Arc<Task>> = Vec::new();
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
                candidates.push(task);
            }
        }

        // The lowest priority goes first, and then the youngest task.
        let priority = |task: &Task| priority(self.view, task);
        candidates
            .sort_by_key(|task| (priority(task), Reverse(task.meta.created_at), Reverse(task.id)));
        let victims = self.select_victims(node, &mut usage, &candidates)?;
        debug_assert!(
            victims.iter().all(|task| priority(task) < Some(self.ceiling)),
            "only tasks of lower priority give way"
        );

        let nomination = Nomination {
            group: self.group,
            pos,
            node: entry.id,
            load: nominated_load(self.requirements, &usage, node),
            victims: victims.iter().map(|task| task.id).collect(),
            relied_on,
            is_among_copies,
        };
        Some(Choice { cost: cost(self.view, &victims), nomination })
    }

    /// Whether preempting all eligible tasks would free enough CPU and memory.
    fn may_help(&self, node: &Node, usage: &NodeUsage) -> bool {
        let reclaimable = usage.reclaimable_by(self.ceiling);
        reclaimable.tasks > 0 && self.suffices(node, usage, reclaimable)
    }

    /// Whether the node has enough CPU and memory for the task once `freed` has been released.
    fn suffices(&self, node: &Node, usage: &NodeUsage, freed: Share) -> bool {
        if node.description.is_none() {
            return true;
        }
        let capacity = usage.capacity;
        let free_cpus = capacity.nano_cpus - usage.nano_cpus + freed.nano_cpus;
        let free_memory = capacity.memory_bytes - usage.memory_bytes + freed.memory_bytes;

        let fits = |needed: i64, free: i64| needed <= 0 || needed <= free;
        fits(self.requirements.nano_cpus, free_cpus)
            && fits(self.requirements.memory_bytes, free_memory)
    }

    /// Checks the replica limit, the failure penalty and affinities, which preemption cannot fix.
    fn is_eligible(&self, pos: NodePos, node: NodeId) -> bool {
        let replicas = self.index.service_tasks(self.service, pos);
        self.requirements.allows_another_replica(replicas.into())
            && penalty(self.failed, node) == 0
            && self.affinities.hold(self.index, self.view, pos)
    }

    fn may_preempt(&self, task: &Task) -> bool {
        priority(self.view, task).is_some_and(|priority| priority < self.ceiling)
            && !self.affinities.attracts(task)
    }

    /// Selects a minimal set of victims and removes them from `usage`. Returns `None` if even all
    /// of `candidates` are not enough.
    fn select_victims<'t>(
        &self,
        node: &Node,
        usage: &mut NodeUsage,
        candidates: &[&'t Arc<Task>],
    ) -> Option<Vec<&'t Arc<Task>>> {
        let fits =
            |usage: &NodeUsage| filter::check_capacity(self.requirements, node, usage).is_none();
        if fits(usage) {
            return Some(Vec::new());
        }

        // Prefer a single victim.
        for task in candidates {
            let load = Load::of(task);
            usage.remove(&load);
            if fits(usage) {
                return Some(vec![task]);
            }
            usage.add(&load);
        }

        // Otherwise, take candidates in order until the task fits.
        let mut victims = Vec::new();
        for task in candidates {
            usage.remove(&Load::of(task));
            victims.push(*task);
            if fits(usage) {
                break;
            }
        }
        if !fits(usage) {
            return None;
        }

        // Spare the victims that turn out to be unnecessary, highest priority first.
        for index in (0..victims.len()).rev() {
            let load = Load::of(victims[index]);
            usage.add(&load);
            if fits(usage) {
                victims.remove(index);
            } else {
                usage.remove(&load);
            }
        }
        debug_assert!(fits(usage), "those that are spared were not needed");
        Some(victims)
    }
}

/// Returns the priority of a preemptible task: its own or its service's current one, whichever is
/// higher.
fn priority(view: &State, task: &Task) -> Option<Priority> {
    // The label alone, which an admin or an earlier release may have stored, stops no task.
    let is_of_copy = || task.service_id.is_some_and(|id| view.is_service_of_copy(id));
    if Priority::of(&task.service_spec) == Priority::OF_COPY && !is_of_copy() {
        return None;
    }

    let service = task.service_id.and_then(|id| view.services().get(id));
    let service_priority = service.map_or(Priority::OF_COPY, |service| Priority::of(&service.spec));
    preemptible(task).map(|task_priority| task_priority.max(service_priority))
}

fn cost(view: &State, victims: &[&Arc<Task>]) -> Cost {
    let priorities = || victims.iter().filter_map(|task| priority(view, task));
    let oldest = victims.iter().map(|task| task.meta.created_at).min();
    Cost {
        victims: victims.len(),
        highest_priority: priorities().max(),
        priority_sum: priorities().map(|priority| u32::from(priority.number())).sum(),
        oldest: Reverse(oldest.unwrap_or_default()),
    }
}

impl Nomination {
    /// Whether a pending task can still use the nominated node.
    pub(crate) fn is_for(&self, task: &Task) -> bool {
        task.node_id.is_none_or(|node| node == self.node)
    }

    /// Whether a victim is still meant to run, because the step that stops it was dropped.
    pub(crate) fn is_broken(&self, view: &State) -> bool {
        let wanted = |task: &Arc<Task>| task.is_runnable() && task.node_id == Some(self.node);
        let mut ending = self.victims.iter().chain(&self.relied_on);
        ending.any(|id| view.tasks().get(*id).is_some_and(wanted))
    }

    /// Returns the step that stops all victims atomically, or `None` if there are no victims.
    pub(crate) fn step(&self, view: &State, preemptor: &Task, now: Timestamp) -> Option<Step> {
        let victims = self.victims.iter().filter_map(|id| view.tasks().get(*id));
        let mut step = Step::default();
        step.guards.push(Guard::task(preemptor));
        let node = view.nodes().get(self.node).map(|node| Guard::node(node));
        // Stopping the victims is pointless if the node becomes unavailable first.
        step.guards.extend(node);

        for victim in victims {
            step.guards.push(Guard::task(victim));
            // Guard the victim's service, whose priority may be raised before the step is applied.
            if let Some(service) = victim.service_id.and_then(|id| view.services().get(id))
                && !step.guards.contains(&Guard::service(service))
            {
                step.guards.push(Guard::service(service));
            }

            let status = TaskStatus {
                timestamp: now,
                err: victim_message(view, victim, preemptor).into(),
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
    let Eviction::PreemptedBy(preemptor) = *victim.eviction.as_deref()? else {
        return None;
    };
    let preemptor = view.tasks().get(preemptor)?;
    let can_use_node = preemptor.node_id.is_none() || preemptor.node_id == victim.node_id;
    let is_waiting = preemptor.status.state == TaskState::Pending && can_use_node;
    let is_stopping = occupied(victim).is_some() && victim.desired_state > TaskState::Complete;
    (is_waiting && is_stopping).then_some(preemptor)
}

/// Returns the load to reserve for a nominated task.
pub(crate) fn nominated_load(requirements: &Requirements, usage: &NodeUsage, node: &Node) -> Load {
    Load {
        nano_cpus: requirements.nano_cpus,
        memory_bytes: requirements.memory_bytes,
        generic: usage.claim(requirements, node),
        ports: requirements.ports.clone(),
        active: false,
        nominated: true,
        preemptible: None,
    }
}

/// Formats the status message of a victim.
fn victim_message(view: &State, victim: &Task, preemptor: &Task) -> String {
    let spec = &preemptor.service_spec;
    let why = match priority(view, victim).unwrap_or(Priority::DEFAULT) {
        Priority::OF_COPY => "previews and drills give way".to_owned(),
        lower => format!("priority {} over {}", spec.options.priority, lower.number()),
    };
    format!("{DISPLACED}task {} of service {} ({why})", preemptor.id, spec.annotations.name)
}
