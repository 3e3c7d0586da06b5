//! Applies pending labels to a new node. Pending labels are set for a host name before its node
//! joins, and are stored in the cluster object until then. They are written together with the
//! node's READY state, so no task is scheduled on the node without them.

use cluster_state::{Action, Object, State, Step};
use types::{Cluster, Node, waiting_labels};

/// Returns the step that updates a node from `old` to `new`. It also removes the labels from the
/// cluster object: host names are self-reported, so a second node with the same name must get
/// nothing. If a batch has two such steps, the second is dropped and planned again.
pub(crate) fn update_node_step(view: &State, old: &Node, mut new: Node) -> Step {
    let is_first_description = old.description.is_none() && new.description.is_some();
    let updated_cluster = if is_first_description {
        view.cluster().and_then(|cluster| move_pending_labels(cluster, &mut new))
    } else {
        None
    };

    let objects = [Some(Object::from(new)), updated_cluster.map(Object::from)];
    Step::together(objects.into_iter().flatten().map(Action::Update))
}

/// Moves pending labels to the node, and returns the cluster without them if there were any.
fn move_pending_labels(cluster: &Cluster, node: &mut Node) -> Option<Cluster> {
    let pending = waiting_labels::of(&cluster.spec.annotations.labels, node.hostname());
    if pending.is_empty() {
        return None;
    }

    let mut updated_cluster = cluster.clone();
    for (key, value) in pending {
        let stored_key = waiting_labels::key(node.hostname(), &key);
        updated_cluster.spec.annotations.labels.remove(&stored_key);
        node.spec.annotations.labels.entry(key).or_insert(value);
    }
    Some(updated_cluster)
}
