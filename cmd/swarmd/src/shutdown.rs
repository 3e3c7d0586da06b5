//! What the daemon does when it is stopped because the machine shuts down.

use std::process::Command;
use std::time::Duration;

use node::Node;
use tokio::time::{sleep, timeout};

/// How long the managers may take to confirm the shutdown announcement.
const ANNOUNCE_TIME_MAX: Duration = Duration::from_secs(3);

/// The wait after the announcement: one second for the change to reach the other nodes, and one for
/// requests in progress.
const DRAIN_TIME: Duration = Duration::from_secs(2);

/// The timeout for querying systemd, which can take several seconds during a shutdown. The engine
/// stops after the daemon, so tasks keep serving meanwhile.
const SYSTEMD_TIME_MAX: Duration = Duration::from_secs(20);

/// Returns whether this process runs in a systemd unit. The packaged unit gives the daemon a minute
/// to stop.
pub(crate) fn is_under_systemd() -> bool {
    std::env::var_os("INVOCATION_ID").is_some()
}

/// Returns whether systemd is shutting the machine down. The engine then stops next, and its
/// containers may be slow to exit.
pub(crate) async fn is_in_progress() -> bool {
    if !is_under_systemd() {
        return false;
    }
    tracing::debug!(program = "systemctl", action = "is-system-running", "running a program");
    let ask = || Command::new("systemctl").arg("is-system-running").output();
    let output = timeout(SYSTEMD_TIME_MAX, tokio::task::spawn_blocking(ask)).await;
    if output.is_err() {
        tracing::warn!("systemd did not say whether the machine is shutting down");
    }
    matches!(output, Ok(Ok(Ok(output))) if output.stdout.trim_ascii() == b"stopping")
}

/// Takes the node's tasks out of load balancing while they still answer.
pub(crate) async fn withdraw(node: &Node) {
    match timeout(ANNOUNCE_TIME_MAX, node.announce_shutdown()).await {
        Ok(Ok(())) => {
            tracing::info!("the machine is shutting down; its tasks get no new connections");
            sleep(DRAIN_TIME).await;
        }
        Ok(Err(reason)) => tracing::info!(%reason, "the machine is shutting down unannounced"),
        Err(_) => tracing::warn!("the machine is shutting down, and no manager confirmed it"),
    }
}
