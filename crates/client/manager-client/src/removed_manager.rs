//! Tells the user what to rotate after removing a manager that still has the cluster's keys.

use pki::NodeChain;
use types::message::HAS_LEFT;
use wire::api::{Node, NodeRole};

use crate::out;
use crate::resolve::Named;

/// Prints the commands that make a removed node's copy of the keys useless, if it has one. `node`
/// is its record from before the removal.
pub fn advise_rotation(node: &Node) {
    if !keeps_cluster_keys(node) {
        return;
    }

    out::note(&format!(
        "warning: node {} was a manager and has not left, so its disk still has the join tokens \
         and the key of the root CA\n\
         hint: unless you erase that disk, run `swarmctl join-token --rotate manager`, \
         `swarmctl join-token --rotate worker` and `swarmctl ca --rotate`",
        node.name()
    ));
}

/// A manager deletes the cluster state when it leaves, or when it learns of its demotion. In the
/// second case it also fetches a worker's certificate.
fn keeps_cluster_keys(node: &Node) -> bool {
    let has_left = node.status.as_ref().is_some_and(|status| status.message == HAS_LEFT);
    let is_manager =
        node.role() == NodeRole::Manager || certified_role(node) == Some(types::NodeRole::Manager);
    is_manager && !has_left
}

/// Returns the role in the last certificate that the node was issued.
fn certified_role(node: &Node) -> Option<types::NodeRole> {
    let pem = std::str::from_utf8(&node.certificate.as_ref()?.certificate).ok()?;
    Some(NodeChain::parse(pem).ok()?.claimed_identity().ok()?.role)
}
