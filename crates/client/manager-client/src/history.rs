//! Reads the logs and the history that the managers keep.

use tonic::{Response, Status};
use wire::swarm::v1 as pb;

use crate::client::{Client, call, map_transport_error};
use crate::error::{CliError, Result};

/// A manager ends a search after 30 seconds, and may first have waited for a keeper.
const SEARCH_TIMEOUT: std::time::Duration = std::time::Duration::from_secs(60);

/// Returns the settings, or `None` if the cluster keeps nothing, or the call fails.
pub async fn retention(client: &Client) -> Option<pb::LogRetention> {
    let mut history = client.history();
    let request = history.get_retention(pb::GetLogRetentionRequest::default());
    let retention = call("ask what is kept", Box::pin(request)).await.ok()?;
    (!retention.keepers.is_empty()).then_some(retention)
}

/// Awaits a call of `swarm.v1.History` that reads.
///
/// # Errors
/// If the call fails or takes too long.
pub async fn read<T>(request: impl Future<Output = Result<Response<T>, Status>>) -> Result<T> {
    let response = tokio::time::timeout(SEARCH_TIMEOUT, Box::pin(request)).await;
    let response = response.unwrap_or_else(|_| Err(Status::unavailable("no answer in time")));
    response.map(Response::into_inner).map_err(read_error)
}

/// Describes a failure of such a call, or of its stream.
pub fn read_error(status: Status) -> CliError {
    CliError::call("read the history", &map_transport_error(status))
}
