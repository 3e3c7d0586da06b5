//! Limits how many containers are created or started concurrently.

use std::pin::pin;
use std::time::Duration;

use tokio::sync::Semaphore;
use tokio::time::timeout;

/// The concurrency limit. Measured on Docker 20.10 with two cores: one at a time is 1.7 times
/// slower, and sixteen gain little over eight but starve running tasks.
const PERMITS: usize = 8;

/// How long a call may hold its permit. A longer call is stuck, for example on a mount whose server
/// is gone, and must not block the others.
const PERMIT_TIMEOUT: Duration = Duration::from_secs(5);

/// Limits the concurrency of expensive engine calls.
#[derive(Debug)]
pub(crate) struct CallLimiter(Semaphore);

impl Default for CallLimiter {
    fn default() -> Self {
        Self(Semaphore::new(PERMITS))
    }
}

impl CallLimiter {
    /// Waits for a permit, and runs the call without a timeout.
    pub(crate) async fn call<T>(&self, call: impl Future<Output = T>) -> T {
        let permit = self.0.acquire().await;
        let mut call = pin!(call);
        if let Ok(response) = timeout(PERMIT_TIMEOUT, &mut call).await {
            return response;
        }
        drop(permit);
        call.await
    }
}
