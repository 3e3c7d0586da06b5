//! Admits witnesses, and keeps them what they are. See `design/witness.md`.

use cluster_state::State;
use types::witness::{LABEL, is_marked};
use types::{Availability, Node, NodeId, NodeRole, NodeSpec};

use super::Result;
use crate::error::ControlError;

fn refuse(text: impl Into<String>) -> Result<()> {
    Err(ControlError::Precondition(text.into()))
}

/// Checks that a machine whose token gives it `role` may join as a witness.
pub fn check_join(role: NodeRole) -> Result<()> {
    if role != NodeRole::Manager {
        return refuse("a witness is a manager; join it with the manager token");
    }
    Ok(())
}

/// Refuses a spec that makes a node a witness, ends that, or opens a witness to tasks.
pub(super) fn check_update(node: &Node, spec: &NodeSpec) -> Result<()> {
    if node.is_witness() != is_marked(&node.id.to_string(), spec.annotations.labels.get(LABEL)) {
        return refuse(format!(
            "the label {LABEL} says that a node has joined as a witness, and cannot be changed\n\
             hint: remove the node, and join its machine again"
        ));
    }
    if node.is_witness() && spec.availability != Availability::Drain {
        return refuse(
            "the node is a witness, which runs no tasks and stays drained\n\
             hint: remove the node, and join its machine again without --witness",
        );
    }
    Ok(())
}

/// Refuses to let a manager go if only witnesses would remain.
pub fn check_departure(state: &State, node: NodeId) -> Result<()> {
    if leadership::witness::is_last_full_manager(state, node) {
        return refuse(
            "only witnesses would remain as managers, and they store no images or logs\n\
             hint: promote another node first",
        );
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn node() -> Node {
        Node::new(NodeId::from_u128(1).unwrap(), NodeSpec::default())
    }

    #[test]
    fn an_update_neither_makes_nor_unmakes_a_witness() {
        let witness = node().into_witness();
        let unmarked = NodeSpec { availability: Availability::Drain, ..NodeSpec::default() };
        let paused = NodeSpec { availability: Availability::Pause, ..witness.spec.clone() };
        let mut labelled = witness.spec.clone();
        labelled.annotations.labels.insert("site".to_owned(), "cloud".to_owned());

        assert!(check_update(&node(), &witness.spec).is_err());
        assert!(check_update(&witness, &unmarked).is_err());
        assert!(check_update(&witness, &paused).is_err());
        assert!(check_update(&witness, &labelled).is_ok());
    }
}
