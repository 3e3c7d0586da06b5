//! Validates changes on the managers without applying them.

use wire::swarm::v1::proposed_change::Change;
use wire::swarm::v1::{CheckChangesResponse, ProposedChange};

use crate::client::{Client, call};
use crate::error::Result;

/// Returns the errors and warnings that these changes would cause.
///
/// # Errors
/// Fails if the request fails.
pub async fn check(client: &Client, changes: Vec<Change>) -> Result<CheckChangesResponse> {
    let proposed: Vec<_> =
        changes.into_iter().map(|change| ProposedChange { change: Some(change) }).collect();
    let request = rpc::admission::from_full_client(tokio_stream::iter(proposed));
    call("check the changes", client.cluster().check_changes(request)).await
}
