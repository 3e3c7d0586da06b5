//! Why a container ended, and that it stays so.
//!
//! The engine keeps only the exit code, and a program that is told to stop ends with 0 like one
//! whose work is done.

use std::sync::Arc;
use std::time::Duration;

use bollard::models::ContainerSummary;
use bollard::query_parameters::InspectNetworkOptions;
use executor::{ExecError, Exit, ExitCause, LABEL_TASK, LABEL_TASK_NAME};
use tokio::sync::watch;
use tokio::time::timeout;
use types::{TaskId, Timestamp};

use super::{KILL_TIME_MAX, Lifecycle, RECHECK_INTERVAL};
use crate::engine::{is_conflict, is_not_found};
use crate::inspect::{self, Phase, task_of};
use crate::time;

/// How long after its end the engine may tell that it stopped a container.
const STOP_EVENT_TIME_MAX: Duration = Duration::from_secs(3);

/// Least time between two looks for containers that run again.
const LIST_PAUSE: Duration = Duration::from_millis(500);

impl Lifecycle {
    /// Notes that a container is about to be stopped for its health check, which may pass again
    /// before it has ended.
    pub(super) async fn note_unhealthy(&self, task: TaskId) -> Result<(), ExecError> {
        let entry = self.tasks.entry(task);
        let inspect = self.inspect(&entry.container().unwrap_or_default()).await?;
        let output = inspect.and_then(|inspect| inspect::failed_check(&inspect.state?));
        let output = output.unwrap_or_default();
        if let Err(error) = self.files.note_unhealthy(task, &output) {
            tracing::debug!(%task, %error, "only this process knows why the task is stopped");
        }
        entry.seen().unhealthy = Some(output);
        Ok(())
    }

    /// An end as the engine tells it, with the cause that is known here.
    pub(super) async fn explained(&self, task: TaskId, mut exit: Exit) -> Result<Exit, ExecError> {
        let seen = self.tasks.entry(task).seen().clone();
        if let Some(output) = seen.unhealthy.or_else(|| self.files.unhealthy(task)) {
            (exit.cause, exit.detail) = (ExitCause::Unhealthy, output);
        }
        if exit.cause != ExitCause::Ended {
            return Ok(exit);
        }
        if !seen.is_watched && exit.at.is_set() && exit.at < self.last_restart().await? {
            exit.cause = ExitCause::Interrupted;
        } else if exit.code == 0 && seen.is_signalled && self.was_stopped(task, exit.at).await {
            exit.cause = ExitCause::Stopped;
        }
        Ok(exit)
    }

    /// Whether the signal before an end was part of a stop. The engine tells just after the end.
    async fn was_stopped(&self, task: TaskId, ended: Timestamp) -> bool {
        let entry = self.tasks.entry(task);
        let mut nudges = entry.subscribe();
        let told = nudges.wait_for(|_| entry.seen().stopped_at >= Some(ended));
        timeout(STOP_EVENT_TIME_MAX, told).await.is_ok()
    }

    /// The last start that no container outlived: that of the engine, which makes its default
    /// network anew then, or with `live-restore` that of the machine.
    async fn last_restart(&self) -> Result<Timestamp, ExecError> {
        let boot = self.engine.address.is_local().then(boot_time).flatten();
        let boot = boot.unwrap_or_default();
        if self.info().await?.live_restore_enabled == Some(true) {
            return Ok(boot);
        }
        let docker = self.engine.docker();
        match docker
            .inspect_network("bridge", None::<InspectNetworkOptions>)
            .await
        {
            Ok(bridge) => Ok(time::parse(&bridge.created.unwrap_or_default())),
            Err(error) if is_not_found(&error) => Ok(boot),
            Err(error) => Err(self.engine.unclear("cannot look at the network", &error)),
        }
    }

    /// Notes that a task has ended for good; `nudges` are those since that was seen.
    pub(super) fn close(&self, task: TaskId, nudges: &watch::Receiver<u64>) {
        self.tasks.entry(task).seen().is_over = true;
        if nudges.has_changed().unwrap_or_default() {
            self.tasks.revived.notify_one();
        }
        self.networks.runs(task, None);
        self.clear_files(task);
    }

    /// Kills the containers of ended tasks that somebody starts again, for ever. There is no grace
    /// period: the next task of the slot may be using the same volumes.
    pub(crate) async fn kill_revived(self: Arc<Self>) {
        loop {
            let _due = timeout(RECHECK_INTERVAL, self.tasks.revived.notified()).await;
            if !self.tasks.has_ended_tasks() {
                continue;
            }
            if !self.kill_all_revived().await {
                self.tasks.revived.notify_one();
            }
            // Many tasks that end together cost few lists.
            tokio::time::sleep(LIST_PAUSE).await;
        }
    }

    /// Returns whether none is left.
    async fn kill_all_revived(&self) -> bool {
        let Ok(containers) = self.list(LABEL_TASK.to_owned()).await else {
            return false;
        };
        let revived = containers.iter().filter(|row| self.is_revived(row));
        let mut is_done = true;
        for id in revived.filter_map(|row| row.id.as_deref()) {
            match timeout(KILL_TIME_MAX, self.send_kill(id)).await {
                Ok(Ok(())) => tracing::warn!(
                    container = id,
                    "killed a container whose task had ended; restart tasks with \
                     `swarmctl service update --force`"
                ),
                // The list may be from before its end.
                Ok(Err(error)) if is_not_found(&error) || is_conflict(&error) => {}
                Ok(Err(_)) | Err(_) => is_done = false,
            }
        }
        is_done
    }

    /// An image committed from a task's container has its labels, so id or name must fit as well.
    fn is_revived(&self, container: &ContainerSummary) -> bool {
        let Some(entry) = task_of(container).and_then(|task| self.tasks.get(task)) else {
            return false;
        };
        let name = container
            .labels
            .as_ref()
            .and_then(|l| l.get(LABEL_TASK_NAME));
        let mut names = container.names.iter().flatten();
        let has_name = names.any(|own| own.strip_prefix('/') == name.map(String::as_str));
        let is_over = entry.seen().is_over;
        is_over
            && (has_name || entry.container() == container.id)
            && matches!(Phase::listed(container), Phase::Running(_))
    }
}

fn boot_time() -> Option<Timestamp> {
    let stat = std::fs::read_to_string("/proc/stat").ok()?;
    let secs = stat.lines().find_map(|line| line.strip_prefix("btime "))?;
    secs.parse().ok().map(Timestamp::from_secs)
}
