//! Starts a backup, restore or move, and follows it until it ends.

use manager_client::operation;
use wire::swarm::v1::{OperationPhase, OperationStatus, StartOperationRequest};

use crate::client::{Client, call};
use crate::error::{CliError, Result};
use crate::out::{self, human};

pub(super) use manager_client::operation::list as list_operations;

/// Starts an operation, and waits until it has succeeded.
pub(crate) async fn perform(
    client: &Client,
    attempt: &str,
    request: StartOperationRequest,
) -> Result<OperationStatus> {
    let started = start(client, attempt, request).await?;
    follow(client, attempt, started).await
}

/// Starts an operation, and prints the leader's warning about it.
pub(crate) async fn start(
    client: &Client,
    attempt: &str,
    request: StartOperationRequest,
) -> Result<OperationStatus> {
    let started = call(attempt, client.backups().start(request)).await?;
    if !started.warning.is_empty() {
        out::note_with_hints(&format!("warning: {}", started.warning));
    }
    Ok(started)
}

/// Starts an operation once the running backups of its volumes have ended.
pub(crate) async fn start_after_backups(
    client: &Client,
    attempt: &str,
    request: &StartOperationRequest,
) -> Result<OperationStatus> {
    let note = |running: &OperationStatus| {
        out::note(&format!("waiting for backup {:.12}, which is already running", running.id));
    };
    operation::start_after_backups(client, attempt, request, note).await
}

/// Waits until an operation has succeeded.
pub(crate) async fn follow(
    client: &Client,
    attempt: &str,
    status: OperationStatus,
) -> Result<OperationStatus> {
    let mut last_line = None::<String>;
    let report = |status: &OperationStatus| {
        if let Some(line) = describe_step(status).filter(|line| last_line.as_ref() != Some(line)) {
            out::note(last_line.insert(line));
        }
    };
    operation::follow(client, attempt, status, report).await
}

/// Waits until the operation with this ID has succeeded.
pub(super) async fn follow_id(client: &Client, attempt: &str, id: &str) -> Result<OperationStatus> {
    let found = list_operations(client, id).await?.pop();
    let missing = || CliError::NoSuch { kind: "operation", wanted: id.to_owned() };
    follow(client, attempt, found.ok_or_else(missing)?).await
}

fn describe_step(status: &OperationStatus) -> Option<String> {
    let OperationStatus { id, hostname: node, .. } = status;
    let kind = status.kind.as_str();
    let message = status.outcome.as_ref().map_or("", |outcome| &outcome.message);

    match (kind, status.phase()) {
        // It waits for a member of a set.
        (_, OperationPhase::Stopping) if !message.is_empty() => Some(format!("{kind}: {message}")),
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
        ("undelete" | "removal", OperationPhase::Stopping) => {
            Some("stopping the volume's tasks".to_owned())
        }
        ("removal", OperationPhase::Swapping) => Some(format!("saving the data on node {node}")),
        (_, OperationPhase::Stopping) => Some("downloaded; stopping the volume's tasks".to_owned()),
        _ => None,
    }
}

/// Describes the progress of a move's live copy.
pub(super) fn progress(operation: &OperationStatus) -> Option<String> {
    let outcome = operation.outcome.as_ref()?;
    let [copied, total] = [outcome.copied_bytes, outcome.total_bytes].map(human::bytes);
    let is_copying = operation.phase() == OperationPhase::Running && outcome.total_bytes > 0;
    is_copying.then(|| {
        if outcome.copied_bytes < outcome.total_bytes {
            format!("copied {copied} of {total}")
        } else {
            format!("copied {total}; catching up with changes")
        }
    })
}
