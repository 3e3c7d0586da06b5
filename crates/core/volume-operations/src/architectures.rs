//! Warns before data goes to a node with another architecture.
//!
//! The files of a database are not always portable. PostgreSQL, for one, starts on them without an
//! error, and then misses rows through some indexes.

use cluster_state::State;
use types::operation::OperationKind;
use types::{NodeId, Operation};

const REBUILD: &str = "the files of a database may not be portable, so load a dump or rebuild its \
                       indexes there";

/// Returns the architecture of a node, if it is in the cluster and has reported one.
pub(crate) fn of_node(view: &State, node: NodeId) -> Option<String> {
    view.nodes().get(node)?.architecture()
}

/// Returns the warning for data that was written on the architecture `written_on` and goes to a
/// node, if that is known to have another one.
pub(crate) fn warning(view: &State, written_on: &str, to: NodeId) -> Option<String> {
    let new = of_node(view, to).filter(|new| !written_on.is_empty() && new != written_on)?;
    let name = view.node_name(to);
    Some(format!(
        "the data was written on architecture {written_on}, but node {name} has {new}\n\
         hint: {REBUILD}"
    ))
}

/// Returns the warning for data that goes from one node to another.
pub(crate) fn warning_between(view: &State, from: NodeId, to: NodeId) -> Option<String> {
    warning(view, &of_node(view, from)?, to)
}

/// Returns the warning for an active move or restore whose data leaves its architecture.
pub fn architecture_warning(view: &State, operation: &Operation) -> Option<String> {
    let from = match &operation.work {
        OperationKind::Move(moved) => moved.from,
        OperationKind::Restore(restore) => view.claim(&restore.source, restore.source_slot)?.node,
        _ => return None,
    };

    let warning = warning_between(view, from, operation.node)?;
    let id = operation.id;
    operation
        .is_active()
        .then(|| format!("{warning}; to stop now, run `swarmctl backup cancel {id:.12}`"))
}

/// Returns the warning for a restored backup of another architecture. A dump is portable.
pub(crate) fn warning_after_restore(view: &State, restore: &Operation) -> Option<String> {
    let snapshot = restore.outcome.snapshots.first().filter(|snapshot| !snapshot.is_dump)?;
    warning(view, &snapshot.architecture, restore.node)
}
