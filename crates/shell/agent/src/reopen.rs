//! Keeps the auxiliary streams of a session open.

use tokio::time::sleep;

use crate::limits::STREAM_RETRY_DELAY;

/// Reopens a stream whenever it breaks. Never returns, so that a failure does not end the session.
pub(crate) async fn keep_open<F: Future<Output = Result<(), tonic::Status>>>(
    what: &str,
    listen: impl Fn() -> F,
) {
    loop {
        if let Err(status) = listen().await {
            tracing::debug!(reason = status.message(), "{what} were cut off");
        }
        sleep(STREAM_RETRY_DELAY).await;
    }
}
