//! Bounds the work that dry runs cause on the leader.

use std::sync::Arc;

use tokio::sync::{OwnedSemaphorePermit, Semaphore, oneshot};
use tonic::Status;

/// The number of dry runs at a time. Each holds its changes in memory, and others wait.
const CONCURRENT_MAX: usize = 4;

/// Admits a few dry runs at a time.
#[derive(Clone)]
pub(crate) struct DryRuns(Arc<Semaphore>);

impl Default for DryRuns {
    fn default() -> Self {
        Self(Arc::new(Semaphore::new(CONCURRENT_MAX)))
    }
}

impl DryRuns {
    /// Waits until a dry run may start. It counts as running until the permit is dropped.
    pub(crate) async fn admit(&self) -> Result<OwnedSemaphorePermit, Status> {
        let permit = self.0.clone().acquire_owned().await;
        permit.map_err(|_| Status::unavailable("the manager is stopping"))
    }
}

/// Runs a dry run on a blocking thread. The argument of `work` returns `true` once the returned
/// future has been dropped, which happens when the call ends.
pub(crate) async fn run<T: Send + 'static>(
    permit: OwnedSemaphorePermit,
    work: impl FnOnce(&dyn Fn() -> bool) -> T + Send + 'static,
) -> Result<T, Status> {
    let (sender, receiver) = oneshot::channel();
    tokio::task::spawn_blocking(move || {
        let result = work(&|| sender.is_closed());
        let _call_ended = sender.send(result);
        drop(permit);
    });
    let result = receiver.await;
    result.map_err(|_| Status::internal("the dry run failed"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn a_dry_run_ends_with_its_call_and_then_admits_the_next() {
        let dry_runs = DryRuns::default();
        let mut calls = Vec::new();
        for _ in 0..CONCURRENT_MAX {
            let (started, has_started) = oneshot::channel();
            let endless = move |is_canceled: &dyn Fn() -> bool| {
                started.send(()).unwrap();
                while !is_canceled() {
                    std::thread::yield_now();
                }
            };
            calls.push(tokio::spawn(run(dry_runs.admit().await.unwrap(), endless)));
            has_started.await.unwrap();
        }
        assert_eq!(dry_runs.0.available_permits(), 0);
        calls.iter().for_each(tokio::task::JoinHandle::abort);
        let permit = dry_runs.admit().await.unwrap();
        assert!(!run(permit, |is_canceled| is_canceled()).await.unwrap());
    }
}
