//! Carries data from the anonymous volume of an image into the volume with a name.
//!
//! A container that was created before its service kept the volumes of its image has anonymous
//! ones. The node reports those with data, so that the slot stays here, and gives them to the
//! slot's next container. Only the last container of a slot that has run counts.

use std::collections::{BTreeMap, HashMap};
use std::io;
use std::path::PathBuf;

use bollard::models::{
    ContainerSummary, ContainerSummaryStateEnum as State, Mount as EngineMount, VolumeCreateRequest,
};
use bollard::query_parameters::ListContainersOptionsBuilder;
use executor::{
    ExecError, LABEL_SERVICE_NAME, LABEL_TASK_NAME, TaskRun, VolumeStorage, Volumes, image_files,
};
use tokio::task::spawn_blocking;
use types::{host_path, image_volume};

use super::{adopt, is_anonymous};
use crate::engine::Engine;

/// An anonymous volume in the last container of a slot.
#[derive(Debug, PartialEq, Eq)]
struct Unnamed {
    /// The name of the image volume at its path.
    future_name: String,
    /// The name that the engine has generated.
    name: String,
    /// The Unix time at which the container was created.
    created: i64,
}

/// Returns the sorted future names of the anonymous volumes with data.
pub(crate) async fn future_names(engine: &Engine) -> Result<Vec<String>, ExecError> {
    let found = find(engine, LABEL_SERVICE_NAME.to_owned()).await?;
    let mut names: Vec<_> = found.into_iter().map(|(volume, _)| volume.future_name).collect();
    names.sort_unstable();
    Ok(names)
}

/// Moves the data of a slot's anonymous volumes into the image volumes of its next container. A
/// running container keeps its directory when that is renamed.
///
/// # Errors
/// [`ExecError::Retry`] if the data cannot be moved, so that the task does not start without it.
pub(crate) async fn carry_over(
    engine: &Engine,
    run: &TaskRun,
    named: &[EngineMount],
) -> Result<(), ExecError> {
    let service = &run.task.service_annotations().name;
    for (volume, directory) in find(engine, format!("{LABEL_SERVICE_NAME}={service}")).await? {
        let name = volume.future_name;
        let Some(mount) = named.iter().find(|mount| mount.source.as_ref() == Some(&name)) else {
            continue;
        };

        let request = VolumeCreateRequest {
            name: Some(name.clone()),
            labels: mount.volume_options.as_ref().and_then(|options| options.labels.clone()),
            ..VolumeCreateRequest::default()
        };
        let created = engine.docker().create_volume(request).await;
        created.map_err(|error| engine.query_error("cannot create the volume", &error))?;

        let data = adopt::directory(engine, &name).await?;
        let source = directory.clone();
        let exchanged = spawn_blocking(move || adopt::exchange(&source, &data)).await;
        exchanged.map_err(io::Error::other).flatten().map_err(|why| {
            ExecError::retry(format!(
                "cannot move the previous task's data from {} into volume {name:?}: {why}; hint: \
                 on this node, move away the files that you do not need",
                directory.display()
            ))
        })?;
        engine.new_volumes.notify_one();
    }
    Ok(())
}

/// Returns the anonymous volumes with data in the containers that match a filter of labels, with
/// their directories.
async fn find(engine: &Engine, label: String) -> Result<Vec<(Unnamed, PathBuf)>, ExecError> {
    if !engine.address.is_local() {
        return Ok(Vec::new());
    }

    let filters = HashMap::from([("label".to_owned(), vec![label])]);
    let options = ListContainersOptionsBuilder::default().all(true).filters(&filters).build();
    let listed = engine.docker().list_containers(Some(options)).await;
    let containers =
        listed.map_err(|error| engine.query_error("cannot list the containers", &error))?;

    // The list of containers does not tell where an anonymous volume is.
    let mut volumes = Vec::new();
    for volume in of_last_containers(&containers) {
        let storage = Volumes::inspect(engine, &volume.name).await?.map(|found| found.storage);
        if let Some(VolumeStorage::Local(directory)) = storage {
            volumes.push((volume, directory));
        }
    }
    if volumes.is_empty() {
        return Ok(volumes);
    }
    let search = spawn_blocking(move || {
        // The directory of an engine in a virtual machine is out of reach.
        volumes.retain(|(volume, directory)| {
            directory.is_dir() && image_files::may_be_written_since(directory, volume.created)
        });
        volumes
    });
    search.await.map_err(|error| ExecError::retry(error.to_string()))
}

fn label<'a>(container: &'a ContainerSummary, key: &str) -> Option<&'a str> {
    Some(container.labels.as_ref()?.get(key)?)
}

/// Returns the service and the slot of a container. The task of a global service has no slot.
fn slot_of(container: &ContainerSummary) -> Option<(&str, u64)> {
    let service = label(container, LABEL_SERVICE_NAME)?;
    let slot = label(container, LABEL_TASK_NAME)?.split('.').nth(1)?.parse().ok()?;
    Some((service, slot))
}

fn of_last_containers(containers: &[ContainerSummary]) -> Vec<Unnamed> {
    // The engine lists the newest container first.
    let mut last = BTreeMap::new();
    for container in containers.iter().filter(|found| found.state != Some(State::CREATED)) {
        if let Some(slot) = slot_of(container) {
            last.entry(slot).or_insert(container);
        }
    }

    let mut volumes = Vec::new();
    for ((service, slot), container) in last {
        if label(container, image_volume::LABEL).is_some_and(|value| value != "true") {
            continue;
        }

        for mount in container.mounts.iter().flatten() {
            if let Some((name, target)) = mount.name.as_ref().zip(mount.destination.as_ref())
                && is_anonymous(name)
                && !host_path::is_disposable(target)
            {
                volumes.push(Unnamed {
                    future_name: image_volume::name(service, slot, target),
                    name: name.clone(),
                    created: container.created.unwrap_or_default(),
                });
            }
        }
    }
    volumes
}

#[cfg(test)]
mod tests {
    use bollard::models::MountPoint;

    use super::*;

    fn container(task: &str, state: State, volume: &str, target: &str) -> ContainerSummary {
        let labels = [(LABEL_SERVICE_NAME, "db"), (LABEL_TASK_NAME, task)];
        let mount = MountPoint {
            name: Some(volume.to_owned()),
            destination: Some(target.to_owned()),
            ..MountPoint::default()
        };
        ContainerSummary {
            labels: Some(labels.map(|(key, value)| (key.to_owned(), value.to_owned())).into()),
            state: Some(state),
            mounts: Some(vec![mount]),
            ..ContainerSummary::default()
        }
    }

    #[test]
    fn only_the_last_container_of_a_slot_that_has_run_passes_its_data_on() {
        let [last, anonymous] = ["1a", "0f"].map(|digits| digits.repeat(32));
        let containers = [
            container("db.1.prepared", State::CREATED, &anonymous, "/data"),
            container("db.1.last", State::EXITED, &last, "/data"),
            container("db.1.first", State::EXITED, &anonymous, "/data"),
            container("db.2.last", State::RUNNING, "named", "/data"),
            container("db.2.first", State::EXITED, &anonymous, "/data"),
            container("db.3.cache", State::RUNNING, &anonymous, "/var/cache/db"),
            container("db.node.global", State::RUNNING, &anonymous, "/data"),
        ];

        let expected =
            Unnamed { future_name: image_volume::name("db", 1, "/data"), name: last, created: 0 };
        assert_eq!(of_last_containers(&containers), [expected]);
    }
}
