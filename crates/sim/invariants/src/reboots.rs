//! Rolling reboots take one node at a time (T1), and only one that the cluster can spare (T2).

use cluster_state::{Diff, State};
use types::reboot::Step;
use types::replication::GroupPhase;
use types::{Availability, Node, NodeRole, NodeState, Task};

use crate::{Verdict, must};

pub(crate) fn check(after: &State, diff: &Diff<Node>) -> Verdict {
    let (Some(old), Some(node)) = (&diff.old, &diff.new) else {
        return Ok(());
    };
    if old.reboot.maintenance == node.reboot.maintenance {
        return Ok(());
    }

    let marked = after.nodes().iter().filter(|node| node.is_in_maintenance()).count();
    must!(marked <= 1, "T1", "{marked} nodes are in maintenance");
    if node.reboot.maintenance != Some(Step::Reboot) {
        return Ok(());
    }

    let id = node.id;
    for other in after.nodes().iter().filter(|other| other.status.state == NodeState::Down) {
        let is_retired =
            other.spec.availability == Availability::Drain && other.role == NodeRole::Worker;
        must!(is_retired, "T2", "node {id} is rebooted while node {} is down", other.id);
    }
    for group in after.replication_groups().iter().filter(|group| group.spec.involves(id)) {
        let is_paired = group.spec.phase == GroupPhase::Paired;
        must!(is_paired, "T2", "node {id} is rebooted while {} has one current copy", group.id);
    }
    let is_empty = after.tasks().on_node(id).all(|task| !task.is_active() || task.is_unmanaged());
    must!(is_empty, "T2", "node {id} is rebooted before its tasks have stopped");
    Ok(())
}

/// Whether a new task may run beside one without volumes that leaves its node before a reboot.
pub(crate) fn replaces_evacuated_task(state: &State, new: &Task) -> bool {
    let mut slot = new.service_id.into_iter().flat_map(|id| state.tasks().of_slot(id, new.slot));
    slot.any(|old| {
        let node = old.node_id.and_then(|id| state.nodes().get(id));
        old.is_runnable()
            && crate::volumes::sources(old).next().is_none()
            && node.is_some_and(|node| node.reboot.maintenance == Some(Step::Evacuate))
    })
}
