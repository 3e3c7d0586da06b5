//! The stage that updates claims from what nodes report about their tasks.
//!
//! It gives a task that already has a node its first claim, which is how an upgraded cluster gets
//! its claims. It records that a volume was created. It releases a claim whose task ended before it
//! had a container, and the claims of further replicas once a volume has become one copy. It
//! records the images that start on the data. It runs before the stages that replace tasks and
//! delete their records.

use std::collections::BTreeSet;
use std::sync::Arc;

use cluster_state::{Action, Change, Guard, Key, Plan, State, Step};
use types::operation::Phase;
use types::{Claim, ClaimId, Entropy, NodeId, ServiceId, Task, TaskId, TaskState, Timestamp};

use crate::assignment::mounts;
use crate::copies::{FIRST_COPY, surplus_claims};
use crate::image::{self, may_have_claims};
use crate::mounts::{VolumeUse, has_claims, uses};
use crate::writers::recording;

/// Maximum number of tasks that one plan looks at.
const TASKS_PER_PLAN_MAX: usize = 5_000;

/// Updates claims from what nodes report about their tasks.
#[derive(Debug, Default)]
pub struct ClaimKeeper {
    /// The tasks that the next plan looks at.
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
            nodes: view.inventories().iter().map(|inventory| inventory.id).collect(),
            is_all_stale: true,
            ..Self::default()
        }
    }

    /// Marks the objects that a change affects.
    pub fn observe(&mut self, change: &Change) {
        match change {
            Change::Task(diff) => {
                let placed = diff.new.iter().filter(|task| may_hold_claims(task));
                self.tasks.extend(placed.map(|task| task.id));
            }
            Change::Service(diff) => {
                let stateful = diff.new.iter().filter(|service| {
                    has_claims(&service.spec) || recording::may_write_remotely(&service.spec)
                });
                self.services.extend(stateful.map(|service| service.id));
            }
            Change::Inventory(diff) => {
                self.reporters.insert(diff.latest().id);
            }
            // A snapshot may have held back the record of a task, and a restore replaces records.
            Change::Operation(diff) => {
                let operation = diff.latest();
                self.is_all_stale |= operation.phase >= Phase::Swapping
                    && (operation.as_snapshot().is_some() || operation.work.replaces_data());
            }
            Change::Node(diff) if diff.new.is_none() => {
                self.nodes.insert(diff.latest().id);
            }
            _ => {}
        }
    }

    /// Plans the claim changes for the marked objects.
    pub fn plan(&mut self, view: &State, now: Timestamp, entropy: &mut dyn Entropy) -> Plan {
        self.mark_affected_tasks(view);

        let mut plan = Plan::default();
        for node in std::mem::take(&mut self.nodes) {
            if view.inventories().contains(node) && !view.nodes().contains(node) {
                plan.push(Step::unguarded(Action::Remove(Key::Inventory(node))));
            }
        }

        let mut changed_claims = BTreeSet::new();
        // A step may be dropped, so a task stays marked until it needs no step.
        let mut unsettled = Vec::new();
        let due = std::iter::from_fn(|| self.tasks.pop_first()).take(TASKS_PER_PLAN_MAX);
        for task in due.filter_map(|id| view.tasks().get(id)) {
            for ClaimStep { volume, slot, step } in steps_for_task(view, task, entropy) {
                unsettled.push(task.id);

                // Several tasks may use a claim, but a plan changes it only once.
                if changed_claims.insert((volume, slot)) {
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

    /// Marks the tasks of the marked services and nodes.
    fn mark_affected_tasks(&mut self, view: &State) {
        let services = std::mem::take(&mut self.services);
        if std::mem::take(&mut self.is_all_stale) {
            self.mark_tasks(view.tasks().iter());
        } else {
            self.mark_tasks(services.iter().flat_map(|id| view.tasks().of_service(*id)));
        }

        for node in std::mem::take(&mut self.reporters) {
            let with_image_volumes = view
                .tasks()
                .on_node(node)
                .filter(|task| types::image_volume::are_kept(&task.service_spec));
            self.tasks.extend(with_image_volumes.map(|task| task.id));
        }
    }

    fn mark_tasks<'a>(&mut self, tasks: impl Iterator<Item = &'a Arc<Task>>) {
        self.tasks.extend(tasks.filter(|task| may_hold_claims(task)).map(|task| task.id));
    }
}

fn may_hold_claims(task: &Task) -> bool {
    let spec = &task.service_spec;
    (may_have_claims(spec) || recording::may_write_remotely(spec)) && task.node_id.is_some()
}

/// A step, and the claim that it creates, changes or releases.
struct ClaimStep {
    volume: String,
    slot: u64,
    step: Step,
}

fn steps_for_task(view: &State, task: &Task, entropy: &mut dyn Entropy) -> Vec<ClaimStep> {
    let mut steps = Vec::new();
    for used in uses(view, task) {
        for claim in surplus_claims(view, task, &used.volume) {
            let volume = claim.volume.clone();
            steps.push(ClaimStep { volume, slot: claim.slot, step: release_step(claim) });
        }

        if let Some(slot) = used.slot
            && let Some(step) = reconcile_claim(view, task, &used, slot, entropy)
        {
            steps.push(ClaimStep { volume: used.volume, slot, step });
        }
    }

    for (volume, step) in image::first_claims(view, task, entropy) {
        steps.push(ClaimStep { volume, slot: FIRST_COPY, step });
    }

    for claim in recording::changed_claims(view, task) {
        steps.push(ClaimStep {
            volume: claim.volume.clone(),
            slot: claim.slot,
            step: Step::unguarded(Action::Update(claim.into())),
        });
    }
    steps
}

fn release_step(claim: &Claim) -> Step {
    Step::guarded(Guard::claim(claim), Action::Remove(Key::Claim(claim.id)))
}

/// Returns the step that reconciles a claim with a task's status, if one is needed.
fn reconcile_claim(
    view: &State,
    task: &Task,
    used: &VolumeUse<'_>,
    slot: u64,
    entropy: &mut dyn Entropy,
) -> Option<Step> {
    let node = task.node_id?;
    let is_in_use = task.is_active() && task.is_runnable();
    let Some(claim) = used.claim(view) else {
        return is_in_use.then(|| {
            let claim = Claim {
                pinned: used.waits,
                created: had_container(task),
                ..Claim::new(ClaimId::random(entropy), &used.volume, slot, node)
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
        return Some(release_step(claim));
    }

    // The claim of an image volume follows a task whose image may no longer declare that volume.
    let is_absent = used.is_image() && image::is_unreported(view, claim);
    let next = Claim {
        pinned: claim.pinned || (used.waits && is_in_use),
        created: claim.created || (had_container(task) && !is_absent),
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
    if !never_ran || had_container(task) || claim.created || !claim.left_on.is_empty() {
        return false;
    }

    !view.tasks().on_node(claim.node).any(|other| {
        let may_have_written =
            other.is_active() || (other.meta.version > claim.meta.version && had_container(other));
        may_have_written && mounts(view, other, claim)
    })
}
