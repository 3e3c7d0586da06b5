//! Keeps a stream open beside a session.

use tokio::time::sleep;
use tonic::Code;

use crate::limits::STREAM_RETRY_PAUSE;

/// Opens a stream beside a session anew whenever it breaks. Never ends: it must not cost the
/// session.
pub(crate) async fn anew<F: Future<Output = Result<(), tonic::Status>>>(
    what: &str,
    listen: impl Fn() -> F,
) {
    loop {
        match listen().await {
            // A manager that does not offer it.
            Err(status) if status.code() == Code::Unimplemented => {
                return std::future::pending().await;
            }
            Err(status) => tracing::debug!(reason = status.message(), "{what} were cut off"),
            Ok(()) => {}
        }
        sleep(STREAM_RETRY_PAUSE).await;
    }
}
