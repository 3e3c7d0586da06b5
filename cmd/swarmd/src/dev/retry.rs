//! Repeats calls across elections. On a busy machine, the managers of the throw-away cluster can
//! miss each other's heartbeats.

use std::time::Duration;

use manager_client::error::CliError;

const PAUSE: Duration = Duration::from_millis(200);

/// Repeats an operation until it succeeds or fails for a lasting reason. The caller sets the time
/// limit.
pub(super) async fn across_elections<T>(
    mut operation: impl AsyncFnMut() -> Result<T, CliError>,
) -> Result<T, CliError> {
    loop {
        match operation().await {
            Err(error) if error.is_transient() => tokio::time::sleep(PAUSE).await,
            result => return result,
        }
    }
}
