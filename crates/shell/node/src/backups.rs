//! Runs the node's backups and restores beside its agent.

use std::path::Path;

use agent::Agent;
use tokio::task::JoinHandle;
use tokio_util::sync::{CancellationToken, DropGuard};

use crate::config::NodeConfig;

/// The runner of operations on volumes.
pub(crate) struct Backups {
    task: JoinHandle<()>,
    stop: DropGuard,
}

impl Backups {
    /// Starts the runner, which keeps its journals below the agent's directory.
    pub(crate) fn start(
        config: &NodeConfig,
        worker_dir: &Path,
        agent: &Agent,
        stop: &CancellationToken,
    ) -> Self {
        let config = backup_runner::Config {
            executor: config.executor.clone(),
            dir: worker_dir.join("operations"),
            session: agent.channel(),
        };
        let stop = stop.child_token();
        Self {
            task: tokio::spawn(backup_runner::run(config, stop.clone())),
            stop: stop.drop_guard(),
        }
    }

    /// Runs for as long as `work`, and then waits until paused containers have been resumed.
    pub(crate) async fn during<T>(self, work: impl Future<Output = T>) -> T {
        let ended = work.await;
        drop(self.stop);
        let _its_journals_remain = self.task.await;
        ended
    }
}
