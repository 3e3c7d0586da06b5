//! Keeps a task from starting beside a container that is not a task, and writes to its volume.
//!
//! A volume's first task waits for such a container, which is usually its predecessor under Docker
//! Compose. A later task waits only if its mount is exclusive, because a container that came after
//! the service, such as a backup tool, is there on purpose.

use std::path::{Path, PathBuf};

use bollard::models::{ContainerSummary, ContainerSummaryStateEnum as State, MountPoint};
use bollard::query_parameters::ListContainersOptionsBuilder;
use executor::{ExecError, LABEL_NODE_ID, LABEL_SERVICE_ID, TaskRun};
use types::claim::EXCLUSIVE_LABEL;
use types::container::{Mount, MountKind};
use types::host_path::{contains, device, is_system};
use types::naming::STACK_LABEL;

use super::LOCAL_DRIVER;
use crate::engine::{Engine, is_not_found};

/// A file next to a volume's directory that says that a task has started with the volume. It
/// outlives the containers of tasks.
const MARKER: &str = "swarmd-used";

/// Docker Compose's label with the name of a container's project.
const PROJECT_LABEL: &str = "com.docker.compose.project";

/// A volume that a task writes to.
#[derive(Debug)]
struct Written {
    name: String,
    /// The path of the node that the volume binds, if it binds one.
    path: Option<String>,
    is_exclusive: bool,
    /// Where the volume's marker is, if the volume is on this machine's disk.
    marker: Option<PathBuf>,
    is_marked: bool,
}

/// The task that is due to start.
#[derive(Debug)]
struct Starter<'a> {
    node: String,
    stack: Option<&'a str>,
}

/// The markers of the volumes that a task may start with.
#[derive(Debug)]
pub(crate) struct Cleared(Vec<PathBuf>);

impl Cleared {
    /// Records that the volumes have had their first task.
    pub(crate) fn mark(self) {
        for marker in self.0 {
            // Without the marker, the containers of earlier tasks give the same answer.
            if let Err(error) = std::fs::File::create(&marker) {
                tracing::debug!(%error, path = %marker.display(), "cannot mark the volume as used");
            }
        }
    }
}

/// Checks mounts whose templates are expanded.
///
/// # Errors
/// [`ExecError::Retry`] while the task has to wait for a container.
pub(crate) async fn check(
    engine: &Engine,
    run: &TaskRun,
    mounts: &[Mount],
) -> Result<Cleared, ExecError> {
    let is_written = |mount: &&Mount| {
        mount.kind == MountKind::Volume && !mount.readonly && !mount.source.is_empty()
    };
    let mut volumes = Vec::new();
    for mount in mounts.iter().filter(is_written) {
        volumes.push(look_up(engine, mount).await?);
    }
    if volumes.is_empty() {
        return Ok(Cleared(Vec::new()));
    }

    let options = ListContainersOptionsBuilder::default().all(true).build();
    let listed = engine.docker().list_containers(Some(options)).await;
    let containers =
        listed.map_err(|error| engine.query_error("cannot list the containers", &error))?;

    let labels = &run.task.service_annotations().labels;
    let starter = Starter {
        node: run.node.id.map(|id| id.to_string()).unwrap_or_default(),
        stack: labels.get(STACK_LABEL).map(String::as_str),
    };
    if let Some(why) = volumes.iter().find_map(|volume| starter.obstacle(volume, &containers)) {
        return Err(ExecError::retry(why));
    }

    let unmarked = volumes.into_iter().filter(|volume| !volume.is_marked);
    Ok(Cleared(unmarked.filter_map(|volume| volume.marker).collect()))
}

async fn look_up(engine: &Engine, mount: &Mount) -> Result<Written, ExecError> {
    let found = match engine.docker().inspect_volume(&mount.source).await {
        Ok(found) => Some(found).filter(|found| found.driver == LOCAL_DRIVER),
        Err(error) if is_not_found(&error) => None,
        Err(error) => return Err(engine.query_error("cannot inspect the volume", &error)),
    };

    let options = found.iter().flat_map(|found| found.options.clone()).collect();
    let path = mount.host_path().or(device(&options));
    let local = if engine.address.is_local() { found.as_ref() } else { None };
    let marker = local.map(|found| Path::new(&found.mountpoint).with_file_name(MARKER));

    Ok(Written {
        name: mount.source.clone(),
        path: path.map(str::to_owned),
        is_exclusive: mount.volume_flag(EXCLUSIVE_LABEL) == Some(true),
        is_marked: marker.as_deref().is_some_and(Path::exists),
        marker,
    })
}

impl Written {
    /// Whether a container can write to the volume. A mount of a system path above it does not
    /// count, because tools that manage a machine mount `/`.
    fn is_written_by(&self, container: &ContainerSummary) -> bool {
        let mounts_this_volume = |mount: &MountPoint| {
            let source = mount.source.as_deref().filter(|s| s.starts_with('/'));
            let overlaps = |(path, source)| {
                contains(path, source) || (contains(source, path) && !is_system(source))
            };
            mount.name.as_ref() == Some(&self.name)
                || self.path.as_deref().zip(source).is_some_and(overlaps)
        };
        let mut mounts = container.mounts.iter().flatten();
        mounts.any(|mount| mount.rw == Some(true) && mounts_this_volume(mount))
    }
}

fn label<'a>(container: &'a ContainerSummary, key: &str) -> Option<&'a str> {
    Some(container.labels.as_ref()?.get(key)?)
}

impl Starter<'_> {
    fn is_task(&self, container: &ContainerSummary) -> bool {
        label(container, LABEL_NODE_ID) == Some(self.node.as_str())
            && label(container, LABEL_SERVICE_ID).is_some_and(|id| !id.is_empty())
    }

    /// Whether a container belongs to the Docker Compose project that the task's stack replaces.
    fn is_predecessor(&self, container: &ContainerSummary) -> bool {
        self.stack.is_some() && label(container, PROJECT_LABEL) == self.stack
    }

    /// Says which container the task has to wait for because of a volume, if any.
    fn obstacle(&self, volume: &Written, containers: &[ContainerSummary]) -> Option<String> {
        let writers = containers.iter().filter(|container| volume.is_written_by(container));
        let (tasks, others): (Vec<_>, Vec<_>) =
            writers.partition(|container| self.is_task(container));
        let has_tasks = tasks.iter().any(|task| task.state != Some(State::CREATED));

        let blocks = |other: &&ContainerSummary| {
            // A project that went back to Docker Compose has a first task again.
            let is_first = !has_tasks && (!volume.is_marked || self.is_predecessor(other));
            let is_running =
                matches!(other.state, Some(State::RUNNING | State::PAUSED | State::RESTARTING));
            is_running && (is_first || volume.is_exclusive)
        };
        let other = others.into_iter().find(blocks)?;

        let name =
            other.names.iter().flatten().next().map_or("", |name| name.trim_start_matches('/'));
        let hint = if self.is_predecessor(other) {
            "deploy with swarmctl compose up --take-over, or run docker compose stop on this node"
                .to_owned()
        } else {
            format!("run docker stop {name} on this node")
        };
        Some(format!(
            "waiting for container {name}, which is not a task and writes to volume {:?}; hint: \
             {hint}",
            volume.name
        ))
    }
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;

    fn container(state: &str, labels: Value, mount: Value) -> ContainerSummary {
        let all = json!({"Names": ["/old"], "State": state, "Labels": labels, "Mounts": [mount]});
        serde_json::from_value(all).unwrap()
    }

    fn writer(state: &str, labels: Value) -> ContainerSummary {
        container(state, labels, json!({"Name": "data", "RW": true}))
    }

    fn task(state: &str, node: &str) -> ContainerSummary {
        writer(state, json!({LABEL_NODE_ID: node, LABEL_SERVICE_ID: "db"}))
    }

    fn obstacle(edit: fn(&mut Written), containers: &[ContainerSummary]) -> Option<String> {
        let mut volume = Written {
            name: "data".to_owned(),
            path: Some("/srv/db".into()),
            is_exclusive: false,
            marker: None,
            is_marked: false,
        };
        edit(&mut volume);
        let (node, stack) = ("here".to_owned(), Some("shop"));
        Starter { node, stack }.obstacle(&volume, containers)
    }

    #[test]
    fn the_first_task_waits_only_for_a_running_writer_that_is_not_a_task() {
        let bind =
            |source, rw| container("running", json!({}), json!({"Source": source, "RW": rw}));
        for (other, waits) in [
            (writer("running", json!({})), true),
            (writer("paused", json!({})), true),
            (writer("exited", json!({})), false),
            (task("running", "here"), false),
            (task("running", "a node of Docker Swarm"), true),
            (bind("/srv/db", true), true),
            (bind("/srv/db/wal", true), true),
            (bind("/srv", true), true),
            (bind("/srv/db", false), false),
            (bind("/srv/db2", true), false),
            (bind("/", true), false),
        ] {
            let found = obstacle(|_| {}, &[task("created", "here"), other.clone()]);
            assert_eq!(found.is_some(), waits, "{other:?}");
            assert!(found.is_none_or(|why| why.starts_with("waiting for container old,")));
        }
    }

    #[test]
    fn a_later_task_waits_only_if_it_is_exclusive() {
        let beside = [writer("running", json!({})), task("exited", "here")];
        assert_eq!(obstacle(|_| {}, &beside), None);
        assert_eq!(obstacle(|v| v.is_marked = true, &beside[..1]), None);
        assert!(obstacle(|v| v.is_exclusive = true, &beside).is_some());
    }

    #[test]
    fn a_project_that_went_back_to_docker_compose_is_awaited_again() {
        let beside = [writer("running", json!({PROJECT_LABEL: "shop"})), task("exited", "here")];
        let why = obstacle(|v| v.is_marked = true, &beside[..1]).unwrap();
        assert!(why.contains("--take-over"), "{why}");
        assert_eq!(obstacle(|v| v.is_marked = true, &beside), None);
    }
}
