//! Starts a backup, restore or move, and follows it until it ends.

use std::time::Duration;

use tokio::time::{Instant, sleep};
use wire::swarm::v1::{
    ListOperationsRequest, OperationPhase, OperationStatus, StartOperationRequest,
};

use crate::client::{Client, call};
use crate::error::{CliError, Result};
use crate::listing::collect;
use crate::out::{self, human};

const POLL_PERIOD: Duration = Duration::from_millis(250);

/// How long the managers may be unavailable before a command stops waiting.
const OUTAGE_TIMEOUT: Duration = Duration::from_secs(60);

/// Starts an operation, and waits until it has succeeded.
pub(crate) async fn perform(
    client: &Client,
    attempt: &str,
    request: StartOperationRequest,
) -> Result<OperationStatus> {
    let started = call(attempt, client.backups().start(request)).await?;
    follow(client, attempt, started).await
}

/// Waits until an operation has succeeded.
pub(crate) async fn follow(
    client: &Client,
    attempt: &str,
    mut status: OperationStatus,
) -> Result<OperationStatus> {
    let (mut last_line, mut last_contact) = (None::<String>, Instant::now());
    loop {
        if let Some(line) = step(&status).filter(|line| last_line.as_ref() != Some(line)) {
            out::note(last_line.insert(line));
        }
        match status.phase() {
            OperationPhase::Done => return Ok(status),
            OperationPhase::Failed => {
                let why = status.outcome.unwrap_or_default().message;
                return Err(CliError::Failed(format!("cannot {attempt}: {why}")));
            }
            _ => sleep(POLL_PERIOD).await,
        }
        match list_operations(client, &status.id).await {
            Ok(mut found) => {
                (status, last_contact) = (found.pop().unwrap_or(status), Instant::now())
            }
            Err(error) if error.is_transient() && last_contact.elapsed() < OUTAGE_TIMEOUT => {}
            Err(error) if error.is_transient() => {
                let text = format!("{error}; operation {} continues", status.id);
                return Err(CliError::NotConverged(text));
            }
            Err(error) => return Err(error),
        }
    }
}

fn step(status: &OperationStatus) -> Option<String> {
    let (id, kind, node) = (&status.id, status.kind.as_str(), &status.hostname);
    match (kind, status.phase()) {
        ("backup" | "restore" | "verification", OperationPhase::Assigned) => {
            Some(format!("{kind} {id:.12} started on node {node}"))
        }
        ("backup" | "verification", OperationPhase::Running) => {
            Some(status.outcome.clone()?.message).filter(|waiting| !waiting.is_empty())
        }
        ("move", OperationPhase::Assigned) => Some(format!(
            "move {id:.12} started: {} from node {} to node {node}",
            status.moved_volumes.join(", "),
            status.source_hostname
        )),
        ("move", OperationPhase::Running) => progress(status),
        ("move", OperationPhase::Stopping) => Some("copied; stopping the tasks".to_owned()),
        ("move", OperationPhase::Swapping) => Some("copying the last changes".to_owned()),
        (_, OperationPhase::Stopping) => Some("downloaded; stopping the volume's tasks".to_owned()),
        _ => None,
    }
}

/// Returns one operation, or all operations if `id` is empty.
pub(super) async fn list_operations(client: &Client, id: &str) -> Result<Vec<OperationStatus>> {
    let (mut backups, id) = (client.backups(), id.to_owned());
    let opened = backups.list_operations(ListOperationsRequest { id });
    call("list operations", collect(opened)).await
}

/// Describes the progress of a move's live copy.
pub(super) fn progress(operation: &OperationStatus) -> Option<String> {
    let outcome = operation.outcome.as_ref()?;
    let [copied, total] = [outcome.copied_bytes, outcome.total_bytes].map(human::bytes);
    let is_copying = operation.phase() == OperationPhase::Running && outcome.total_bytes > 0;
    is_copying.then(|| match outcome.copied_bytes < outcome.total_bytes {
        true => format!("copied {copied} of {total}"),
        false => format!("copied {total}; catching up with changes"),
    })
}
