//! Witnesses: managers that vote, and do no other work. See `design/witness.md`.
//!
//! The leader marks a witness when it joins, and keeps it drained from then on. So the rules about
//! tasks need no case for it.

use crate::node::{Availability, Node};

/// The node label that marks a witness. Its value is the node's ID, so that a label of this name
/// which a user had set before it was reserved, or which was copied from another node, means
/// nothing.
pub const LABEL: &str = "swarm.witness";

/// The name of a witness's executor, which runs no tasks.
pub const EXECUTOR: &str = "witness";

/// The metadata key with which a joining node asks to be a witness.
pub const METADATA_KEY: &str = "swarm-witness";

/// Returns whether the value of a node's [`LABEL`] marks it as a witness.
pub fn is_marked(node_id: &str, label: Option<&String>) -> bool {
    label.is_some_and(|value| value == node_id)
}

impl Node {
    /// Returns whether the node has joined as a witness. That lasts as long as its record.
    pub fn is_witness(&self) -> bool {
        // Most nodes lack the label, and need not have their ID formatted.
        let label = self.spec.annotations.labels.get(LABEL);
        label.is_some() && is_marked(&self.id.to_string(), label)
    }

    /// Marks a new node as a witness, and drains it.
    #[must_use]
    pub fn into_witness(mut self) -> Self {
        self.spec.annotations.labels.insert(LABEL.to_owned(), self.id.to_string());
        self.spec.availability = Availability::Drain;
        self
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{NodeId, NodeSpec};

    fn node(number: u128) -> Node {
        Node::new(NodeId::from_u128(number).unwrap(), NodeSpec::default())
    }

    #[test]
    fn only_a_label_with_the_own_id_marks_a_witness() {
        let witness = node(1).into_witness();
        assert!(witness.is_witness());
        assert_eq!(witness.effective_availability(), Availability::Drain);

        let mut other = Node { spec: witness.spec, ..node(2) };
        assert!(!other.is_witness());
        other.spec.annotations.labels.insert(LABEL.to_owned(), "true".to_owned());
        assert!(!other.is_witness());
    }
}
