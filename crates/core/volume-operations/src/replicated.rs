//! Keeps restores and moves from separating a replicated volume from its replication group.

use cluster_state::State;
use types::operation::Phase;
use types::removal::LIST_HINT;
use types::replication::{CopyReport, GroupPhase, MemberStage};
use types::{NodeId, Operation, Refusal};

use crate::request::Result;

/// Refuses to copy a replicated volume to another node, where it would have no standby.
pub(crate) fn check_move(view: &State, volume: &str) -> Result<()> {
    match view.replication_group_of(volume) {
        Some(_) => Err(Refusal::new(
            format!("volume {volume:?} is replicated"),
            format!("select its node with `swarmctl volume promote {volume} NODE`"),
        )),
        None => Ok(()),
    }
}

/// Refuses to back up or restore a replicated volume, unless `node` has its data mounted.
pub(crate) fn check_access(view: &State, volume: &str, node: NodeId) -> Result<()> {
    let Some(group) = view.replication_group_of(volume) else {
        return Ok(());
    };

    let spec = &group.spec;
    if spec.primary != node || view.is_node_lost(node) {
        return Err(Refusal::new(
            format!(
                "volume {volume:?} is replicated, and can be used only on a primary that is up"
            ),
            "wait for the failover; if both copies are lost, remove the volume by force first",
        ));
    }

    // Until its tasks stop, the volume is an ordinary one. That can last for hours.
    if spec.volumes.get(volume).is_some_and(|member| member.stage == MemberStage::Precopying) {
        return Ok(());
    }

    let copy = view.replicated_copy(group.id, node);
    let is_served =
        spec.volumes.get(volume).is_some_and(|member| member.stage == MemberStage::Active)
            && spec.phase != GroupPhase::Switching
            && group.epoch == view.epoch()
            && copy.is_some_and(|copy| is_mounted(copy, volume));
    if !is_served {
        let cause = format!("replicated volume {volume:?} is being converted or moved");
        return Err(Refusal::new(cause, "wait for that to end"));
    }
    Ok(())
}

/// Why a restore cannot continue. Its former node is fenced, so this holds in every phase.
pub(crate) fn failure_reason(view: &State, operation: &Operation) -> Option<String> {
    let group = view.replication_group_of(&operation.volume)?;
    let has_moved = operation.work.replaces_data() && group.spec.primary != operation.node;
    // A node outside the pair may have kept an ordinary volume of the same name.
    let removes_namesake = !group.spec.involves(operation.node)
        && operation.as_removal().is_some_and(|removal| removal.claims.is_empty());
    if !has_moved || removes_namesake {
        return None;
    }
    if operation.phase < Phase::Swapping {
        return Some("the volume failed over before its data was replaced".to_owned());
    }

    if operation.as_removal().is_some() {
        return Some(format!(
            "the volume failed over; if it is empty now, its data is kept\nhint: {LIST_HINT}"
        ));
    }

    // The node can no longer report where it has saved what may be the only copy of that data.
    Some(format!(
        "the volume failed over, with either its previous or its new data; if it has the new data, \
         the previous data is in volume {:?} on node {}",
        operation.spare_volume(),
        view.node_name(operation.node)
    ))
}

/// A report from before the volume became active calls it finished once it has been copied.
fn is_mounted(copy: &CopyReport, volume: &str) -> bool {
    let stage = copy.spec.volumes.get(volume).map(|member| member.stage);
    stage == Some(MemberStage::Active) && copy.finished.contains(volume)
}
