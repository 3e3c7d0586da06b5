//! Changes that are tried before they are made.

use wire::swarm::v1::proposed_change::Change;
use wire::swarm::v1::{CheckChangesResponse, ProposedChange};

use crate::client::{Client, call};
use crate::error::Result;

/// Asks the managers which of these changes they would refuse, and what they find doubtful.
///
/// # Errors
/// If they cannot be asked.
pub async fn check(client: &Client, changes: Vec<Change>) -> Result<CheckChangesResponse> {
    let proposed: Vec<_> = changes
        .into_iter()
        .map(|change| ProposedChange {
            change: Some(change),
        })
        .collect();
    call(
        "check the changes",
        client.cluster().check_changes(tokio_stream::iter(proposed)),
    )
    .await
}
