//! The stage that compares claims with the records of the nodes.
//!
//! It gives a new claim its first generation. After a recovery, it moves a claim to the newer copy
//! that a node has reported, or confirms the claim once no such copy can exist.

use std::collections::BTreeSet;

use cluster_state::{Action, Change, Guard, Plan, State, Step};
use types::data_history::DataHistory;
use types::generation::Generation;
use types::task::Eviction;
use types::{Claim, ClaimId, Task, TaskState, Timestamp};

use super::{
    Data, NewerCopy, awaited_node, is_stale, is_superseded_by, newer_copy, next_generation,
    record_on, resumed,
};
use crate::assignment::mounts;

/// Maximum number of claims that one plan looks at.
const CLAIMS_PER_PLAN_MAX: usize = 5_000;

/// Keeps claims on the current copies of their volumes.
#[derive(Debug, Default)]
pub struct GenerationKeeper {
    /// The claims that the next plan looks at.
    claims: BTreeSet<ClaimId>,
    /// Volume names and slots whose records have changed.
    copies: BTreeSet<(String, u64)>,
    /// Claims whose decision was to wait.
    waiting: BTreeSet<ClaimId>,
    /// Whether something has changed that the waiting claims may be waiting for.
    is_waiting_stale: bool,
    /// Whether every claim must be looked at.
    is_all_stale: bool,
}

/// What a claim needs.
enum Decision {
    Settled,
    /// It waits for a node or for an operator.
    Wait,
    Update(Box<Claim>),
}

impl GenerationKeeper {
    /// Creates the stage with all claims marked for reconciliation.
    pub fn new(_view: &State, _now: Timestamp) -> Self {
        Self { is_all_stale: true, ..Self::default() }
    }

    /// Marks the claims that a change affects.
    pub fn observe(&mut self, change: &Change) {
        match change {
            Change::Claim(diff) => {
                self.claims.insert(diff.latest().id);
            }
            Change::Inventory(diff) => {
                let old_records = diff.old.as_ref().map(|old| &old.generations.records);
                for (key, record) in diff.new.iter().flat_map(|new| &new.generations.records) {
                    if old_records.and_then(|records| records.get(key)) != Some(record) {
                        self.copies.insert(key.clone());
                    }
                }
                self.is_waiting_stale = true;
            }
            Change::Cluster(diff) => {
                let new = diff.latest();
                self.is_all_stale |=
                    diff.old.as_ref().is_none_or(|old| old.recoveries != new.recoveries);
            }
            Change::Node(_) => self.is_waiting_stale = true,
            _ => {}
        }
    }

    /// Plans the changes of the marked claims.
    pub fn plan(&mut self, view: &State, now: Timestamp) -> Plan {
        self.mark_affected_claims(view);
        let mut plan = Plan::default();

        // A step may be dropped, so a claim stays marked until it needs no step.
        let mut unsettled = Vec::new();
        let due = std::iter::from_fn(|| self.claims.pop_first()).take(CLAIMS_PER_PLAN_MAX);
        for claim in due.filter_map(|id| view.claims().get(id)) {
            match decide(view, claim) {
                Decision::Settled => {}
                Decision::Wait => {
                    self.waiting.insert(claim.id);
                }
                Decision::Update(next) => {
                    unsettled.push(claim.id);
                    plan.push(update_step(view, claim, *next));
                }
            }
        }

        if !self.claims.is_empty() {
            plan.wake(now);
        }
        self.claims.extend(unsettled);
        plan
    }

    /// Turns all other marks into marks of claims.
    fn mark_affected_claims(&mut self, view: &State) {
        if std::mem::take(&mut self.is_waiting_stale) {
            self.claims.append(&mut self.waiting);
        }
        if std::mem::take(&mut self.is_all_stale) {
            self.claims.extend(view.claims().iter().map(|claim| claim.id));
        }
        for (volume, slot) in std::mem::take(&mut self.copies) {
            self.claims.extend(view.claim(&volume, slot).map(|claim| claim.id));
        }
    }
}

fn decide(view: &State, claim: &Claim) -> Decision {
    if let Some(newer) = newer_copy(view, claim) {
        if may_follow(view, claim, newer) {
            return Decision::Update(Box::new(moved_to_newer_copy(claim, newer)));
        }
        if claim.pinned {
            return Decision::Wait;
        }

        // Its tasks may start on any copy, so this is a failover.
        let generation = next_generation(view, claim, Data::Other);
        return Decision::Update(Box::new(Claim { generation, ..claim.clone() }));
    }

    if claim.generation.epoch == view.epoch() {
        return Decision::Settled;
    }
    let is_contested = resumed::rival_of(view, claim, claim.node).is_some();
    if is_contested || awaited_node(view, claim).is_some() {
        return Decision::Wait;
    }

    // No newer copy can exist, so the claim gets its first generation, or is confirmed.
    let generation = if claim.generation.number == 0 {
        next_generation(view, claim, Data::Same)
    } else {
        Generation { epoch: view.epoch(), ..claim.generation.clone() }
    };
    Decision::Update(Box::new(Claim { generation, ..claim.clone() }))
}

/// Whether a claim can go to a newer copy without an operator.
fn may_follow(view: &State, claim: &Claim, newer: NewerCopy<'_>) -> bool {
    if newer.node == claim.node {
        return true;
    }
    if resumed::is_claimed_copy_contested(view, claim, newer)
        || resumed::rival_of(view, claim, newer.node).is_some()
    {
        return false;
    }

    // Tasks may have written to a confirmed copy, and then each copy has data that the other lacks.
    let claimed_record = record_on(view, claim, claim.node);
    let was_held_back = claim.generation.epoch != view.epoch()
        || claimed_record.is_some_and(|record| is_superseded_by(claim, record));

    let is_newer_copy_gone = view.inventories().get(newer.node).is_some_and(|inventory| {
        !is_stale(view, inventory)
            && !inventory.contains(&claim.volume)
            && record_on(view, claim, newer.node).is_none()
    });

    was_held_back && view.nodes().contains(newer.node) && !is_newer_copy_gone
}

/// Returns the claim that the cluster state has lost. It keeps its epoch, because another node may
/// report a generation that is newer still.
fn moved_to_newer_copy(claim: &Claim, NewerCopy { node, record }: NewerCopy<'_>) -> Claim {
    let mut next = claim.clone();
    next.created |= node != claim.node;
    next.node = node;
    next.left_on.retain(|earlier| *earlier != node);
    next.generation.number = record.generation;
    next.generation.origin.clone_from(&record.origin);
    // The change that the state has lost may have been a restore, or the end of a setback.
    next.history = DataHistory::default();
    next
}

/// The tasks that use the claimed copy, or are about to.
fn active_users<'a>(view: &'a State, claim: &'a Claim) -> impl Iterator<Item = &'a Task> {
    view.tasks()
        .on_node(claim.node)
        .map(|task| &**task)
        .filter(|task| task.is_active() && task.is_runnable() && mounts(view, task, claim))
}

/// Updates a claim, and evicts the tasks on the copy that it leaves.
fn update_step(view: &State, claim: &Claim, next: Claim) -> Step {
    let changes_node = next.node != claim.node;
    let mut step = Step::unguarded(Action::Update(next.into()));

    if changes_node {
        for task in active_users(view, claim) {
            // An eviction does not count against the restart policy.
            step.guards.push(Guard::task(task));
            step.actions.push(Action::Evict { task: task.id, cause: Eviction::NodeUnfit });
            step.actions.push(Action::Desire { task: task.id, state: TaskState::Shutdown });
        }
    }
    step
}
