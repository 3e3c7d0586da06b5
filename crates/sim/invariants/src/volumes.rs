//! Invariants of volumes. A claim records which node has a volume's data. A task with a pinned
//! volume is assigned only to that node (V1), and does not start while an earlier task of its slot
//! may still write to the volume (V2). The claim of a replicated volume follows the primary of its
//! replication group, which fences the earlier task.
//!
//! The checks support only the volume names that the simulator uses: literal names, and templates
//! with `{{.Task.Slot}}`.

use cluster_state::{Diff, State};
use types::claim::Copies;
use types::container::{Mount, MountKind};
use types::operation::Phase;
use types::replication::{GroupPhase, MemberStage};
use types::{Claim, Node, NodeId, ServiceMode, Task, TaskState};

use crate::convergence::constraints;
use crate::{Verdict, must};

const SLOT: &str = "{{.Task.Slot}}";

/// The claim that a mount needs.
struct RequiredClaim {
    volume: String,
    slot: u64,
    /// Whether the task must run on the claim's node.
    is_pinned: bool,
}

fn required_claims(state: &State, task: &Task) -> Vec<RequiredClaim> {
    let service = task.service_id.and_then(|id| state.services().get(id));
    let mode = service.map_or(task.service_spec.mode, |service| service.spec.mode);
    let is_member = types::members::is_member(&task.service_spec);
    let is_single = !is_member && !matches!(mode, ServiceMode::Replicated { replicas: 2.. });
    let claim = |mount: &Mount| {
        let source = &mount.source;
        let is_shared = mount.copies() == Some(Copies::One) && !is_member;
        let is_default = state.feature_level() >= types::level::WAITING_TASKS
            && !is_member
            && !mount.has_chosen_placement();
        let is_sole = is_single
            || source.contains(SLOT)
            || is_shared
            || (is_default && !has_own_copy(state, task, source));
        RequiredClaim {
            volume: source.replace(SLOT, &task.slot.to_string()),
            slot: if is_sole { 1 } else { task.slot },
            is_pinned: is_sole || is_member || is_default,
        }
    };
    mounts(task).map(claim).collect()
}

/// Whether a replica cannot share the first copy of a volume, or has another one already.
fn has_own_copy(state: &State, task: &Task, volume: &str) -> bool {
    let spec = &task.service_spec;
    let mut ports = spec.endpoint.iter().flat_map(|endpoint| &endpoint.ports);
    let is_alone = spec.task.placement.iter().any(|placement| placement.max_replicas == 1)
        || ports.any(|port| {
            port.publish_mode == types::service::PublishMode::Host && port.published_port != 0
        });

    let first = state.claim(volume, 1).map(|claim| claim.node);
    let has_used = |node: NodeId| {
        let service = task.service_id.into_iter();
        let mut tasks = service.flat_map(|id| state.tasks().of_slot(id, task.slot));
        tasks.any(|task| task.node_id == Some(node))
    };
    let own = state.claim(volume, task.slot);
    is_alone || own.is_some_and(|own| Some(own.node) != first && (own.pinned || has_used(own.node)))
}

/// The named volumes of a task that may have claims.
pub(crate) fn sources(task: &Task) -> impl Iterator<Item = &str> {
    mounts(task).map(|mount| mount.source.as_str())
}

fn mounts(task: &Task) -> impl Iterator<Item = &Mount> {
    let container = task.spec().container();
    let container = container.filter(|_| !task.service_spec.mode.is_global());
    let mounts = container.into_iter().flat_map(|c| &c.mounts);
    mounts.filter(|mount| mount.kind == MountKind::Volume)
}

fn claim_node(state: &State, needed: &RequiredClaim) -> Option<NodeId> {
    state.claim(&needed.volume, needed.slot).map(|c| c.node)
}

/// Whether the task has a pinned volume that is claimed on the task's current node.
pub(crate) fn is_pinned_to_its_node(state: &State, task: &Task) -> bool {
    let mut all = required_claims(state, task).into_iter();
    task.node_id.is_some()
        && all.any(|one| one.is_pinned && claim_node(state, &one) == task.node_id)
}

/// Whether a volume of the task is not claimed on its node, so that its copy may be outdated.
pub(crate) fn lacks_claim_here(state: &State, task: &Task) -> bool {
    required_claims(state, task).iter().any(|one| claim_node(state, one) != task.node_id)
}

/// Whether two tasks wait for a volume of the same name.
pub(crate) fn have_common_volume(state: &State, task: &Task, other: &Task) -> bool {
    let pinned = |task: &Task| required_claims(state, task).into_iter().filter(|one| one.is_pinned);
    pinned(task).any(|ours| pinned(other).any(|theirs| theirs.volume == ours.volume))
}

/// Whether a task does not run, and is pinned to a node by a volume that only its slot has.
pub(crate) fn is_away_with_own_data(state: &State, task: &Task) -> bool {
    let is_away = task.status.state != TaskState::Running || state.is_stranded(task);
    let has_own_volume =
        sources(task).any(|source| source.contains(SLOT) || has_own_copy(state, task, source));
    task.is_runnable() && is_away && has_own_volume
}

/// Whether a move or a restore currently blocks access to one of the task's volumes.
pub(crate) fn is_held(state: &State, task: &Task) -> bool {
    let mut all = required_claims(state, task).into_iter();
    all.any(|one| state.operation_holding(&one.volume).is_some())
}

/// Whether a task must not run on its node, because one of its volumes is being converted, or its
/// replication group has another primary or is about to get one.
pub(crate) fn is_stopped_by_replication(state: &State, task: &Task) -> bool {
    sources(task).any(|volume| {
        state.replication_group_of(volume).is_some_and(|group| {
            let spec = &group.spec;
            spec.volumes[volume].stage != MemberStage::Active
                || spec.phase == GroupPhase::Switching
                || Some(spec.primary) != task.node_id
        })
    })
}

/// Whether a volume of the task is replicated, or must be, and no primary has mounted it.
fn awaits_replication(state: &State, task: &Task) -> bool {
    mounts(task).any(|mount| match state.replication_group_of(&mount.source) {
        None => mount.is_replicated(),
        Some(group) => {
            let copy = state.replicated_copy(group.id, group.spec.primary);
            group.epoch != state.epoch()
                || group.spec.volumes[&mount.source].stage != MemberStage::Active
                || !copy.is_some_and(|copy| copy.finished.contains(&mount.source))
        }
    })
}

/// Whether a claim names the primary of a replication group that has the volume's data.
fn follows_replication(state: &State, claim: &Claim) -> bool {
    state.replication_group_of(&claim.volume).is_some_and(|group| {
        let spec = &group.spec;
        spec.primary == claim.node && spec.volumes[&claim.volume].stage.is_replicated()
    })
}

/// Whether the commit completes an operation that brought the volume's data to the claim's node.
fn has_arrived((before, after): (&State, &State), claim: &Claim) -> bool {
    before.operations().iter().any(|one| {
        let next = after.operations().get(one.id).map(|next| next.phase);
        (one.phase, next) == (Phase::Swapping, Some(Phase::Done))
            && one.node == claim.node
            && one.concerns(&claim.volume)
    })
}

/// Whether a node has reported the generation that a claim has taken.
fn was_reported(state: &State, claim: &Claim) -> bool {
    let all = state.inventories().iter();
    let mut records = all.filter_map(|i| i.generations.get(&claim.volume, claim.slot));
    records
        .any(|record| (record.generation, record.holder) == (claim.generation.number, claim.node))
}

/// Whether a claim of the task leaves the task's node for a newer copy that a node has reported.
pub(crate) fn is_superseded((before, after): (&State, &State), task: &Task) -> bool {
    required_claims(before, task).iter().any(|one| {
        let new = after.claim(&one.volume, one.slot);
        claim_node(before, one) == task.node_id
            && new.is_some_and(|new| Some(new.node) != task.node_id && was_reported(before, new))
    })
}

/// Whether this transaction confirms a claim of the task on another node, as `volume pin` does.
pub(crate) fn is_pinned_elsewhere(before: &State, after: &State, task: &Task) -> bool {
    required_claims(before, task).iter().any(|required| {
        let old = before.claim(&required.volume, required.slot);
        let new = after.claim(&required.volume, required.slot);
        let stays = old.map(|claim| claim.node) == new.map(|claim| claim.node);
        stays && new != old && new.is_some_and(|new| new.pinned && Some(new.node) != task.node_id)
    })
}

/// Whether the task's volumes certainly allow it on this node.
pub(crate) fn allow(state: &State, task: &Task, node: &Node) -> bool {
    let mut pinned = required_claims(state, task).into_iter().filter(|one| one.is_pinned);
    !is_held(state, task)
        && !awaits_replication(state, task)
        && pinned.all(|one| match claim_node(state, &one) {
            Some(home) => home == node.id,
            None => state.claims_of(&one.volume).all(|c| c.node == node.id),
        })
}

/// Whether a task may be kept on a node that is down, because no other node could run it.
pub(crate) fn may_be_kept(state: &State, task: &Task) -> bool {
    let service = task.service_id.and_then(|id| state.services().get(id));
    let asked = constraints(service.map_or(task.spec(), |s| &s.spec.task));
    let mut open = state.nodes().iter().filter(|node| node.accepts_tasks());
    is_pinned_to_its_node(state, task) || !open.any(|node| constraint::check_all(&asked, node))
}

/// V1: a claim whose volume has data moves only with that data.
pub(crate) fn check_claim(around: (&State, &State), diff: &Diff<Claim>) -> Verdict {
    let before = around.0;
    let Some(old) = diff.old.as_ref().filter(|old| old.pinned && old.created) else {
        return Ok(());
    };
    let stays = |new: &Claim| {
        let has_data = new.node == old.node
            || has_arrived(around, new)
            || was_reported(before, new)
            || follows_replication(around.1, new);
        has_data && new.pinned && new.created
    };
    must!(
        diff.new.as_deref().is_some_and(stays),
        "V1",
        "the claim of volume {} on node {} became {:?}",
        old.volume,
        old.node,
        diff.new
    );
    Ok(())
}

/// V1 and V2 for a change of a task.
pub(crate) fn check_task((before, after): (&State, &State), diff: &Diff<Task>) -> Verdict {
    let Some(task) = diff.new.as_ref() else {
        return Ok(());
    };
    if sources(task).next().is_none() {
        return Ok(());
    }
    let old = diff.old.as_deref();
    let was_pending = old.is_some_and(|old| old.status.state == TaskState::Pending);
    if was_pending && task.status.state == TaskState::Assigned {
        is_at_its_claims(after, task)?;
    }
    let may_start =
        |t: &Task| (TaskState::Running..=TaskState::Complete).contains(&t.desired_state);
    if may_start(task) && !old.is_some_and(may_start) {
        is_the_only_writer((before, after), task)?;
    }
    Ok(())
}

fn is_at_its_claims(state: &State, task: &Task) -> Verdict {
    for one in required_claims(state, task) {
        let home = claim_node(state, &one);
        must!(
            home.is_some() && (!one.is_pinned || home == task.node_id),
            "V1",
            "task {} is assigned to {:?}, and volume {} is claimed on {home:?}",
            task.id,
            task.node_id,
            one.volume
        );
    }
    Ok(())
}

/// V2: a stopping task may write until its node reports that it ended, even if that node is down.
fn is_the_only_writer((before, after): (&State, &State), task: &Task) -> Verdict {
    // A start-first service runs two tasks per slot on purpose, and its user is warned about that.
    let service = task.service_id.and_then(|id| after.services().get(id));
    let Some(service) = service.filter(|service| !crate::slots::may_start_first(service)) else {
        return Ok(());
    };
    let shares = |other: &Task| sources(other).any(|a| sources(task).any(|b| a == b));
    // The old task must be pinned both before and after the transaction. The orchestrator may have
    // planned this step before the claim was written.
    let is_pinned = |other: &Task| [before, after].iter().all(|s| is_pinned_to_its_node(s, other));
    let mut slot = after.tasks().of_slot(service.id, task.slot);
    let writer = slot.find(|t| t.id != task.id && t.is_active() && shares(t) && is_pinned(t));
    must!(
        writer.is_none(),
        "V2",
        "task {} may start while {:?} may still write to its volume",
        task.id,
        writer.map(|writer| writer.id)
    );
    Ok(())
}
