//! The workload clients, and the final client that waits for convergence.

use std::sync::Arc;
use std::time::Duration;

use invariants::as_desired;
use tokio::time::{sleep, timeout};
use torture::{Caller, Client, Doors, Opened, Scene};
use transport::Dialer;
use types::TaskState;

use crate::nodes::{Ended, Stage};

const CONNECT_TIME_MAX: Duration = Duration::from_secs(5);
const LOOK_PERIOD: Duration = Duration::from_millis(500);

/// Returns the simulated time since the start of the run.
pub(crate) fn elapsed() -> Duration {
    turmoil::sim_elapsed().unwrap_or_default()
}

/// The managers' endpoints on the simulated network.
pub(crate) struct SimulatedDoors(pub(crate) Arc<Stage>);

impl SimulatedDoors {
    /// Connects with the first manager's certificate, because control calls need a manager's role.
    async fn connect(&self, via: usize) -> anyhow::Result<Caller> {
        let dialer = Dialer::member(self.0.credentials(0).await?);
        let addr = self.0.hosts[via].address();
        let channel = timeout(CONNECT_TIME_MAX, dialer.connect(&addr)).await??;
        Ok(Caller::over(channel, ""))
    }
}

impl Doors for SimulatedDoors {
    fn count(&self) -> usize {
        self.0.managers().count()
    }

    fn open(&self, via: usize) -> Opened<'_> {
        Box::pin(async move { self.connect(via).await.ok() })
    }
}

/// Runs two clients on one host until `end`.
pub(crate) async fn run_all([one, other]: [Client; 2], end: Duration) -> Ended {
    let is_over = || elapsed() >= end;
    tokio::join!(one.run(is_over), other.run(is_over));
    Ok(())
}

/// Waits for convergence after healing, and reads all objects through every manager.
pub(crate) async fn last(stage: Arc<Stage>, scene: Arc<Scene>, begin: Duration) -> Ended {
    sleep(begin.saturating_sub(elapsed())).await;
    for via in 0..scene.doors.count() {
        while !is_settled(&stage, &scene, via).await {
            sleep(LOOK_PERIOD).await;
        }
        scene.read_all(via).await?;
    }
    Ok(())
}

/// Returns whether all services have converged, both in the cluster state and on the nodes.
async fn is_settled(stage: &Stage, scene: &Scene, via: usize) -> bool {
    let Some(mut caller) = scene.doors.open(via).await else {
        return false;
    };
    let Ok(Ok(state)) = timeout(CONNECT_TIME_MAX, caller.tables()).await else {
        return false;
    };
    let running = state.tasks().iter();
    let running = running.filter(|t| t.status.state == TaskState::Running);
    let engines = stage
        .hosts
        .iter()
        .map(|h| h.executor.engine().running_count());
    as_desired(&state).is_ok() && running.count() == engines.sum::<usize>()
}
