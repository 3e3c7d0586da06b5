//! Lets a new image volume inside a replicated mount be replicated before its first container.
//!
//! The leader converts an image volume only while no task has started on it, and learns of it only
//! from this node. So the node creates the volume, and gives the leader time to replace the task.

use std::time::Duration;

use bollard::models::{Mount as EngineMount, VolumeCreateRequest};
use executor::ExecError;
use types::container::Mount;
use types::host_path::contains;
use types::image_volume::normalized;

use crate::engine::{Engine, is_not_found};

/// How long the task waits. It then starts on a local volume, because the leader may be too old, or
/// the replication group may lack its standby.
const LEADER_TIME: Duration = Duration::from_secs(10);

/// Selects the image volumes whose innermost writable mount is replicated.
pub(crate) fn inside_replicated(of_image: &[EngineMount], mounts: &[Mount]) -> Vec<EngineMount> {
    let is_inside = |inner: &&EngineMount| {
        let path = inner.target.as_deref().unwrap_or_default();
        let around = mounts
            .iter()
            .filter(|mount| !mount.readonly && contains(&normalized(&mount.target), path));
        around.max_by_key(|mount| normalized(&mount.target).len()).is_some_and(Mount::is_replicated)
    };
    of_image.iter().filter(is_inside).cloned().collect()
}

/// Creates those of the volumes that do not exist. If there are any, waits for the leader.
///
/// # Errors
/// If the engine fails.
pub(crate) async fn offer(engine: &Engine, inner: &[EngineMount]) -> Result<(), ExecError> {
    let mut has_created = false;
    for mount in inner {
        let name = mount.source.as_deref().unwrap_or_default();
        match engine.docker().inspect_volume(name).await {
            Ok(_) => continue,
            Err(error) if is_not_found(&error) => {}
            Err(error) => return Err(engine.query_error("cannot inspect the volume", &error)),
        }

        let request = VolumeCreateRequest {
            name: Some(name.to_owned()),
            labels: mount.volume_options.as_ref().and_then(|options| options.labels.clone()),
            ..VolumeCreateRequest::default()
        };
        let created = engine.docker().create_volume(request).await;
        created.map_err(|error| engine.operation_error("cannot create the volume", &error))?;
        has_created = true;
    }

    if has_created {
        engine.new_volumes.notify_one();
        tokio::time::sleep(LEADER_TIME).await;
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use types::container::{MountKind, VolumeOptions};
    use types::replication::REPLICATED_LABEL;

    use super::*;

    #[test]
    fn only_the_innermost_mount_decides_whether_an_image_volume_is_replicated() {
        let mount = |target: &str, size: &str| {
            let labels = [(REPLICATED_LABEL.to_owned(), size.to_owned())].into();
            Mount {
                kind: MountKind::Volume,
                source: "data".to_owned(),
                target: target.to_owned(),
                volume: Some(VolumeOptions { labels, ..VolumeOptions::default() }),
                ..Mount::default()
            }
        };
        let mounts = [mount("/pg/", "1G"), mount("/pg/cache", "false")];
        let of_image = ["/pg/data", "/pg/cache/x", "/pgx"]
            .map(|path| EngineMount { target: Some(path.to_owned()), ..EngineMount::default() });

        assert_eq!(inside_replicated(&of_image, &mounts), of_image[..1]);
    }
}
