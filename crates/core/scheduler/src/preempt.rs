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

use store::{Action, Guard, State, Step};
use types::task::{DISPLACED, Eviction};
use types::{Node, NodeId, ServiceId, Task, TaskId, TaskState, TaskStatus, Timestamp};

use crate::account::{Account, Share};
use crate::failures::{Tally, penalty};
use crate::filter;
use crate::index::{NodeIndex, Place, occupied};
use crate::queue::GroupKey;
use crate::requirements::{Load, Requirements, displaceable};
use crate::resolved_affinities::ResolvedAffinities;

/// The maximum number of viable nodes that one search compares.
const CHOICES_MAX: usize = 64;

/// The maximum number of preemption searches in one plan.
pub(crate) const ROOMS_PER_PLAN_MAX: usize = 64;

/// The pending reason of a nominated task.
pub(crate) const WAITS: &str = "waiting for other tasks to end and make room";

/// Capacity that is reserved for a task until its victims have ended.
#[derive(Debug, Clone)]
pub(crate) struct Promise {
    /// The task's group, or `None` if the task is preassigned.
    pub(crate) group: Option<GroupKey>,
    /// The position of the nominated node.
    pub(crate) place: Place,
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
    pub(crate) asked: &'a Requirements,
    pub(crate) affinities: &'a ResolvedAffinities,
    pub(crate) priority: u8,
    pub(crate) service: Option<ServiceId>,
    /// The task's group, or `None` if the task is preassigned.
    pub(crate) group: Option<GroupKey>,
    /// Recent failures of its spec, by node.
    pub(crate) failed: Option<&'a BTreeMap<NodeId, Tally>>,
    /// The tasks that this plan already preempts.
    pub(crate) leaving: &'a BTreeSet<TaskId>,
}

/// The number of victims, their highest priority, the sum of their priorities, and the age of the
/// oldest. Lower is better.
type Cost = (usize, u8, u32, Reverse<Timestamp>);

impl Preemption<'_> {
    /// Returns the cheapest nomination among nodes that pass the node filters.
    pub(crate) fn room(&self, places: &[Place]) -> Option<Promise> {
        // Prefer any node that needs no new victims.
        let coming = places.iter().filter(|place| self.is_enough(**place));
        let mut coming = coming.filter_map(|place| self.room_at(*place));
        if let Some((_, promise)) = coming.find(|(cost, _)| cost.0 == 0) {
            return Some(promise);
        }
        let mut best: Option<(Cost, Promise)> = None;
        let mut choices = 0;
        for place in places {
            let Some((cost, promise)) = self.room_at(*place) else {
                continue;
            };
            choices += 1;
            let done = cost.0 == 0 || choices == CHOICES_MAX;
            if best.as_ref().is_none_or(|(b, _)| cost < *b) {
                best = Some((cost, promise));
            }
            if done {
                break;
            }
        }
        best.map(|(_, promise)| promise)
    }

    /// Whether the tasks that are already stopping will free enough CPU and memory.
    fn is_enough(&self, place: Place) -> bool {
        let entry = self.index.entry(place);
        let leaving = entry.account.leaving();
        let node = entry.node.as_ref().filter(|_| leaving.tasks > 0);
        node.is_some_and(|node| self.suffices(node, &entry.account, leaving))
    }

    fn room_at(&self, place: Place) -> Option<(Cost, Promise)> {
        let entry = self.index.entry(place);
        let node = entry.node.as_ref()?;
        if !self.may_help(node, &entry.account) || !self.is_open(place, entry.id) {
            return None;
        }
        let mut account = entry.account.clone();
        let mut lower: Vec<&Arc<Task>> = Vec::new();
        let mut relied_on = Vec::new();
        for task in self.view.tasks().on_node(entry.id) {
            if occupied(task).is_none() {
                continue;
            }
            if task.desired_state > TaskState::Complete {
                account.remove(&Load::of(task));
            } else if self.leaving.contains(&task.id) {
                account.remove(&Load::of(task));
                relied_on.push(task.id);
            } else if self.may_displace(task) {
                lower.push(task);
            }
        }
        let priority = |t: &Task| priority(self.view, t);
        lower.sort_by_key(|t| (priority(t), Reverse(t.meta.created_at), Reverse(t.id)));
        let victims = self.victims(node, &mut account, &lower)?;
        debug_assert!(
            victims.iter().all(|t| priority(t) < Some(self.priority)),
            "only tasks of lower priority give way"
        );
        let promise = Promise {
            group: self.group,
            place,
            node: entry.id,
            load: promised_load(self.asked, &account, node),
            victims: victims.iter().map(|t| t.id).collect(),
            relied_on,
        };
        Some((cost(self.view, &victims), promise))
    }

    /// Whether preempting all eligible tasks would free enough CPU and memory.
    fn may_help(&self, node: &Node, account: &Account) -> bool {
        let below = account.below(self.priority);
        below.tasks > 0 && self.suffices(node, account, below)
    }

    /// Whether there is enough CPU and memory once a share of them is free.
    fn suffices(&self, node: &Node, account: &Account, freed: Share) -> bool {
        let Some(described) = &node.description else {
            return true;
        };
        let (asked, has) = (self.asked, &described.resources);
        let fits = |asked: i64, left: i64| asked <= 0 || asked <= left;
        fits(
            asked.nano_cpus,
            has.nano_cpus - account.nano_cpus + freed.nano_cpus,
        ) && fits(
            asked.memory_bytes,
            has.memory_bytes - account.memory_bytes + freed.memory_bytes,
        )
    }

    /// Checks the replica limit, the failure penalty and affinities, which preemption cannot fix.
    fn is_open(&self, place: Place, node: NodeId) -> bool {
        let most = self.asked.max_replicas;
        let here = u64::from(self.index.service_tasks(self.service, place));
        (most == 0 || here < most)
            && penalty(self.failed, node) == 0
            && self.affinities.hold(self.index, self.view, place)
    }

    fn may_displace(&self, task: &Task) -> bool {
        priority(self.view, task).is_some_and(|priority| priority < self.priority)
            && !self.affinities.need(task)
    }

    /// Selects a minimal set of victims and removes them from `usage`. Returns `None` if even all
    /// of `lower` are not enough.
    fn victims<'t>(
        &self,
        node: &Node,
        account: &mut Account,
        lower: &[&'t Arc<Task>],
    ) -> Option<Vec<&'t Arc<Task>>> {
        let fits = |account: &Account| filter::check_room(self.asked, node, account).is_none();
        if fits(account) {
            return Some(Vec::new());
        }
        for task in lower {
            let load = Load::of(task);
            account.remove(&load);
            if fits(account) {
                return Some(vec![task]);
            }
            account.add(&load);
        }
        let mut taken = Vec::new();
        for task in lower {
            account.remove(&Load::of(task));
            taken.push(*task);
            if fits(account) {
                break;
            }
        }
        if !fits(account) {
            return None;
        }
        // Spare the victims that turn out to be unnecessary, highest priority first.
        for at in (0..taken.len()).rev() {
            let load = Load::of(taken[at]);
            account.add(&load);
            if fits(account) {
                taken.remove(at);
            } else {
                account.remove(&load);
            }
        }
        debug_assert!(fits(account), "those that are spared were not needed");
        Some(taken)
    }
}

/// Returns the priority of a preemptible task: its own or its service's current one, whichever is
/// higher.
fn priority(view: &State, task: &Task) -> Option<u8> {
    let service = task.service_id.and_then(|id| view.services().get(id));
    let present = service.map_or(0, |s| s.spec.options.priority);
    displaceable(task).map(|own| own.max(present))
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

impl Promise {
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
    pub(crate) fn step(&self, view: &State, urgent: &Task, now: Timestamp) -> Option<Step> {
        let victims = self.victims.iter().filter_map(|id| view.tasks().get(*id));
        let mut step = Step::default();
        step.guards.push(Guard::task(urgent));
        let node = view.nodes().get(self.node).map(|n| Guard::node(n));
        // Stopping the victims is pointless if the node becomes unavailable first.
        step.guards.extend(node);
        for victim in victims {
            step.guards.push(Guard::task(victim));
            let service = victim.service_id.and_then(|id| view.services().get(id));
            // The victim's priority may be raised before the step is applied.
            let service = service.map(|s| Guard::service(s));
            let service = service.filter(|guard| !step.guards.contains(guard));
            step.guards.extend(service);
            let status = TaskStatus {
                timestamp: now,
                err: reason(view, victim, urgent).into(),
                ..victim.status.clone()
            };
            step.actions.push(Action::Report {
                task: victim.id,
                status: Box::new(status),
            });
            step.actions.push(Action::Evict {
                task: victim.id,
                cause: Eviction::PreemptedBy(urgent.id),
            });
            step.actions.push(Action::Desire {
                task: victim.id,
                state: TaskState::Shutdown,
            });
        }
        (!step.actions.is_empty()).then_some(step)
    }
}

/// Returns the pending task that is waiting for `victim` to end.
pub(crate) fn makes_room_for<'s>(view: &'s State, victim: &Task) -> Option<&'s Arc<Task>> {
    let Eviction::PreemptedBy(urgent) = view.eviction(victim)? else {
        return None;
    };
    let urgent = view.tasks().get(urgent)?;
    let there = urgent.node_id.is_none() || urgent.node_id == victim.node_id;
    let waits = urgent.status.state == TaskState::Pending && there;
    let ends = occupied(victim).is_some() && victim.desired_state > TaskState::Complete;
    (waits && ends).then_some(urgent)
}

/// Returns the load to reserve for a nominated task.
pub(crate) fn promised_load(asked: &Requirements, account: &Account, node: &Node) -> Load {
    Load {
        nano_cpus: asked.nano_cpus,
        memory_bytes: asked.memory_bytes,
        generic: account.claim(asked, node),
        ports: asked.ports.clone(),
        active: false,
        promised: true,
        displaceable: None,
    }
}

/// Formats the status message of a victim.
fn reason(view: &State, victim: &Task, urgent: &Task) -> String {
    let high = &urgent.service_spec;
    format!(
        "{DISPLACED}task {} of service {} (priority {} over {})",
        urgent.id,
        high.annotations.name,
        high.options.priority,
        priority(view, victim).unwrap_or_default()
    )
}
