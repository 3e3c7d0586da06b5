//! Runs the container of a member in the network namespace of its owner's container.
//!
//! A member never has a network of its own, and never outlives the container that it has joined.
//! It is stopped before its owner, because a VPN client removes its tunnel when it is asked to
//! stop. All of this works without a manager.
//!
//! The *owner* is the task that shares its namespace, and a *member* is a task that joins it.

use std::sync::Arc;
use std::time::Duration;

use bollard::models::{ContainerCreateBody, ContainerInspectResponse, ContainerSummary};
use bollard::query_parameters::RemoveContainerOptionsBuilder;
use executor::{ExecError, LABEL_SERVICE_NAME, TaskRun};
use futures_util::future::{join_all, try_join_all};
use tokio::time::{Instant, sleep, timeout};
use types::TaskId;
use types::message::WAITS_FOR_OWNER;
use types::shared_network::{self, LABEL, SHAREABLE};

use super::{KILL_TIMEOUT, Lifecycle};
use crate::engine::is_not_found;
use crate::inspect::{Phase, task_of};
use crate::tasks::Entry;

/// What precedes a container's ID in the engine's network mode.
const CONTAINER_PREFIX: &str = "container:";

/// How long a member waits for its owner before its status says so.
const OWNER_TIMEOUT: Duration = Duration::from_secs(10);

/// The interval at which a waiting member looks for its owner.
const OWNER_RECHECK_INTERVAL: Duration = Duration::from_millis(500);

/// Returns the ID of the container whose network namespace an inspected container has joined.
pub(super) fn joined_container(inspect: &ContainerInspectResponse) -> Option<String> {
    let mode = inspect.host_config.as_ref()?.network_mode.as_ref()?;
    mode.strip_prefix(CONTAINER_PREFIX).map(str::to_owned)
}

impl Lifecycle {
    /// Waits for the owner of a member, and puts the create request into its namespace.
    pub(super) async fn join_owner(
        &self,
        run: &TaskRun,
        body: &mut ContainerCreateBody,
    ) -> Result<(), ExecError> {
        let until = Instant::now() + OWNER_TIMEOUT;
        let owner = loop {
            match self.owner(run).await {
                Err(_) if Instant::now() < until => sleep(OWNER_RECHECK_INTERVAL).await,
                found => break found?,
            }
        };
        if let Some(id) = owner {
            let host = body.host_config.get_or_insert_default();
            host.network_mode = Some(format!("{CONTAINER_PREFIX}{id}"));
        }
        Ok(())
    }

    /// Returns the container that a task can join now, or `None` if it is not a member.
    async fn owner(&self, run: &TaskRun) -> Result<Option<String>, ExecError> {
        let spec = &run.task.service_spec;
        let Some(name) = shared_network::joined(spec) else {
            return Ok(None);
        };

        let needs_health = shared_network::waits_for_health(spec);
        let mut listed = self.list(format!("{LABEL_SERVICE_NAME}={name}")).await?;
        listed.retain(|container| self.is_shareable(container));
        // During a start-first update, the newest container is the one that stays.
        listed.sort_by_key(|container| container.created);

        let mut condition = "runs";
        for id in listed.into_iter().rev().filter_map(|container| container.id) {
            match self.inspect(&id).await?.as_ref().map(Phase::of) {
                Some(Phase::Starting(_)) if needs_health => condition = "is healthy",
                Some(Phase::Starting(_) | Phase::Running(_)) => return Ok(Some(id)),
                _ => {}
            }
        }

        Err(ExecError::retry(format!(
            "{WAITS_FOR_OWNER}{name}, whose network namespace it joins, {condition} on this node"
        )))
    }

    /// Whether this is the running container of an owner's task that is not being stopped. Labels
    /// alone do not show that, because an image that was committed from a container has them too.
    fn is_shareable(&self, container: &ContainerSummary) -> bool {
        let mode = container.labels.as_ref().and_then(|all| all.get(LABEL));
        let entry = task_of(container).and_then(|task| self.tasks.get(task));
        mode.is_some_and(|mode| mode == SHAREABLE)
            && matches!(Phase::listed(container), Phase::Running(_))
            && entry.is_some_and(|entry| entry.container() == container.id && !entry.is_closing())
    }

    /// Removes a member's container that has not started, if its owner has been replaced since it
    /// was created. The caller must hold the entry's operation lock.
    ///
    /// # Errors
    /// [`ExecError::NotFound`] if the container must be created again.
    pub(super) async fn check_owner(&self, run: &TaskRun, entry: &Entry) -> Result<(), ExecError> {
        let task = run.id();
        if shared_network::joined(&run.task.service_spec).is_none() {
            return Ok(());
        }

        // This records the joined container before the check, so a stopping owner finds the member.
        self.phase(task).await?;
        let owner = self.owner(run).await;
        let Some(id) = entry.container() else {
            return Ok(());
        };
        if owner.is_ok_and(|owner| owner == entry.joined()) {
            return Ok(());
        }

        let options = RemoveContainerOptionsBuilder::default().force(true).v(true);
        let docker = self.engine.docker();
        if let Err(error) = docker.remove_container(&id, Some(options.build())).await
            && !is_not_found(&error)
        {
            return Err(self.engine.query_error("cannot remove the container", &error));
        }

        entry.set_container(None);
        entry.observed().never_ran = true;
        Err(ExecError::NotFound(task))
    }

    /// Whether a container has joined one that no longer runs. Without an answer from the engine,
    /// it is assumed to run.
    pub(super) async fn has_lost_owner(&self, entry: &Entry) -> bool {
        let Some(id) = entry.joined() else {
            return false;
        };
        // An owner that was restarted by hand runs, but in a new namespace.
        let has_ended = |owner: Arc<Entry>| owner.observed().is_terminated;
        let is_gone = |inspect: Option<ContainerInspectResponse>| {
            inspect.is_none_or(|inspect| matches!(Phase::of(&inspect), Phase::Ended { .. }))
        };
        self.tasks.with_container(&id).is_some_and(has_ended)
            || self.inspect(&id).await.is_ok_and(is_gone)
    }

    /// Stops a member because its owner has ended or is about to.
    pub(super) async fn stop_member(&self, task: TaskId) -> Result<(), ExecError> {
        // A start in progress comes first. A member that has not started joins the next owner.
        self.after_start(task).await?;
        match self.phase(task).await? {
            None | Some(Phase::Created | Phase::Ended { .. }) => Ok(()),
            Some(_) => {
                self.tasks.entry(task).observed().has_lost_owner = true;
                self.signal_container(task, None).await
            }
        }
    }

    /// Keeps new members out of a task's container, and stops those that have joined it.
    pub(super) async fn stop_members(&self, owner: TaskId) -> Result<(), ExecError> {
        let members = self.close(owner).into_iter();
        try_join_all(members.map(|(task, _)| self.stop_member(task))).await?;
        Ok(())
    }

    /// Kills the members of a task's container. One that survives must not keep the owner alive.
    pub(super) async fn kill_members(&self, owner: TaskId) {
        let members = self.close(owner).into_iter();
        let ids = members.filter_map(|(_, member)| {
            member.observed().has_lost_owner = true;
            member.container()
        });
        let ids: Vec<_> = ids.collect();
        let kills = join_all(ids.iter().map(|id| self.send_kill(id)));
        let _killed_or_late = timeout(KILL_TIMEOUT, kills).await;
    }

    /// Marks an owner as stopping, so that no new member joins it. Returns its current members.
    fn close(&self, owner: TaskId) -> Vec<(TaskId, Arc<Entry>)> {
        let entry = self.tasks.entry(owner);
        entry.observed().is_stopping = true;
        self.tasks.members_of(&entry)
    }
}
