//! The stage that compares claims with the records of the nodes.
//!
//! It gives a new claim its first generation. After a recovery, it moves a claim to the newer copy
//! that a node has reported, or confirms the claim once no such copy can exist.

use std::collections::BTreeSet;

use cluster_state::{Action, Change, Guard, Plan, State, Step};
use types::generation::Generation;
use types::level::COPY_GENERATIONS;
use types::task::Eviction;
use types::{Claim, ClaimId, Task, TaskState, Timestamp};

use super::{
    Data, NewerCopy, awaited_node, is_protected, is_stale, is_superseded_by, newer_copy,
    next_generation, record_on,
};
use crate::assignment::mounts;

/// Maximum number of claims that one plan looks at.
const CLAIMS_PER_PLAN_MAX: usize = 5_000;

/// Keeps claims on the current copies of their volumes.
#[derive(Debug, Default)]
pub struct GenerationKeeper {
    claims: BTreeSet<ClaimId>,
    /// Volume names and slots whose records have changed.
    copies: BTreeSet<(String, u64)>,
    /// Claims whose decision was to wait.
    waiting: BTreeSet<ClaimId>,
    is_waiting_stale: bool,
    is_all_stale: bool,
}

/// What a claim needs.
enum Decision {
    Settled,
    /// It waits for a node or for an operator.
    Wait,
    Update(Claim),
}

impl GenerationKeeper {
    /// Creates the stage with all claims marked for reconciliation.
    pub fn new(_view: &State, _now: Timestamp) -> Self {
        Self { is_all_stale: true, ..Self::default() }
    }

    /// Marks the claims that a change affects.
    pub fn observe(&mut self, change: &Change) {
        match change {
            Change::Claim(diff) => _ = self.claims.insert(diff.latest().id),
            Change::Inventory(diff) => {
                let old = diff.old.as_ref().map(|old| &old.generations.records);
                let new = diff.new.iter().flat_map(|new| &new.generations.records);
                let changed = new.filter(|(key, new)| old.and_then(|o| o.get(*key)) != Some(*new));
                self.copies.extend(changed.map(|(key, _)| key.clone()));
                self.is_waiting_stale = true;
            }
            Change::Cluster(diff) => {
                let facts = |c: &types::Cluster| (c.feature_level, c.recoveries, c.volume_policy);
                self.is_all_stale |= diff.old.as_deref().map(facts) != Some(facts(diff.latest()));
            }
            Change::Node(_) => self.is_waiting_stale = true,
            _ => {}
        }
    }

    /// Plans the changes of the marked claims.
    pub fn plan(&mut self, view: &State, now: Timestamp) -> Plan {
        self.expand(view);
        let mut plan = Plan::default();
        if view.feature_level() < COPY_GENERATIONS {
            self.claims.clear();
        }
        // A step may be dropped, so a claim stays marked until it needs no step.
        let mut unsettled = Vec::new();
        let due = std::iter::from_fn(|| self.claims.pop_first()).take(CLAIMS_PER_PLAN_MAX);
        for claim in due.filter_map(|id| view.claims().get(id)) {
            match decide(view, claim) {
                Decision::Settled => {}
                Decision::Wait => _ = self.waiting.insert(claim.id),
                Decision::Update(next) => {
                    unsettled.push(claim.id);
                    plan.push(step(view, claim, next));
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
    fn expand(&mut self, view: &State) {
        if std::mem::take(&mut self.is_waiting_stale) {
            self.claims.append(&mut self.waiting);
        }
        if std::mem::take(&mut self.is_all_stale) {
            self.claims.extend(view.claims().iter().map(|c| c.id));
        }
        for (volume, slot) in std::mem::take(&mut self.copies) {
            self.claims.extend(view.claim(&volume, slot).map(|c| c.id));
        }
    }
}

fn decide(view: &State, claim: &Claim) -> Decision {
    let with = |generation| Decision::Update(Claim { generation, ..claim.clone() });
    match newer_copy(view, claim) {
        Some(newer) if may_follow(view, claim, newer) => Decision::Update(follow(claim, newer)),
        Some(_) if is_protected(view, claim) => Decision::Wait,
        // Its tasks may start on any copy, so this is a failover.
        Some(_) => with(next_generation(view, claim, Data::Other)),
        None if claim.generation.epoch == view.epoch() => Decision::Settled,
        None if awaited_node(view, claim).is_some() => Decision::Wait,
        None if claim.generation.number == 0 => with(next_generation(view, claim, Data::Same)),
        None => with(Generation { epoch: view.epoch(), ..claim.generation.clone() }),
    }
}

/// Whether a claim can go to a newer copy without an operator.
fn may_follow(view: &State, claim: &Claim, newer: NewerCopy<'_>) -> bool {
    if newer.node == claim.node {
        return true;
    }
    // Tasks may have written to a confirmed copy, and then each copy has data that the other lacks.
    let own = record_on(view, claim, claim.node);
    let was_held_back = claim.generation.epoch != view.epoch()
        || own.is_some_and(|record| is_superseded_by(claim, record));
    let is_gone = view.inventories().get(newer.node).is_some_and(|inventory| {
        !is_stale(view, inventory)
            && !inventory.contains(&claim.volume)
            && record_on(view, claim, newer.node).is_none()
    });
    was_held_back && view.nodes().contains(newer.node) && !is_gone
}

/// Returns the claim that the cluster state has lost. It keeps its epoch, because another node may
/// report a generation that is newer still.
fn follow(claim: &Claim, NewerCopy { node, record }: NewerCopy<'_>) -> Claim {
    let mut next = claim.clone();
    next.created |= node != claim.node;
    next.node = node;
    next.left_on.retain(|earlier| *earlier != node);
    next.generation.number = record.generation;
    next.generation.origin.clone_from(&record.origin);
    next
}

/// The tasks that use the claimed copy, or are about to.
fn users<'a>(view: &'a State, claim: &'a Claim) -> impl Iterator<Item = &'a Task> {
    let there = view.tasks().on_node(claim.node).map(|task| &**task);
    there.filter(|task| task.is_active() && task.is_runnable() && mounts(view, task, claim))
}

/// Updates a claim, and evicts the tasks on the copy that it leaves.
fn step(view: &State, claim: &Claim, next: Claim) -> Step {
    let evicted = (next.node != claim.node).then(|| users(view, claim));
    let mut step = Step::unguarded(Action::Update(next.into()));
    for task in evicted.into_iter().flatten() {
        // An eviction does not count against the restart policy.
        let (id, cause, state) = (task.id, Eviction::NodeUnfit, TaskState::Shutdown);
        step.guards.push(Guard::task(task));
        step.actions.push(Action::Evict { task: id, cause });
        step.actions.push(Action::Desire { task: id, state });
    }
    step
}
