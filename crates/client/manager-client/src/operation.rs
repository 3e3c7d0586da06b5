//! Follows backups, restores and other operations on volumes.

use std::time::Duration;

use tokio::time::{Instant, sleep};
use types::generation::is_same_claim;
use wire::swarm::v1::{BackupSnapshot, ListOperationsRequest, OperationPhase, OperationStatus};

use crate::client::{Client, call};
use crate::error::{CliError, Result};

const POLL_PERIOD: Duration = Duration::from_millis(250);

/// How long the managers may be unavailable before a caller stops waiting.
const OUTAGE_TIMEOUT: Duration = Duration::from_secs(60);

/// Returns one operation, or all operations if `id` is empty.
///
/// # Errors
/// Fails if the operation is unknown, or no leader answers.
pub async fn list(client: &Client, id: &str) -> Result<Vec<OperationStatus>> {
    let mut backups = client.backups();
    let id = id.to_owned();
    let collect = async {
        let opened = backups.list_operations(ListOperationsRequest { id }).await?;
        let mut stream = opened.into_inner();
        let mut all = Vec::new();
        while let Some(operation) = stream.message().await? {
            all.push(operation);
        }
        Ok::<_, tonic::Status>(tonic::Response::new(all))
    };
    call("list operations", collect).await
}

/// Waits until an operation has succeeded. `observe` sees each status that is read.
///
/// # Errors
/// Fails if the operation fails, or the managers stay unavailable.
pub async fn follow(
    client: &Client,
    attempt: &str,
    mut status: OperationStatus,
    mut observe: impl FnMut(&OperationStatus),
) -> Result<OperationStatus> {
    let mut last_contact = Instant::now();
    loop {
        observe(&status);
        match status.phase() {
            OperationPhase::Done => return Ok(status),
            OperationPhase::Failed => {
                let why = status.outcome.unwrap_or_default().message;
                return Err(CliError::Failed(format!("cannot {attempt}: {why}")));
            }
            _ => sleep(POLL_PERIOD).await,
        }

        match list(client, &status.id).await {
            Ok(mut found) => {
                status = found.pop().unwrap_or(status);
                last_contact = Instant::now();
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

/// Says how a snapshot's data relates to the data that the volume has now, whose origin is `own`.
pub fn origin(snapshot: &BackupSnapshot, own: &str) -> &'static str {
    match snapshot.origin.as_str() {
        origin if origin.is_empty() || own.is_empty() => "unknown",
        origin if origin == own => "current",
        origin if is_same_claim(origin, own) => "earlier copy",
        _ => "other",
    }
}
