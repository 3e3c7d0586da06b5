//! Containers that the cluster no longer knows, as after a restore.

use bollard::models::{ContainerSummary, ContainerSummaryStateEnum as State};
use executor::{ExecError, LABEL_NODE_ID, LABEL_SERVICE_ID, LABEL_SERVICE_NAME, TaskContainer};
use types::TaskId;

use super::Lifecycle;
use crate::volumes::is_anonymous;

impl Lifecycle {
    pub(crate) async fn task_containers(&self) -> Result<Vec<TaskContainer>, ExecError> {
        let listed = self.list(LABEL_NODE_ID.to_owned()).await?;
        Ok(listed.iter().filter_map(to_task_container).collect())
    }

    /// Removes a task, but keeps its container if that has anonymous volumes. The container shows
    /// whose volumes they are, and protects them from `docker volume prune`.
    pub(crate) async fn remove_keeping_data(&self, task: TaskId) -> Result<(), ExecError> {
        let listed = self.listed(task).await?;
        let Some(container) = listed.filter(has_anonymous_data) else {
            return self.remove(task).await;
        };
        tracing::warn!(
            container = name(&container),
            "the cluster no longer knows this task; keeping its stopped container because it has \
             anonymous volumes"
        );
        self.tasks.forget(task);
        self.networks.set_process(task, None);
        self.files.forget(task).map_err(|error| {
            ExecError::retry(format!("cannot remove secret and config files: {error}"))
        })
    }
}

fn name(container: &ContainerSummary) -> &str {
    let first = container.names.iter().flatten().next();
    first.map_or("", |name| name.trim_start_matches('/'))
}

fn to_task_container(container: &ContainerSummary) -> Option<TaskContainer> {
    let label = |key| container.labels.as_ref()?.get(key);
    Some(TaskContainer {
        name: name(container).to_owned(),
        node: label(LABEL_NODE_ID)?.parse().ok()?,
        service: label(LABEL_SERVICE_ID).and_then(|id| id.parse().ok()),
        service_name: label(LABEL_SERVICE_NAME).cloned().unwrap_or_default(),
        is_running: matches!(
            container.state,
            Some(State::RUNNING | State::PAUSED | State::RESTARTING)
        ),
    })
}

/// Whether a container may have written to an anonymous volume. One that never ran has not.
fn has_anonymous_data(container: &ContainerSummary) -> bool {
    let mounts = container.mounts.iter().flatten();
    let mut names = mounts.filter_map(|mount| mount.name.as_deref());
    container.state != Some(State::CREATED) && names.any(is_anonymous)
}
