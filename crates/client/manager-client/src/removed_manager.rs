//! Removes a node, and reports the keys that the leader replaces if that node was a manager.

use std::time::Duration;

use pki::rotation::{Goal, Signer};
use types::{Node, NodeState};
use wire::api;

use crate::client::{Client, call};
use crate::error::Result;
use crate::wait::Wait;
use crate::{list, out, root_ca};

const POLL_INTERVAL: Duration = Duration::from_millis(200);

/// How long the command waits for a rotation.
const ROTATION_TIMEOUT: Duration = Duration::from_secs(30);

/// Removes a node. If that starts a root rotation, waits for its end, because the join tokens
/// change once more and the next command often adds a replacement.
///
/// # Errors
/// Fails if the node is not removed.
pub async fn remove_node(
    client: &Client,
    name: &str,
    request: api::RemoveNodeRequest,
) -> Result<()> {
    // The removal itself reports why the cluster does not answer.
    let before = root_ca::read(client).await;
    call(&format!("remove node {name}"), client.control().remove_node(request)).await?;

    let (Ok(before), Ok(after)) = (before, root_ca::read(client).await) else {
        return Ok(());
    };
    if Signer::of(&before).certificate != Signer::of(&after).certificate {
        out::note(&format!(
            "Node {name} still has the keys of a manager, so the join tokens and the root CA are \
             rotated. {}",
            root_ca::BACKUPS_OUTDATED
        ));
        if !wait_for_rotation(client).await.unwrap_or(false) {
            out::note("The rotation continues. `swarmctl ca` lists the nodes that it waits for.");
        }
    } else if before.join_tokens.manager != after.join_tokens.manager {
        out::note(&format!(
            "warning: node {name} still has the keys of a manager; the join tokens are rotated, \
             but the root CA that you supplied is not\n\
             hint: if the cluster has the key of that root, erase the node's disk or rotate it"
        ));
    }
    Ok(())
}

/// Returns whether the rotation has ended. It does not wait for nodes that are away.
async fn wait_for_rotation(client: &Client) -> Result<bool> {
    let mut wait = Wait::for_work("the rotation").every(POLL_INTERVAL).at_most(ROTATION_TIMEOUT);
    loop {
        let roots = wait.ask(|| root_ca::read(client)).await?;
        let Some(goal) = Goal::of(&roots) else {
            return Ok(true);
        };

        let nodes = wait.ask(|| list::nodes(client, Vec::new())).await?.into_iter();
        let mut nodes = nodes.filter_map(|node| Node::try_from(node).ok());
        let is_blocked = nodes.any(|node| is_away(&node) && goal.blocker(&node).is_some());
        if is_blocked || !wait.try_again().await {
            return Ok(false);
        }
    }
}

fn is_away(node: &Node) -> bool {
    matches!(node.status.state, NodeState::Down | NodeState::Disconnected)
}
