//! Turns the next version of a replication group into one step, together with its claims and tasks.
//!
//! The other modules only decide what the group becomes. [`update_step`] adds the consequences, so
//! that a failover changes the primary, moves the claims and evicts the old tasks in one commit.

use std::collections::BTreeMap;

use cluster_state::{Action, Guard, State, Step};
use types::replication::{GroupPhase, MemberStage, ReplicationGroup};
use types::task::Eviction;
use types::{Claim, ClaimId, Entropy, NodeId, Task, TaskState, Timestamp};
use volume_claims::{Data, FIRST_COPY, next_generation};

use crate::copies::all_reports;

const NANOS_PER_MILLI: u64 = 1_000_000;

/// The highest term that the leader takes over from a node, so that terms can always rise.
pub(crate) const REPORTED_TERM_MAX: u64 = 1 << 62;

/// Returns the term of a group's next spec. It uses the time, so that it also exceeds the terms
/// that a restored cluster state has forgotten.
pub(crate) fn next_term(group: &ReplicationGroup, now: Timestamp) -> u64 {
    (now.0 / NANOS_PER_MILLI).max(group.spec.term.saturating_add(1))
}

/// The active tasks on a node that use the single copy of a volume.
pub(crate) fn active_users<'a>(
    view: &'a State,
    node: NodeId,
    volume: &'a str,
) -> impl Iterator<Item = &'a Task> {
    let uses_volume = move |task: &Task| {
        volume_claims::uses(view, task)
            .iter()
            .any(|used| used.volume == volume && used.slot == Some(FIRST_COPY))
    };

    view.tasks()
        .on_node(node)
        .map(|task| &**task)
        .filter(move |task| task.is_active() && uses_volume(task))
}

/// Gives the next version of a group its term and its times.
pub(crate) fn with_term_and_times(
    old: &ReplicationGroup,
    mut next: ReplicationGroup,
    now: Timestamp,
) -> ReplicationGroup {
    if next.spec != old.spec {
        next.spec.term = next_term(&next, now).max(next.spec.reset_term);
    }
    if next.spec.phase != old.spec.phase {
        next.since = now;
    }

    if !next.spec.phase.is_degraded() {
        next.degraded_at = Timestamp::ZERO;
    } else if !next.degraded_at.is_set() {
        next.degraded_at = now;
    }

    next
}

/// Returns the step that stores `next`, moves the claims to its primary, and evicts the tasks that
/// must not run. It has no actions if all of that is already so.
pub(crate) fn update_step(
    view: &State,
    old: &ReplicationGroup,
    next: ReplicationGroup,
    now: Timestamp,
    entropy: &mut dyn Entropy,
) -> Step {
    let next = with_term_and_times(old, next, now);
    let mut step = Step::default();

    if next.spec.phase != GroupPhase::Deleting {
        for (volume, member) in &next.spec.volumes {
            step.actions.extend(pin_to_primary(view, &next, volume, member.stage, entropy));
        }
        add_evictions(view, &next, &mut step);
    }

    // Updating the group guards the step against an operator's change.
    if next != *old || !step.actions.is_empty() {
        step.actions.push(Action::Update(next.into()));
    }
    step
}

/// Returns the action that makes a volume's claim name the node that has its data.
fn pin_to_primary(
    view: &State,
    group: &ReplicationGroup,
    volume: &str,
    stage: MemberStage,
    entropy: &mut dyn Entropy,
) -> Option<Action> {
    let node = group.spec.primary;
    let Some(claim) = view.claim(volume, FIRST_COPY) else {
        return create_claim(view, node, volume, stage, entropy);
    };
    let mut next = Claim { node, pinned: true, created: true, ..Claim::clone(claim) };

    // The group has proved where the current copy is, so no other node needs to confirm that.
    if claim.node != node || volume_claims::obstacle(view, claim).is_some() {
        next.generation = next_generation(view, claim, Data::Same);
    }

    (stage.is_replicated() && next != **claim).then(|| Action::Update(next.into()))
}

/// Claims a new volume. That happens late, so that a failed creation pins it to no node.
fn create_claim(
    view: &State,
    node: NodeId,
    volume: &str,
    stage: MemberStage,
    entropy: &mut dyn Entropy,
) -> Option<Action> {
    let is_on_node =
        view.inventories().get(node).is_some_and(|inventory| inventory.contains(volume));
    let created = stage.is_replicated() || is_on_node;
    let is_due = stage == MemberStage::Importing || (created && stage != MemberStage::Removing);
    if !is_due {
        return None;
    }

    let id = ClaimId::random(entropy);
    let claim = Claim { pinned: true, created, ..Claim::new(id, volume, FIRST_COPY, node) };
    Some(Action::Create(claim.into()))
}

/// Evicts the tasks on former primaries, and those whose volumes are about to be copied, moved or
/// checked.
fn add_evictions(view: &State, group: &ReplicationGroup, step: &mut Step) {
    let spec = &group.spec;
    let is_damaged =
        view.replicated_copy(group.id, spec.primary).is_some_and(|copy| copy.is_damaged);

    // A task may use several of the volumes, but is evicted once.
    let mut evicted = BTreeMap::new();
    for (volume, member) in &spec.volumes {
        let must_stop_on_primary = match member.stage {
            MemberStage::Joining => spec.phase == GroupPhase::Paired,
            MemberStage::Active => spec.phase == GroupPhase::Switching || is_damaged,
            MemberStage::Importing | MemberStage::Leaving | MemberStage::Exporting => true,
            MemberStage::Precopying | MemberStage::Exported | MemberStage::Removing => false,
        };

        let mut nodes = Vec::new();
        if member.stage.is_replicated() {
            let claimed_node = view.claim(volume, FIRST_COPY).map(|claim| claim.node);
            nodes.extend(
                claimed_node.into_iter().chain(spec.standby).filter(|node| *node != spec.primary),
            );
        }
        if must_stop_on_primary {
            nodes.push(spec.primary);
        }

        for node in nodes {
            let running = active_users(view, node, volume).filter(|task| task.is_runnable());
            evicted.extend(running.map(|task| (task.id, task)));
        }
    }

    for (id, task) in evicted {
        // An eviction does not count against the restart policy.
        step.guards.push(Guard::task(task));
        step.actions.push(Action::Evict { task: id, cause: Eviction::NodeUnfit });
        step.actions.push(Action::Desire { task: id, state: TaskState::Shutdown });
    }
}

/// Whether a group that is being deleted has no copy left that a node has reported.
pub(crate) fn is_unreported(view: &State, group: &ReplicationGroup) -> bool {
    all_reports(view, group).next().is_none()
}
