//! The encryption of traffic between tasks: turning it on, rotating its keys, and showing it.

use std::time::Duration;

use tokio::time::timeout;
use wire::swarm::v1::{
    EncryptionStatus, GetEncryptionRequest, NodeEncryption, RotateTrafficKeysRequest,
    SetEncryptionRequest, TrafficEncryption,
};

use crate::client::{Client, call};
use crate::error::{CliError, Result};
use crate::out;
use crate::wait::Wait;

/// How long a command waits without seeing another node finish.
const STALL_TIMEOUT: Duration = Duration::from_secs(45);

const POLL_PERIOD: Duration = Duration::from_millis(500);

/// The timeout for reading the encryption status. The request needs a leader, but `node ls` and
/// `cluster status` must not hang without one.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(2);

/// The maximum number of nodes that a message lists.
const NAMED_MAX: usize = 10;

/// Returns the encryption status, or `None` if the leader is slow, or the call fails.
pub(crate) async fn status(client: &Client) -> Option<EncryptionStatus> {
    let mut networks = client.networks();
    let pending = Box::pin(networks.get_encryption(GetEncryptionRequest {}));
    Some(timeout(REQUEST_TIMEOUT, pending).await.ok()?.ok()?.into_inner())
}

/// Returns a node's WireGuard implementation, for `node ls`.
pub(crate) fn of_node(status: &EncryptionStatus, node: &NodeEncryption) -> &'static str {
    match &node.tunnel {
        _ if !status.is_in_use => "",
        _ if node.may_send_cleartext => "Unconfirmed",
        _ if !node.can_encrypt => "Unavailable",
        None => "Starting",
        Some(tunnel) if tunnel.is_userspace => "WireGuard (userspace)",
        Some(_) => "WireGuard (kernel)",
    }
}

/// Warns if encryption was asked for and is not in effect on every node.
pub(crate) fn warn(status: &EncryptionStatus) {
    if let Some((problem, hint)) = unconfirmed(status) {
        out::note_with_hints(&format!("warning: {problem}\nhint: {hint}"));
    }
    if status.mode() != TrafficEncryption::Preparing {
        return;
    }
    let awaited = match waiting(status, is_disconnected) {
        stopped if !stopped.is_empty() => format!("the daemon on {}", names(stopped)),
        _ => format!(
            "{} to reach all other nodes at {}/udp",
            names(waiting(status, is_unready)),
            status.port
        ),
    };
    out::note(&format!("warning: traffic is not encrypted yet: waiting for {awaited}"));
}

/// Describes the nodes that may not know that encryption is on, and what to do about them.
fn unconfirmed(status: &EncryptionStatus) -> Option<(String, &'static str)> {
    let nodes = status.nodes.iter().filter(|node| node.may_send_cleartext);
    let nodes: Vec<_> = nodes.map(|node| node.hostname.as_str()).collect();
    (!nodes.is_empty()).then(|| {
        let problem = format!(
            "traffic is encrypted only on the nodes that are up; containers on {} may still send \
             cleartext",
            names(nodes)
        );
        let hint = "start swarmd there, or turn the machine off and remove the node";
        (problem, hint)
    })
}

/// Says why encryption has not started, and how to let it start.
fn obstacle(status: &EncryptionStatus) -> String {
    match waiting(status, is_disconnected) {
        stopped if !stopped.is_empty() => format!(
            "these nodes are not connected to a manager: {}\nhint: start swarmd there",
            names(stopped)
        ),
        _ => format!(
            "these nodes do not reach all others through WireGuard: {}\nhint: open {}/udp between \
             the nodes",
            names(waiting(status, is_unready)),
            status.port
        ),
    }
}

fn is_disconnected(_: &EncryptionStatus, node: &NodeEncryption) -> bool {
    node.is_disconnected
}

fn is_unready(status: &EncryptionStatus, node: &NodeEncryption) -> bool {
    let is_ready = node.tunnel.as_ref().is_some_and(|tunnel| tunnel.is_ready);
    status.mode() == TrafficEncryption::Preparing && !is_ready
}

type IsWaiting = fn(&EncryptionStatus, &NodeEncryption) -> bool;

/// Returns the host names of the nodes that are not down and for which `is_waiting` holds.
fn waiting(status: &EncryptionStatus, is_waiting: IsWaiting) -> Vec<&str> {
    let nodes = status.nodes.iter();
    let nodes = nodes.filter(|node| !node.is_down && is_waiting(status, node));
    nodes.map(|node| node.hostname.as_str()).collect()
}

fn names(mut all: Vec<&str>) -> String {
    all.sort_unstable();
    let more = if all.len() > NAMED_MAX { " and more" } else { "" };
    all.truncate(NAMED_MAX);
    format!("{}{more}", out::escape::line(&all.join(", ")))
}

/// Waits until all nodes are done or progress stalls. Returns the last status.
async fn wait(client: &Client, is_waiting: IsWaiting) -> Result<EncryptionStatus> {
    let mut fewest = usize::MAX;
    let mut wait = Wait::for_work("the change").every(POLL_PERIOD).at_most(STALL_TIMEOUT);
    let read = || async {
        let mut networks = client.networks();
        call("read the state of encryption", networks.get_encryption(GetEncryptionRequest {})).await
    };

    loop {
        let status = wait.ask(read).await?;
        let left = waiting(&status, is_waiting).len();
        if left < fewest {
            fewest = left;
            wait.extend();
        }
        if left == 0 || !wait.try_again().await {
            return Ok(status);
        }
    }
}

/// Applies `--encrypt-traffic`. Returns whether the setting changed.
pub(super) async fn set(client: &Client, value: &str) -> Result<bool> {
    let enabled = value != "false";
    let force = value == "force";

    let request = SetEncryptionRequest { enabled, force };
    let response = call("set --encrypt-traffic", client.networks().set_encryption(request)).await?;
    if !enabled {
        return Ok(response.changed);
    }

    let status = wait(client, is_unready).await?;
    if status.mode() != TrafficEncryption::On {
        crate::node::problems::warn_of_all(client).await;
        return Err(CliError::NotConverged(format!(
            "traffic is not encrypted yet: {}, and encryption starts by itself; use \
             --encrypt-traffic=force to start it now, or --encrypt-traffic=false to cancel",
            obstacle(&status)
        )));
    }

    if let Some((problem, hint)) = unconfirmed(&status)
        && !force
    {
        return Err(CliError::NotConverged(format!("{problem}\nhint: {hint}")));
    }

    warn(&status);
    Ok(response.changed)
}

/// `cluster rotate-traffic-keys`.
pub(super) async fn rotate(client: &Client) -> Result<()> {
    let mut networks = client.networks();
    let pending = networks.rotate_traffic_keys(RotateTrafficKeysRequest {});
    call("rotate the traffic keys", pending).await?;
    let is_due: IsWaiting = |_, node| node.is_key_due;
    let status = wait(client, is_due).await?;
    match waiting(&status, is_due) {
        none if none.is_empty() => out::print("All nodes that are up have new traffic keys."),
        left => Err(CliError::NotConverged(format!(
            "these nodes still use their old keys: {}\nhint: the rotation continues by itself when \
             every node is ready or down",
            names(left)
        ))),
    }
}
