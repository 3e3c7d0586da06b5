//! Turns the next version of a mirror into one step, together with its claims and tasks.

use std::collections::BTreeMap;

use cluster_state::{Action, Guard, State, Step};
use types::mirror::{MemberStage, Mirror, MirrorPhase};
use types::task::Eviction;
use types::{Claim, ClaimId, Entropy, NodeId, Task, TaskState, Timestamp};
use volume_claims::{Data, next_generation};

use crate::copies::all_reports;

const NANOS_PER_MILLI: u64 = 1_000_000;

/// The highest term that the leader takes over from a node, so that terms can always rise.
pub(crate) const REPORTED_TERM_MAX: u64 = 1 << 62;

/// Returns the term of a mirror's next spec. It uses the time, so that it also exceeds the terms
/// that a restored cluster state has forgotten.
pub(crate) fn next_term(mirror: &Mirror, now: Timestamp) -> u64 {
    (now.0 / NANOS_PER_MILLI).max(mirror.spec.term.saturating_add(1))
}

/// The active tasks on a node that use the single copy of a volume.
pub(crate) fn users<'a>(
    view: &'a State,
    node: NodeId,
    volume: &'a str,
) -> impl Iterator<Item = &'a Task> {
    let there = view.tasks().on_node(node).map(|task| &**task);
    there.filter(move |task| {
        let is_it =
            |one: &volume_claims::VolumeUse<'_>| one.volume == volume && one.slot == Some(1);
        task.is_active() && volume_claims::uses(view, task).iter().any(is_it)
    })
}

/// Gives the next version of a mirror its term and its times.
pub(crate) fn stamped(old: &Mirror, mut next: Mirror, now: Timestamp) -> Mirror {
    if next.spec != old.spec {
        next.spec.term = next_term(&next, now).max(next.spec.reset_term);
    }
    if next.spec.phase != old.spec.phase {
        next.since = now;
    }
    next.degraded_at = match next.spec.phase.is_degraded() {
        false => Timestamp::ZERO,
        true if next.degraded_at.is_set() => next.degraded_at,
        true => now,
    };
    next
}

/// Returns the step that stores `next`, moves the claims to its primary, and evicts the tasks that
/// must not run. It has no actions if all of that is already so.
pub(crate) fn step(
    view: &State,
    (old, next): (&Mirror, Mirror),
    now: Timestamp,
    entropy: &mut dyn Entropy,
) -> Step {
    let next = stamped(old, next, now);
    let mut step = Step::default();
    if next.spec.phase != MirrorPhase::Deleting {
        let volumes = next.spec.volumes.iter();
        let claims = volumes.filter_map(|(name, m)| claim(view, &next, (name, m.stage), entropy));
        step.actions.extend(claims);
        evict(view, &next, &mut step);
    }
    // Updating the mirror guards the step against an operator's change.
    if next != *old || !step.actions.is_empty() {
        step.actions.push(Action::Update(next.into()));
    }
    step
}

/// Returns the action that makes a volume's claim name the node that has its data.
fn claim(
    view: &State,
    mirror: &Mirror,
    (volume, stage): (&str, MemberStage),
    entropy: &mut dyn Entropy,
) -> Option<Action> {
    let node = mirror.spec.primary;
    let Some(known) = view.claim(volume, 1) else {
        // A new volume gets its claim late, so that a failed creation pins it to no node.
        let exists = view.inventories().get(node).is_some_and(|i| i.contains(volume));
        let created = stage.is_replicated() || exists;
        let is_due = stage == MemberStage::Importing || (created && stage != MemberStage::Removing);
        let new = || Claim {
            pinned: true,
            created,
            ..Claim::new(ClaimId::random(entropy), volume, 1, node)
        };
        return is_due.then(new).map(|claim| Action::Create(claim.into()));
    };
    let mut next = Claim { node, pinned: true, created: true, ..Claim::clone(known) };
    // The mirror has proved where the current copy is, so no other node needs to confirm that.
    if known.node != node || volume_claims::obstacle(view, known).is_some() {
        next.generation = next_generation(view, known, Data::Same);
    }
    (stage.is_replicated() && next != **known).then(|| Action::Update(next.into()))
}

/// Evicts the tasks on former primaries, and those whose volumes are about to be copied or moved.
fn evict(view: &State, mirror: &Mirror, step: &mut Step) {
    let (spec, mut evicted) = (&mirror.spec, BTreeMap::new());
    for (volume, member) in &spec.volumes {
        let must_stop = match member.stage {
            MemberStage::Joining => spec.phase == MirrorPhase::Paired,
            MemberStage::Active => spec.phase == MirrorPhase::Switching,
            MemberStage::Importing | MemberStage::Leaving | MemberStage::Exporting => true,
            MemberStage::Exported | MemberStage::Removing => false,
        };
        let claimed = view.claim(volume, 1).map(|claim| claim.node);
        let former = claimed.into_iter().chain(spec.standby);
        let former = former.filter(|node| *node != spec.primary && member.stage.is_replicated());
        for node in former.chain(must_stop.then_some(spec.primary)) {
            let running = users(view, node, volume).filter(|task| task.is_runnable());
            evicted.extend(running.map(|task| (task.id, task)));
        }
    }
    for (id, task) in evicted {
        // An eviction does not count against the restart policy.
        let (cause, state) = (Eviction::NodeUnfit, TaskState::Shutdown);
        step.guards.push(Guard::task(task));
        step.actions.push(Action::Evict { task: id, cause });
        step.actions.push(Action::Desire { task: id, state });
    }
}

/// Whether a mirror that is being deleted has no copy left that a node has reported.
pub(crate) fn is_unreported(view: &State, mirror: &Mirror) -> bool {
    all_reports(view, mirror).next().is_none()
}
