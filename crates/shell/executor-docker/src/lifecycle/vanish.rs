//! Notices the end of a container whose engine cannot report it.
//!
//! An engine that restarts stops its containers and then does not answer for a while. Other nodes
//! would keep sending requests to those tasks until it is back.

use std::path::Path;
use std::time::Duration;

use executor::{Exit, ExitCause};
use tokio::time::timeout;
use types::TaskId;
use types::task::ContainerStatus;

use super::{Lifecycle, RECHECK_INTERVAL, wait_for_change};
use crate::tasks::Entry;

/// The interval between checks of a process while the engine's events are unreliable.
const POLL_INTERVAL: Duration = Duration::from_millis(250);

/// How long the engine may take to answer a ping. With socket activation, calls to an engine that
/// restarts wait instead of failing.
const PING_TIMEOUT: Duration = Duration::from_secs(2);

impl Lifecycle {
    /// Records the process of a running container if it is visible. If the engine is on another
    /// machine or in another PID namespace, the ID refers to an unrelated process.
    pub(super) fn record_process(&self, entry: &Entry, container: &ContainerStatus) {
        let is_visible = || {
            let groups = std::fs::read_to_string(format!("/proc/{}/cgroup", container.pid));
            groups.is_ok_and(|groups| groups.contains(&container.container_id))
        };
        if entry.observed().process.is_none() && self.engine.address.is_local() && is_visible() {
            entry.observed().process = Some(container.clone());
        }
    }

    /// See [`executor::Executor::vanished`].
    pub(crate) async fn vanished(&self, task: TaskId) -> Exit {
        let entry = self.tasks.entry(task);
        let mut changes = entry.subscribe();
        loop {
            changes.mark_unchanged();
            let observed = entry.observed().clone();
            let gone = observed.process.filter(|container| is_gone(container.pid));
            let is_in_doubt = gone.is_some() || observed.is_signalled || !observed.is_watched;

            if let Some(container) = gone
                && !self.is_engine_reachable().await
            {
                self.mark_terminated(task, &changes);
                return Exit {
                    code: -1,
                    cause: ExitCause::Interrupted,
                    container,
                    ..Exit::default()
                };
            }

            let pause = if is_in_doubt { POLL_INTERVAL } else { RECHECK_INTERVAL };
            wait_for_change(&mut changes, pause).await;
        }
    }

    async fn is_engine_reachable(&self) -> bool {
        let docker = self.engine.docker();
        matches!(timeout(PING_TIMEOUT, docker.ping()).await, Ok(Ok(_)))
    }
}

fn is_gone(pid: i32) -> bool {
    matches!(Path::new(&format!("/proc/{pid}")).try_exists(), Ok(false))
}
