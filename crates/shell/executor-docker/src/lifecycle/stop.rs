//! Stops, kills and removes the containers of tasks.

use std::time::Duration;

use bollard::errors::Error;
use bollard::query_parameters::{
    KillContainerOptionsBuilder, RemoveContainerOptionsBuilder, StopContainerOptions,
};
use executor::ExecError;
use tokio::time::timeout;
use types::message::UNHEALTHY;
use types::{TaskId, defaults};

use super::{KILL_TIMEOUT, Lifecycle, OUTAGE_RECHECK_INTERVAL, RECHECK_INTERVAL, wait_for_change};
use crate::engine::{is_conflict, is_not_found};
use crate::inspect::Phase;
use crate::spec;

impl Lifecycle {
    pub(crate) async fn stop(
        &self,
        task: TaskId,
        grace: Option<Duration>,
    ) -> Result<(), ExecError> {
        self.networks.drain(task).await;
        self.signal(task, grace).await
    }

    /// Stops the containers that share the task's network namespace, and then its own.
    async fn signal(&self, task: TaskId, grace: Option<Duration>) -> Result<(), ExecError> {
        self.after_start(task).await?;
        Box::pin(self.stop_members(task)).await?;
        self.signal_container(task, grace).await
    }

    /// Sends the stop signal, and kills after the grace period: the container's, if none is given.
    pub(super) async fn signal_container(
        &self,
        task: TaskId,
        grace: Option<Duration>,
    ) -> Result<(), ExecError> {
        if let Some(id) = self.after_start(task).await? {
            let docker = self.engine.docker_for_stop();
            let options = grace.map(|_| StopContainerOptions {
                t: i32::try_from(spec::stop_timeout_secs(grace)).ok(),
                signal: None,
            });
            let stop = docker.stop_container(&id, options);
            self.ignore_harmless("cannot stop the container", stop.await.map(drop))?;
        }
        self.wait_until_stopped(task).await
    }

    pub(crate) async fn kill(&self, task: TaskId) -> Result<(), ExecError> {
        let Some(id) = self.after_start(task).await? else {
            return self.wait_until_stopped(task).await;
        };
        Box::pin(self.kill_members(task)).await;
        let killed = timeout(KILL_TIMEOUT, self.kill_container(task, &id)).await;
        killed.unwrap_or_else(|_| {
            Err(ExecError::retry(format!("the container {id} does not die of SIGKILL")))
        })
    }

    /// Stops an unhealthy container. If it cannot be killed, the error is permanent, so that the
    /// task is replaced and does not count as running.
    pub(super) async fn stop_unhealthy(
        &self,
        task: TaskId,
        grace: Duration,
    ) -> Result<(), ExecError> {
        self.record_unhealthy(task).await?;
        let limit = grace.saturating_add(defaults::STOP_SLACK);
        if let Ok(stopped) = timeout(limit, self.signal(task, None)).await {
            return stopped;
        }
        let Err(error) = self.kill(task).await else {
            return Ok(());
        };
        // If the engine is unreachable, return that temporary error instead.
        self.phase(task).await?;
        Err(ExecError::rejected(format!("{UNHEALTHY}, and it does not die: {error}")))
    }

    pub(super) async fn send_kill(&self, id: &str) -> Result<(), Error> {
        let options = KillContainerOptionsBuilder::default().signal("SIGKILL").build();
        self.engine.docker().kill_container(id, Some(options)).await
    }

    async fn kill_container(&self, task: TaskId, id: &str) -> Result<(), ExecError> {
        self.ignore_harmless("cannot kill the container", self.send_kill(id).await)?;
        self.wait_until_stopped(task).await
    }

    /// Waits for any start in progress, and returns the task's container.
    pub(super) async fn after_start(&self, task: TaskId) -> Result<Option<String>, ExecError> {
        let entry = self.tasks.entry(task);
        let _after_start = entry.operation_lock.lock().await;
        self.container(task).await
    }

    /// Ignores the harmless errors of a stop or kill. The engine continues a stop that timed out,
    /// and rejects one for a container that is stopped or removed.
    fn ignore_harmless(&self, context: &str, result: Result<(), Error>) -> Result<(), ExecError> {
        match result {
            Ok(()) | Err(Error::RequestTimeoutError) => Ok(()),
            Err(error) if is_conflict(&error) || is_not_found(&error) => Ok(()),
            Err(error) => Err(self.engine.operation_error(context, &error)),
        }
    }

    /// Waits until the task's container is not running.
    async fn wait_until_stopped(&self, task: TaskId) -> Result<(), ExecError> {
        let entry = self.tasks.entry(task);
        let mut changes = entry.subscribe();
        loop {
            changes.mark_unchanged();
            match self.phase(task).await? {
                None | Some(Phase::Created | Phase::Ended { .. }) => break,
                Some(_) => wait_for_change(&mut changes, RECHECK_INTERVAL).await,
            }
        }
        // If the container is started after all, its files must be written again.
        entry.take_fresh();
        self.mark_terminated(task, &changes);
        Ok(())
    }

    /// Removes the secrets and configs of a terminated task, whose container may remain for a long
    /// time. `remove` retries and reports any failure.
    pub(super) fn clear_files(&self, task: TaskId) {
        if let Err(error) = self.files.remove(task) {
            tracing::warn!(%task, %error, "cannot remove the files of secrets and configs");
        }
    }

    pub(crate) async fn remove(&self, task: TaskId) -> Result<(), ExecError> {
        let entry = self.tasks.entry(task);
        let _after_start = entry.operation_lock.lock().await;

        let mut changes = entry.subscribe();
        loop {
            changes.mark_unchanged();
            let Some(id) = self.container(task).await? else {
                break;
            };

            // Anonymous volumes are removed with their container.
            let options = RemoveContainerOptionsBuilder::default().force(true).v(true).build();
            match self.engine.docker().remove_container(&id, Some(options)).await {
                Ok(()) => break,
                Err(error) if is_not_found(&error) => break,
                // Another removal is in progress.
                Err(error) if is_conflict(&error) => {
                    wait_for_change(&mut changes, OUTAGE_RECHECK_INTERVAL).await;
                }
                Err(error) => {
                    return Err(self.engine.operation_error("cannot remove the container", &error));
                }
            }
        }

        self.copies.collect(&self.engine);
        self.tasks.forget(task);
        self.networks.set_process(task, None);
        self.files.forget(task).map_err(|error| {
            ExecError::retry(format!("cannot remove the files of secrets and configs: {error}"))
        })
    }
}
