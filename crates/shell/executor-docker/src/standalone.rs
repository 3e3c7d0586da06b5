//! The task of a [standalone container](types::standalone). The task starts when a client creates
//! the container, and ends when a client removes it. This module never changes the container, so
//! the container survives if the cluster abandons the task.

use std::collections::HashMap;
use std::time::Duration;

use bollard::query_parameters::{ListContainersOptionsBuilder, WaitContainerOptionsBuilder};
use executor::{ExecError, Exit, Started};
use futures_util::StreamExt;
use tokio::time::{Instant, sleep};
use types::task::ContainerStatus;
use types::{TaskId, standalone};

use crate::engine::Engine;

/// How long the container may take to appear. Its creation can copy gigabytes into a volume.
const CREATE_TIMEOUT: Duration = Duration::from_secs(300);

/// The range of the polling interval. It starts short, because a client is waiting.
const PAUSE_MIN: Duration = Duration::from_millis(20);
const PAUSE_MAX: Duration = Duration::from_secs(1);

/// Waits until the container exists.
pub(crate) async fn wait_until_created(
    engine: &Engine,
    task: TaskId,
) -> Result<Started, ExecError> {
    let begun = Instant::now();
    while begun.elapsed() < CREATE_TIMEOUT {
        if let Some(container_id) = find(engine, task).await? {
            let container = ContainerStatus { container_id, ..ContainerStatus::default() };
            let ports = Vec::new();
            return Ok(Started { container, ports });
        }
        sleep((begun.elapsed() / 8).clamp(PAUSE_MIN, PAUSE_MAX)).await;
    }
    Err(ExecError::rejected("nobody made its container"))
}

/// Waits until the container is gone.
pub(crate) async fn wait_until_removed(engine: &Engine, task: TaskId) -> Result<Exit, ExecError> {
    let id = find(engine, task).await?.ok_or(ExecError::NotFound(task))?;
    let until_removed = WaitContainerOptionsBuilder::default().condition("removed").build();

    loop {
        // The wait also ends if the engine stops or the removal fails, so check the list.
        let docker = engine.docker();
        let _over = docker.wait_container(&id, Some(until_removed.clone())).next().await;
        if find(engine, task).await?.as_ref() != Some(&id) {
            return Ok(Exit::default());
        }
        sleep(PAUSE_MAX).await;
    }
}

async fn find(engine: &Engine, task: TaskId) -> Result<Option<String>, ExecError> {
    let label = format!("{}={task}", standalone::LABEL);
    let options = ListContainersOptionsBuilder::default()
        .all(true)
        .filters(&HashMap::from([("label", vec![label])]));
    let listed = engine.docker().list_containers(Some(options.build())).await;
    let listed =
        listed.map_err(|error| engine.query_error("cannot list the containers", &error))?;
    // Take the oldest match. If an image was committed from the container, later containers of that
    // image inherit the label.
    Ok(listed.into_iter().next_back().and_then(|found| found.id))
}
