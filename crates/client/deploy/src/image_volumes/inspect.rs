//! Asks the nodes which anonymous volumes the containers of a service have.

use manager_client::client::{Client, call};
use manager_client::error::{CliError, Result};
use manager_client::{list, node_engine, out};
use types::container::Mount;
use types::image_volume::{self, LABEL};
use types::level::IMAGE_VOLUMES;
use wire::api::list_tasks_request::Filters;
use wire::api::{Service, Task, TaskState};
use wire::swarm::v1::EngineRequest;

use crate::adoption::is_anonymous;
use crate::preserve::normalized;

/// What a node has told about the container of a task.
pub(crate) struct InspectedTask {
    pub(crate) slot: u64,
    pub(crate) node_id: String,
    /// Its anonymous volumes, or `None` if the node did not answer.
    pub(crate) mounts: Option<Vec<AnonymousMount>>,
}

/// An anonymous volume in a container.
pub(crate) struct AnonymousMount {
    /// The name that the engine has generated.
    pub(crate) name: String,
    pub(crate) target: String,
}

/// Lists the tasks of a service that are meant to run. A summary has no specs.
pub(super) async fn list_tasks_meant_to_run(
    client: &Client,
    service: &Service,
    is_summary: bool,
) -> Result<Vec<Task>> {
    let filters = Filters {
        service_ids: vec![service.id.clone()],
        desired_states: vec![TaskState::Running.into()],
        ..Filters::default()
    };
    list::tasks(client, &filters, is_summary).await
}

/// Asks the nodes for the anonymous volumes of tasks. Only an admin gets answers.
pub(super) async fn inspect_tasks(client: &Client, tasks: Vec<Task>) -> Vec<InspectedTask> {
    let mut inspected = Vec::new();
    // During an update, the tasks have different specs.
    let mut versions_without_volumes = Vec::new();

    for task in tasks {
        let is_known = task.spec_version.is_some_and(|v| versions_without_volumes.contains(&v));
        if is_known || has_only_named_volumes(&task) {
            continue;
        }

        let mounts = anonymous_mounts(client, &task).await;
        if mounts.as_ref().is_some_and(Vec::is_empty) {
            versions_without_volumes.extend(task.spec_version);
        } else if mounts.is_some() || has_started(&task) {
            inspected.push(InspectedTask { slot: task.slot, node_id: task.node_id, mounts });
        }
    }
    inspected
}

/// Whether the spec of a task shows that each of its writable volumes has a name.
fn has_only_named_volumes(task: &Task) -> bool {
    let spec = task.spec.clone().and_then(|spec| types::TaskSpec::try_from(spec).ok());

    spec.as_ref().and_then(types::TaskSpec::container).is_some_and(|container| {
        image_volume::are_kept_by(container)
            && !container.mounts.iter().any(Mount::is_writable_anonymous_volume)
    })
}

fn is_running(task: &Task) -> bool {
    task.status.iter().any(|status| status.state() == TaskState::Running)
}

/// Whether a task has a container. It may still be waiting for its health check.
fn has_started(task: &Task) -> bool {
    is_running(task) || task.status.iter().any(|status| status.state() == TaskState::Starting)
}

/// Fails if the tasks of a service have data in volumes that their successors would not get. Only
/// an admin can ask the nodes, so other users get a warning instead.
///
/// # Errors
/// If there is such a volume, or a request fails.
pub async fn require_named_volumes(client: &Client, service: &Service) -> Result<()> {
    let Some(spec) = service.spec.as_ref().and_then(normalized) else {
        return Ok(());
    };

    let is_safe = |container: &types::ContainerSpec| {
        container.labels.contains_key(LABEL)
            && !container.mounts.iter().any(Mount::is_anonymous_volume)
    };
    if spec.mode.is_job() || spec.task.container().is_none_or(is_safe) {
        return Ok(());
    }

    let tasks = list_tasks_meant_to_run(client, service, true).await?;
    let Some(task) = tasks.iter().find(|task| is_running(task)) else {
        return Ok(());
    };

    let name = &spec.annotations.name;
    match anonymous_mounts(client, task).await.as_deref() {
        Some([]) => {}
        Some([AnonymousMount { target, .. }, ..]) => {
            return Err(CliError::Failed(format!(
                "service {name} would lose its data in {target}, which is in a volume without a \
                 name; nothing was changed\nhint: deploy the service with --force-recreate once, \
                 which keeps that data from feature level {IMAGE_VOLUMES} on"
            )));
        }
        None => out::note(&format!(
            "warning: if the image of service {name} declares a volume, its next task starts \
             without that data"
        )),
    }
    Ok(())
}

/// Returns the anonymous volumes in a task's container, or `None` if its node does not tell.
async fn anonymous_mounts(client: &Client, task: &Task) -> Option<Vec<AnonymousMount>> {
    let request =
        EngineRequest { task_id: task.id.clone(), ..node_engine::request("", "GET", "json") };
    let sent = node_engine::send(client, request, None);
    let container = call("inspect the task", sent).await.ok()?.json();

    let anonymous = |mount: &serde_json::Value| {
        let name = mount["Name"].as_str().filter(|name| is_anonymous(name))?;
        let target = mount["Destination"].as_str()?;
        Some(AnonymousMount { name: name.to_owned(), target: target.to_owned() })
    };
    let mounts = container["Mounts"].as_array()?.iter();
    Some(mounts.filter_map(anonymous).collect())
}

#[cfg(test)]
mod tests {
    use wire::api::task_spec::Runtime;
    use wire::api::{self, ContainerSpec, TaskSpec, mount};

    use super::*;

    fn task(label: Option<&str>, mounts: &[api::Mount]) -> Task {
        let container = ContainerSpec {
            image: "redis".to_owned(),
            labels: label.map(|value| (LABEL.to_owned(), value.to_owned())).into_iter().collect(),
            mounts: mounts.to_vec(),
            ..ContainerSpec::default()
        };
        let spec = TaskSpec { runtime: Some(Runtime::Container(container)), ..TaskSpec::default() };
        Task { spec: Some(spec), ..Task::default() }
    }

    fn volume(source: &str) -> api::Mount {
        api::Mount {
            r#type: mount::Type::Volume.into(),
            source: source.to_owned(),
            target: "/data".to_owned(),
            ..api::Mount::default()
        }
    }

    #[test]
    fn a_task_is_inspected_unless_its_own_spec_names_all_its_data() {
        let read_only = api::Mount { readonly: true, ..volume("") };
        assert!(has_only_named_volumes(&task(Some("true"), &[volume("data"), read_only])));

        assert!(!has_only_named_volumes(&task(Some("true"), &[volume("")])));
        assert!(!has_only_named_volumes(&task(Some("True"), &[])));
        assert!(!has_only_named_volumes(&task(None, &[volume("data")])));
        assert!(!has_only_named_volumes(&Task::default()));
    }
}
