//! What operators ask of a mirror.

use cluster_state::{Action, State, Step};
use types::mirror::{CopyReport, DiskState, MemberStage, Mirror, MirrorPhase};
use types::{Entropy, NodeId, Timestamp};

use crate::placement::{failover_obstacle, group_of, rejects_copy};
use crate::{Refusal, commit, members};

type Result<T> = std::result::Result<T, Refusal>;

fn find<'a>(view: &'a State, volume: &str) -> Result<&'a Mirror> {
    let found = view.mirror_of(volume).map(|mirror| &**mirror);
    found.ok_or_else(|| {
        let cause = format!("there is no replicated volume {volume:?}");
        Refusal::new(cause, "check its name, or set x-replicated for it")
    })
}

fn is_paired(view: &State, mirror: &Mirror) -> bool {
    mirror.epoch == view.epoch()
        && mirror.spec.phase == MirrorPhase::Paired
        && !view.is_node_lost(mirror.spec.primary)
}

fn require_pair(view: &State, mirror: &Mirror) -> Result<()> {
    if is_paired(view, mirror) {
        return Ok(());
    }
    let wait = || Refusal::new("its copies are being prepared", "try again in a moment");
    Err(crate::status(view, mirror).problem.unwrap_or_else(wait))
}

/// Returns the step that makes a node the primary of a volume; without a node, the standby. A
/// primary that still serves hands over without loss, even with `is_forced`.
///
/// # Errors
/// If the node cannot run the tasks, or if its copy may be behind and the request is not forced.
pub fn promote(
    view: &State,
    volume: &str,
    (node, is_forced): (Option<NodeId>, bool),
    now: Timestamp,
    entropy: &mut dyn Entropy,
) -> Result<Step> {
    let mirror = find(view, volume)?;
    let node = node
        .or(mirror.spec.standby)
        .ok_or_else(|| Refusal::new(format!("volume {volume:?} has no standby"), "name a node"))?;
    let next = if is_forced && !is_serving(view, mirror) {
        forced(view, mirror, node)?
    } else {
        planned(view, mirror, node)?
    };
    Ok(commit::step(view, (mirror, next), now, entropy))
}

fn is_serving(view: &State, mirror: &Mirror) -> bool {
    let primary = view.mirror_copy(mirror.id, mirror.spec.primary);
    mirror.epoch == view.epoch()
        && !view.is_node_lost(mirror.spec.primary)
        && primary.is_some_and(|copy| copy.is_primary() && copy.is_up_to_date())
}

fn planned(view: &State, mirror: &Mirror, node: NodeId) -> Result<Mirror> {
    require_pair(view, mirror)?;
    let name = view.node_name(node);
    if node == mirror.spec.primary {
        let cause = format!("node {name} is already the primary");
        return Err(Refusal::new(cause, "select another node"));
    }
    // This also finds the volumes that could not follow to any other node.
    let mut next = mirror.clone();
    next.spec.standby = Some(node);
    if let Some(refusal) = failover_obstacle(view, &next) {
        return Err(refusal);
    }
    let new = view.nodes().get(node).filter(|_| !mirror.spec.involves(node));
    let group = group_of(view, mirror);
    if let Some(why) = new.and_then(|new| rejects_copy(view, &group, new, mirror.spec.size)) {
        let cause = format!("node {name} cannot hold a copy: {why}");
        return Err(Refusal::new(cause, "select another node"));
    }
    Ok(Mirror { destination: Some(node), ..mirror.clone() })
}

/// Whether a copy holds a whole file system. A copy that is not attached may.
pub(crate) fn is_usable(copy: &CopyReport) -> bool {
    let is_broken = |disk| matches!(disk, DiskState::Inconsistent | DiskState::Diskless);
    copy.size > 0 && !copy.device.is_some_and(|device| is_broken(device.disk))
}

fn forced(view: &State, mirror: &Mirror, node: NodeId) -> Result<Mirror> {
    let copy = view.mirror_copy(mirror.id, node);
    let copy = copy.filter(|copy| is_usable(copy) && !view.is_node_lost(node));
    if copy.is_none() || mirror.spec.phase == MirrorPhase::Creating {
        return Err(Refusal::new(
            format!("node {} has no usable copy", view.node_name(node)),
            "select another node, or restore the volume from a backup",
        ));
    }
    let mut next = mirror.clone();
    let spec = &mut next.spec;
    if spec.primary != node {
        spec.standby = Some(std::mem::replace(&mut spec.primary, node));
        // Only the former primary has the exported copy.
        let exported = spec.volumes.values_mut();
        let exported = exported.filter(|member| member.stage == MemberStage::Exported);
        exported.for_each(|member| member.stage = MemberStage::Leaving);
    }
    // The nodes may have stored terms that the cluster state has forgotten.
    let pair = spec.standby.into_iter().chain([node]);
    let reported = pair.filter_map(|node| view.mirror_copy(mirror.id, node));
    let terms = reported.map(|copy| copy.spec.term.min(commit::REPORTED_TERM_MAX));
    spec.term = terms.fold(spec.term, u64::max).saturating_add(1);
    (spec.phase, spec.is_forced, spec.reset_term) = (MirrorPhase::Alone, true, 0);
    (next.epoch, next.destination) = (view.epoch(), None);
    Ok(next)
}

/// Returns the step that starts a comparison of a volume's copies.
///
/// # Errors
/// If the volume does not have two current copies.
pub fn verify(
    view: &State,
    volume: &str,
    now: Timestamp,
    entropy: &mut dyn Entropy,
) -> Result<Step> {
    let mirror = find(view, volume)?;
    require_pair(view, mirror)?;
    let mut next = mirror.clone();
    next.spec.is_verifying = true;
    Ok(commit::step(view, (mirror, next), now, entropy))
}

/// Returns the step that deletes a volume from both copies. The caller releases its claim.
///
/// # Errors
/// If a node has a copy that the cluster has not confirmed since a recovery.
pub fn remove_volume(view: &State, volume: &str, now: Timestamp) -> Result<Step> {
    let mirror = find(view, volume)?;
    let mut available = view.nodes().iter().filter(|n| !view.is_node_lost(n.id));
    if mirror.epoch != view.epoch()
        && available.any(|node| view.mirror_copy(mirror.id, node.id).is_some_and(is_usable))
    {
        return Err(Refusal::new(
            "the cluster was recovered, and the nodes have not confirmed the volume yet",
            "bring both of its nodes back, or force the promotion of one first",
        ));
    }
    let mut next = mirror.clone();
    let volumes = &mut next.spec.volumes;
    // Nobody would report the deletion from a primary that is down.
    if volumes.len() == 1 || view.is_node_lost(mirror.spec.primary) {
        volumes.remove(volume);
    } else if let Some(member) = volumes.get_mut(volume) {
        member.stage = MemberStage::Removing;
    }
    members::resize(&mut next);
    // A new term for an unconfirmed spec would hide the newer ones that nodes may have.
    if mirror.epoch == view.epoch() || next.spec.phase == MirrorPhase::Deleting {
        next = commit::stamped(mirror, next, now);
    }
    Ok(Step::unguarded(Action::Update(next.into())))
}
