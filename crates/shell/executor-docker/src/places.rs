//! The few places in which containers are created and started.

use std::pin::pin;
use std::time::Duration;

use tokio::sync::Semaphore;
use tokio::time::timeout;

/// Containers being created or started at a time. Measured on Docker 20.10 with two cores: one at
/// a time is 1.7 times slower, sixteen gain little over eight and starve running tasks.
const PLACES: usize = 8;

/// How long a call may keep its place. One that takes longer does not work but hangs, say in a
/// mount whose server is gone, and must not stop the others.
const PLACE_TIME_MAX: Duration = Duration::from_secs(5);

/// Places for calls that burden the engine.
#[derive(Debug)]
pub(crate) struct Places(Semaphore);

impl Default for Places {
    fn default() -> Self {
        Self(Semaphore::new(PLACES))
    }
}

impl Places {
    /// Makes a call once there is a place, and waits for its answer however long that takes.
    pub(crate) async fn call<T>(&self, call: impl Future<Output = T>) -> T {
        let place = self.0.acquire().await;
        let mut call = pin!(call);
        if let Ok(answer) = timeout(PLACE_TIME_MAX, &mut call).await {
            return answer;
        }
        drop(place);
        call.await
    }
}
