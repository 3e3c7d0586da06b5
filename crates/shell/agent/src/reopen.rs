//! Keeps the auxiliary streams of a session open.

use rpc::compat;
use tokio::time::sleep;

use crate::limits::STREAM_RETRY_DELAY;

/// Reopens a stream whenever it breaks. Never returns, so that a failure does not end the session.
pub(crate) async fn keep_open<F: Future<Output = Result<(), tonic::Status>>>(
    what: &str,
    listen: impl Fn() -> F,
) {
    loop {
        match listen().await {
            // The manager does not support this stream.
            Err(status) if compat::is_unknown_call(&status) => {
                return std::future::pending().await;
            }
            Err(status) => tracing::debug!(reason = status.message(), "{what} were cut off"),
            Ok(()) => {}
        }
        sleep(STREAM_RETRY_DELAY).await;
    }
}
