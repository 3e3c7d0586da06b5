//! Checks an operator's request to promote, verify or remove a volume, and turns it into a step.

use cluster_state::{Action, State, Step};
use scheduler::failovers::colocated_with;
use types::replication::{CopyReport, DiskState, GroupPhase, MemberStage, ReplicationGroup};
use types::{Entropy, NodeId, Timestamp};

use crate::placement::{Need, failover_obstacle, rejects_copy};
use crate::{Refusal, commit, members};

type Result<T> = std::result::Result<T, Refusal>;

fn find_group<'a>(view: &'a State, volume: &str) -> Result<&'a ReplicationGroup> {
    view.replication_group_of(volume).map(|group| &**group).ok_or_else(|| {
        let cause = format!("there is no replicated volume {volume:?}");
        Refusal::new(cause, "check its name, or set x-replicated for it")
    })
}

fn is_paired(view: &State, group: &ReplicationGroup) -> bool {
    group.epoch == view.epoch()
        && group.spec.phase == GroupPhase::Paired
        && !view.is_node_lost(group.spec.primary)
}

fn require_pair(view: &State, group: &ReplicationGroup) -> Result<()> {
    if is_paired(view, group) {
        return Ok(());
    }

    let problem = crate::status(view, group).problem;
    Err(problem
        .unwrap_or_else(|| Refusal::new("its copies are being prepared", "try again in a moment")))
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
    let group = find_group(view, volume)?;
    let node = node
        .or(group.spec.standby)
        .ok_or_else(|| Refusal::new(format!("volume {volume:?} has no standby"), "name a node"))?;

    let next = if is_forced && !is_serving(view, group) {
        force_promotion(view, group, node)?
    } else {
        request_switchover(view, group, node)?
    };
    Ok(commit::update_step(view, group, next, now, entropy))
}

fn is_serving(view: &State, group: &ReplicationGroup) -> bool {
    let primary = view.replicated_copy(group.id, group.spec.primary);
    group.epoch == view.epoch()
        && !view.is_node_lost(group.spec.primary)
        && primary.is_some_and(|copy| copy.is_primary() && copy.is_up_to_date())
}

/// Records the destination, to which the keeper then moves the primary without losing a write.
fn request_switchover(
    view: &State,
    group: &ReplicationGroup,
    node: NodeId,
) -> Result<ReplicationGroup> {
    require_pair(view, group)?;
    let name = view.node_name(node);
    if node == group.spec.primary {
        let cause = format!("node {name} is already the primary");
        return Err(Refusal::new(cause, "select another node"));
    }

    // This also finds the volumes that could not follow to any other node.
    let mut with_new_standby = group.clone();
    with_new_standby.spec.standby = Some(node);
    if let Some(refusal) = failover_obstacle(view, &with_new_standby) {
        return Err(refusal);
    }

    if !group.spec.involves(node)
        && let Some(new_node) = view.nodes().get(node)
        && let Some(reason) =
            rejects_copy(view, &colocated_with(view, group), new_node, Need::of(&group.spec))
    {
        let cause = format!("node {name} cannot hold a copy: {reason}");
        return Err(Refusal::new(cause, "select another node"));
    }

    Ok(ReplicationGroup { destination: Some(node), ..group.clone() })
}

/// Whether a copy may hold a whole file system. That is assumed of a copy that is not attached.
pub(crate) fn is_usable(copy: &CopyReport) -> bool {
    let is_broken = |disk| matches!(disk, DiskState::Inconsistent | DiskState::Diskless);
    copy.size > 0 && !copy.device.is_some_and(|device| is_broken(device.disk))
}

/// Lets a node continue alone at once. Writes that only the other copy has are lost.
fn force_promotion(
    view: &State,
    group: &ReplicationGroup,
    node: NodeId,
) -> Result<ReplicationGroup> {
    let has_usable_copy =
        view.replicated_copy(group.id, node).is_some_and(is_usable) && !view.is_node_lost(node);
    if !has_usable_copy || group.spec.phase == GroupPhase::Creating {
        return Err(Refusal::new(
            format!("node {} has no usable copy", view.node_name(node)),
            "select another node, or restore the volume from a backup",
        ));
    }

    let mut next = group.clone();
    let spec = &mut next.spec;
    if spec.primary != node {
        spec.standby = Some(std::mem::replace(&mut spec.primary, node));

        // Only the former primary has the exported copy.
        for member in spec.volumes.values_mut() {
            if member.stage == MemberStage::Exported {
                member.stage = MemberStage::Leaving;
            }
        }
    }

    // The nodes may have stored terms that the cluster state has forgotten.
    let highest_term = spec
        .standby
        .into_iter()
        .chain([node])
        .filter_map(|node| view.replicated_copy(group.id, node))
        .map(|copy| copy.spec.term.min(commit::REPORTED_TERM_MAX))
        .fold(spec.term, u64::max);
    spec.term = highest_term.saturating_add(1);

    spec.phase = GroupPhase::Alone;
    spec.is_forced = true;
    spec.reset_term = 0;
    next.epoch = view.epoch();
    next.destination = None;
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
    let group = find_group(view, volume)?;
    require_pair(view, group)?;
    if view.replicated_copy(group.id, group.spec.primary).is_some_and(|copy| copy.is_damaged) {
        let cause = "its file system is damaged, and a comparison would overwrite the other copy";
        return Err(Refusal::new(cause, "`swarmctl alert ls` says how to repair it"));
    }

    let mut next = group.clone();
    next.spec.is_verifying = true;
    Ok(commit::update_step(view, group, next, now, entropy))
}

/// Returns the step that deletes a volume from both copies. The caller releases its claim.
///
/// # Errors
/// If a node has a copy that the cluster has not confirmed since a recovery.
pub fn remove_volume(view: &State, volume: &str, now: Timestamp) -> Result<Step> {
    let group = find_group(view, volume)?;
    let mut live_nodes = view.nodes().iter().filter(|node| !view.is_node_lost(node.id));
    if group.epoch != view.epoch()
        && live_nodes.any(|node| view.replicated_copy(group.id, node.id).is_some_and(is_usable))
    {
        return Err(Refusal::new(
            "the cluster was recovered, and the nodes have not confirmed the volume yet",
            "bring both of its nodes back, or force the promotion of one first",
        ));
    }

    let mut next = group.clone();
    let volumes = &mut next.spec.volumes;
    // Nobody would report the deletion from a primary that is down.
    if volumes.len() == 1 || view.is_node_lost(group.spec.primary) {
        volumes.remove(volume);
    } else if let Some(member) = volumes.get_mut(volume) {
        member.stage = MemberStage::Removing;
    }
    members::resize(&mut next);
    crate::removed::postpone_deletion(view, group, &mut next);

    // A new term for an unconfirmed spec would hide the newer ones that nodes may have.
    if group.epoch == view.epoch() || next.spec.phase == GroupPhase::Deleting {
        next = commit::with_term_and_times(group, next, now);
    }
    Ok(Step::unguarded(Action::Update(next.into())))
}
