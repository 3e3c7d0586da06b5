//! Coordinates the start and stop of a task with the ingress proxy: readiness and draining.

use std::sync::Arc;
use std::time::Duration;

use executor::{BoxFuture, ExecError, Executor};
use tokio::time::{Instant, sleep};
use types::route::LABEL_PREFIX;
use types::task::ContainerStatus;
use types::{Task, TaskId};

const PROBE_PERIOD: Duration = Duration::from_millis(250);

/// After this time, the start fails temporarily, so that the task's status shows what it is waiting
/// for. The worker's retry continues the wait.
const STATUS_DELAY: Duration = Duration::from_secs(20);

/// The ingress proxy, as the source of requests to the node's tasks.
pub trait Traffic: Send + Sync + 'static {
    /// Returns whether a task must pass [`Self::probe`] before it counts as running.
    fn has_probes(&self, task: &Task) -> bool;

    /// Checks once whether a task is ready for requests. The error says what is awaited.
    fn probe<'a>(
        &'a self,
        task: &'a Task,
        container: &'a ContainerStatus,
    ) -> BoxFuture<'a, Result<(), String>>;

    /// Sends a task no new requests, and completes when its open ones have ended.
    fn drain(&self, task: TaskId) -> BoxFuture<'_, ()>;

    /// Returns the requests that the agent sends to the log keepers.
    fn request_log(&self) -> Arc<crate::RequestLog>;
}

/// Converts the labels that carry a task's routes to its node back into options.
pub(crate) fn with_routes(mut task: Task) -> Task {
    let is_route = |key: &String| key.starts_with(LABEL_PREFIX);
    if task.service_annotations().labels.keys().any(is_route) {
        let spec = Arc::make_mut(&mut task.service_spec);
        for (key, text) in spec.annotations.labels.extract_if(.., |key, _| is_route(key)) {
            let name = key[LABEL_PREFIX.len()..].to_owned();
            if let Ok(route) = text.parse() {
                spec.options.routes.insert(name, route);
            }
        }
    }
    task
}

/// Waits until a task that was started is ready for its routes, or has ended.
pub(crate) async fn wait_until_ready(
    traffic: &dyn Traffic,
    executor: &dyn Executor,
    task: &Task,
    container: &ContainerStatus,
) -> Result<(), ExecError> {
    let started_at = Instant::now();
    let probes = async {
        while let Err(reason) = traffic.probe(task, container).await {
            if started_at.elapsed() >= STATUS_DELAY {
                return Err(ExecError::Retry(reason));
            }
            sleep(PROBE_PERIOD).await;
        }
        Ok(())
    };

    tokio::select! {
        probed = probes => probed,
        exit = executor.wait(task.id) => Err(ExecError::Exited(exit?)),
    }
}
