//! The stage that updates claims from what nodes report about their tasks.
//!
//! It gives a task that already has a node its first claim, which is how an upgraded cluster gets
//! its claims. It records that a volume was created. It releases a claim whose task ended before it
//! had a container, and the claims of further replicas once a volume has become one copy. It runs
//! before the stages that replace tasks and delete their records.

use std::collections::BTreeSet;
use std::sync::Arc;

use cluster_state::{Action, Change, Guard, Key, Plan, State, Step};
use types::{Claim, ClaimId, Entropy, NodeId, ServiceId, Task, TaskId, TaskState, Timestamp};

use crate::assignment::mounts;
use crate::copies::surplus_claims;
use crate::image::{self, may_have_claims};
use crate::mounts::{VolumeUse, has_claims, uses};

/// Maximum number of tasks that one plan looks at.
const TASKS_PER_PLAN_MAX: usize = 5_000;

/// Updates claims from what nodes report about their tasks.
#[derive(Debug, Default)]
pub struct ClaimKeeper {
    tasks: BTreeSet<TaskId>,
    /// Services whose number of replicas, and with it the claims of their tasks, may have changed.
    services: BTreeSet<ServiceId>,
    /// Nodes that may have been removed, in which case their volume inventory must be deleted.
    nodes: BTreeSet<NodeId>,
    /// Nodes whose inventories have changed, and may list new image volumes.
    reporters: BTreeSet<NodeId>,
    /// Whether all services need reconciliation.
    is_all_stale: bool,
}

impl ClaimKeeper {
    /// Creates the stage with all objects marked for reconciliation.
    pub fn new(view: &State, _now: Timestamp) -> Self {
        Self {
            nodes: view.inventories().iter().map(|i| i.id).collect(),
            is_all_stale: true,
            ..Self::default()
        }
    }

    /// Marks the objects that a change affects.
    pub fn observe(&mut self, change: &Change) {
        match change {
            Change::Task(diff) => {
                let placed = diff.new.iter().filter(|task| is_of_interest(task));
                self.tasks.extend(placed.map(|task| task.id));
            }
            Change::Service(diff) => {
                let stateful = diff.new.iter().filter(|s| has_claims(&s.spec));
                self.services.extend(stateful.map(|service| service.id));
            }
            Change::Cluster(diff) => {
                let level = diff.old.as_ref().map(|old| old.feature_level);
                self.is_all_stale |= level != Some(diff.latest().feature_level);
            }
            Change::Inventory(diff) => _ = self.reporters.insert(diff.latest().id),
            Change::Node(diff) if diff.new.is_none() => _ = self.nodes.insert(diff.latest().id),
            _ => {}
        }
    }

    /// Plans the claim changes for the marked objects.
    pub fn plan(&mut self, view: &State, now: Timestamp, entropy: &mut dyn Entropy) -> Plan {
        self.expand(view);
        let mut plan = Plan::default();
        for node in std::mem::take(&mut self.nodes) {
            if view.inventories().contains(node) && !view.nodes().contains(node) {
                plan.push(Step::unguarded(Action::Remove(Key::Inventory(node))));
            }
        }
        let mut changed = BTreeSet::new();
        // A step may be dropped, so a task stays marked until it needs no step.
        let mut unsettled = Vec::new();
        let due = std::iter::from_fn(|| self.tasks.pop_first()).take(TASKS_PER_PLAN_MAX);
        for task in due.filter_map(|id| view.tasks().get(id)) {
            for one in uses(view, task) {
                for claim in surplus_claims(view, task, &one.volume) {
                    unsettled.push(task.id);
                    if changed.insert((claim.volume.clone(), Some(claim.slot))) {
                        let release = Action::Remove(Key::Claim(claim.id));
                        plan.push(Step::guarded(Guard::claim(claim), release));
                    }
                }
                let Some(step) = step_for(view, task, &one, entropy) else {
                    continue;
                };
                unsettled.push(task.id);
                if changed.insert((one.volume, one.slot)) {
                    plan.push(step);
                }
            }
            for (volume, step) in image::first_claims(view, task, entropy) {
                unsettled.push(task.id);
                if changed.insert((volume, Some(1))) {
                    plan.push(step);
                }
            }
        }
        if !self.tasks.is_empty() {
            plan.wake(now);
        }
        self.tasks.extend(unsettled);
        plan
    }

    /// Marks the tasks of the marked services.
    fn expand(&mut self, view: &State) {
        let services = std::mem::take(&mut self.services);
        let tasks: Box<dyn Iterator<Item = &Arc<Task>>> = if std::mem::take(&mut self.is_all_stale)
        {
            Box::new(view.tasks().iter())
        } else {
            Box::new(services.iter().flat_map(|id| view.tasks().of_service(*id)))
        };
        let tasks = tasks.filter(|task| is_of_interest(task));
        self.tasks.extend(tasks.map(|task| task.id));
        for node in std::mem::take(&mut self.reporters) {
            let there = view.tasks().on_node(node);
            let keepers = there.filter(|task| types::image_volume::are_kept(&task.service_spec));
            self.tasks.extend(keepers.map(|task| task.id));
        }
    }
}

fn is_of_interest(task: &Task) -> bool {
    may_have_claims(&task.service_spec) && task.node_id.is_some()
}

/// Returns the step that reconciles a claim with a task's status, if one is needed.
fn step_for(
    view: &State,
    task: &Task,
    one: &VolumeUse<'_>,
    entropy: &mut dyn Entropy,
) -> Option<Step> {
    let (slot, node) = (one.slot?, task.node_id?);
    let is_in_use = task.is_active() && task.is_runnable();
    let Some(claim) = one.claim(view) else {
        return is_in_use.then(|| {
            let claim = Claim {
                pinned: one.waits,
                created: had_container(task),
                ..Claim::new(ClaimId::random(entropy), &one.volume, slot, node)
            };
            Step::guarded(Guard::task(task), Action::Create(claim.into()))
        });
    };
    // Ignore a task that ended before the claim last changed. The claim may have been pinned or
    // moved since then.
    let is_current = task.is_active() || task.meta.version > claim.meta.version;
    if claim.node != node || !is_current {
        return None;
    }
    if is_abandoned(view, task, claim) {
        let release = Action::Remove(Key::Claim(claim.id));
        return Some(Step::guarded(Guard::claim(claim), release));
    }
    let next = Claim {
        pinned: claim.pinned || (one.waits && is_in_use),
        created: claim.created || had_container(task),
        ..Claim::clone(claim)
    };
    (next != **claim).then(|| Step::unguarded(Action::Update(next.into())))
}

/// Whether the engine has created the task's container, and with it the volumes.
pub(crate) fn had_container(task: &Task) -> bool {
    let container = task.status.container.as_ref();
    (TaskState::Ready..=TaskState::Complete).contains(&task.status.state)
        || container.is_some_and(|container| !container.container_id.is_empty())
}

/// Whether the node has reported that the only user of a new claim ended without a container. A
/// node that is silent may have written data, so its claims stay.
fn is_abandoned(view: &State, task: &Task, claim: &Claim) -> bool {
    let never_ran = matches!(task.status.state, TaskState::Rejected | TaskState::Shutdown);
    let mut there = view.tasks().on_node(claim.node);
    never_ran
        && !had_container(task)
        && !claim.created
        && claim.left_on.is_empty()
        && !there.any(|other| {
            let may_have_written = other.is_active()
                || (other.meta.version > claim.meta.version && had_container(other));
            may_have_written && mounts(view, other, claim)
        })
}
