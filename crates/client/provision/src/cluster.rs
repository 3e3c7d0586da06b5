//! The calls to a manager that the commands share.

use std::time::Duration;

use manager_client::client::{Client, call, retry_on_conflict};
use manager_client::error::{CliError, Result};
use manager_client::list;
use manager_client::resolve::{self, Named};
use manager_client::wait::Wait;
use types::conditions::NodeConditions;
use wire::api::node_status::State;
use wire::api::{self, Node, NodeSpec};
use wire::swarm::v1::{StatusRequest, StatusResponse};

use crate::config::{Access, Config};
use crate::failed;

/// How long the cluster may take to show a change that a machine has made.
const SETTLE_TIMEOUT: Duration = Duration::from_secs(120);

/// The status, as the connected manager sees it.
pub(crate) async fn status(client: &Client) -> Result<StatusResponse> {
    let mut cluster = client.cluster();
    call("read the cluster status", cluster.status(StatusRequest {})).await
}

/// The state of a node.
pub(crate) fn state(node: &Node) -> State {
    let state = node.status.as_ref().map(api::NodeStatus::state);
    state.unwrap_or_default()
}

/// The version of swarmd on a node; `None` for a stock Docker Engine.
pub(crate) fn version(node: &Node) -> Option<&str> {
    let engine = node.description.as_ref()?.engine.as_ref()?;
    NodeConditions::of(&engine.labels).agent_version()
}

/// Returns whether a node is the leader.
pub(crate) fn leads(node: &Node) -> bool {
    node.manager_status.as_ref().is_some_and(|manager| manager.leader)
}

/// The login that was used to add a node.
pub(crate) fn access(config: &Config, node: &Node) -> Result<Access> {
    config.machines.get(&node.id).cloned().ok_or_else(|| {
        failed(
            format!("the SSH login of node {} is unknown", node.name()),
            "`swarmctl machine add USER@HOST` records the login of an existing node",
        )
    })
}

/// Finds a node by its name or ID, or else by the host of the login that it was added with.
pub(crate) async fn find(client: &Client, name: &str) -> Result<Node> {
    let unknown = match resolve::node(client, name).await {
        Err(unknown @ CliError::NoSuch { .. }) => unknown,
        found => return found,
    };
    let machines = Config::load()?.machines;
    let mut nodes = list::nodes(client, Vec::new()).await?;
    nodes.retain(|node| machines.get(&node.id).is_some_and(|m| m.login.host() == name));
    // Several machines may share a host and differ in their ports.
    if nodes.len() == 1 { Ok(nodes.remove(0)) } else { Err(unknown) }
}

/// Resolves node names and removes duplicates. Fails if any name is unknown.
pub(crate) async fn named(client: &Client, names: &[String]) -> Result<Vec<Node>> {
    let mut nodes: Vec<Node> = Vec::new();
    for name in names {
        let node = find(client, name).await?;
        if nodes.iter().all(|other| other.id != node.id) {
            nodes.push(node);
        }
    }
    Ok(nodes)
}

/// Calls `poll` until it returns `Some`. Retries transient errors, because managers may restart or
/// hold an election during the wait.
pub(crate) async fn poll_until<T>(
    what: &str,
    poll: impl AsyncFn() -> Result<Option<T>>,
) -> Result<T> {
    let mut wait = Wait::for_work("the change").at_most(SETTLE_TIMEOUT);
    loop {
        let found = wait.ask(|| poll()).await.map_err(|error| match error {
            CliError::NotConverged(why) => {
                CliError::NotConverged(format!("timed out waiting for {what}: {why}"))
            }
            error => error,
        })?;
        if let Some(found) = found {
            return Ok(found);
        }
        if !wait.try_again().await {
            return Err(CliError::NotConverged(format!("timed out waiting for {what}")));
        }
    }
}

/// Waits until a node satisfies `is_wanted`.
pub(crate) async fn wait_for_node(
    client: &Client,
    id: &str,
    what: &str,
    is_wanted: impl Fn(&Node) -> bool,
) -> Result<Node> {
    let poll = async || Ok(Some(resolve::node(client, id).await?).filter(&is_wanted));
    poll_until(&format!("node {id} to be {what}"), poll).await
}

/// Waits until a node takes tasks and, if it is a manager, counts toward the quorum.
pub(crate) async fn wait_until_ready(client: &Client, id: &str) -> Result<Node> {
    let is_ready = |node: &Node| {
        let reachable = api::raft_member_status::Reachability::Reachable;
        let manager = node.manager_status.as_ref();
        state(node) == State::Ready && manager.is_none_or(|m| m.reachability() == reachable)
    };
    wait_for_node(client, id, "ready", is_ready).await
}

/// Changes the spec of a node. `verb` names the change in errors.
pub(crate) async fn change(
    client: &Client,
    id: &str,
    verb: &str,
    edit: impl Fn(&mut NodeSpec),
) -> Result<()> {
    retry_on_conflict(async || {
        let node = resolve::node(client, id).await?;
        let mut spec = node.spec.clone().unwrap_or_default();
        edit(&mut spec);
        if node.spec.as_ref() == Some(&spec) {
            return Ok(());
        }
        let request = api::UpdateNodeRequest {
            node_id: node.id.clone(),
            node_version: node.meta.as_ref().and_then(|meta| meta.version),
            spec: Some(spec),
        };
        let attempt = format!("{verb} node {}", node.name());
        let mut control = client.control();
        call(&attempt, control.update_node(request)).await.map(drop)
    })
    .await
}

/// The key that a manager needs after a restart; empty without autolock.
pub(crate) async fn unlock_key(client: &Client) -> Result<String> {
    let mut ca = client.ca();
    let request = api::GetUnlockKeyRequest {};
    let answer = call("read the unlock key", ca.get_unlock_key(request)).await?;
    let key = seal::Key::from_slice(&answer.unlock_key);
    Ok(key.map(|key| key.expose_text()).unwrap_or_default())
}
