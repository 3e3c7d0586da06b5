//! The workload clients, and the final client that waits for convergence.

use std::sync::Arc;
use std::time::Duration;

use invariants::check_converged;
use tokio::time::{sleep, timeout};
use torture::{ApiClient, Client, ConnectFuture, Endpoints, Workload};
use transport::Dialer;
use types::TaskState;

use crate::nodes::{HostResult, Testbed};

const CONNECT_TIME_MAX: Duration = Duration::from_secs(5);
const POLL_PERIOD: Duration = Duration::from_millis(500);

/// Returns the simulated time since the start of the run.
pub(crate) fn elapsed() -> Duration {
    turmoil::sim_elapsed().unwrap_or_default()
}

/// The managers' endpoints on the simulated network.
pub(crate) struct SimulatedEndpoints(pub(crate) Arc<Testbed>);

impl SimulatedEndpoints {
    /// Connects with the first manager's certificate, because control calls need a manager's role.
    async fn connect(&self, via: usize) -> anyhow::Result<ApiClient> {
        let dialer = Dialer::member(self.0.credentials(0).await?);
        let addr = self.0.hosts[via].address();
        let channel = timeout(CONNECT_TIME_MAX, dialer.connect(&addr)).await??;
        Ok(ApiClient::over(channel, ""))
    }
}

impl Endpoints for SimulatedEndpoints {
    fn count(&self) -> usize {
        self.0.managers().count()
    }

    fn open(&self, via: usize) -> ConnectFuture<'_> {
        Box::pin(async move { self.connect(via).await.ok() })
    }
}

/// Runs two clients on one host until `end`.
pub(crate) async fn run_all([one, other]: [Client; 2], end: Duration) -> HostResult {
    let is_over = || elapsed() >= end;
    tokio::join!(one.run(is_over), other.run(is_over));
    Ok(())
}

/// Waits for convergence after healing, and reads all objects through every manager.
pub(crate) async fn last(
    testbed: Arc<Testbed>,
    workload: Arc<Workload>,
    begin: Duration,
) -> HostResult {
    sleep(begin.saturating_sub(elapsed())).await;
    for via in 0..workload.endpoints.count() {
        while !has_converged(&testbed, &workload, via).await {
            sleep(POLL_PERIOD).await;
        }
        workload.read_all(via).await?;
    }
    Ok(())
}

/// Returns whether all services have converged, both in the cluster state and on the nodes.
async fn has_converged(testbed: &Testbed, workload: &Workload, via: usize) -> bool {
    let Some(mut api_client) = workload.endpoints.open(via).await else {
        return false;
    };
    let Ok(Ok(state)) = timeout(CONNECT_TIME_MAX, api_client.cluster_state()).await else {
        return false;
    };
    let running = state.tasks().iter();
    let running = running.filter(|t| t.status.state == TaskState::Running);
    let engines = testbed.hosts.iter().map(|h| h.executor.engine().running_count());
    check_converged(&state).is_ok() && running.count() == engines.sum::<usize>()
}
