//! Makes durable the files that the engine copies from an image into an empty volume.
//!
//! The engine copies them when it creates a container, and never again once the volume has an
//! entry. Files that a power cut has emptied would therefore stay empty.

use std::fs;
use std::path::PathBuf;

use bollard::models::{ContainerCreateBody, Mount, MountType};
use tokio::task::spawn_blocking;
use tokio::time::timeout;
use types::host_path::device;

use super::LOCAL_DRIVER;
use crate::engine::Engine;
use crate::flush;

/// The named volumes of a future container that have no files on this machine yet.
#[derive(Debug, Default)]
pub(crate) struct EmptyVolumes(Vec<String>);

impl EmptyVolumes {
    pub(crate) async fn of(engine: &Engine, body: &ContainerCreateBody) -> Self {
        if !engine.address.is_local() {
            return Self::default();
        }

        let mounts = body.host_config.as_ref().and_then(|host| host.mounts.as_deref());
        let names: Vec<&str> = mounts.into_iter().flatten().filter_map(fillable_volume).collect();
        let mut empty = Vec::new();
        for name in names {
            if directory_with_files(engine, name).await.is_none() {
                empty.push(name.to_owned());
            }
        }
        Self(empty)
    }

    /// Returns the names of the volumes.
    pub(crate) fn names(&self) -> &[String] {
        &self.0
    }

    /// Syncs those that the engine has filled since. A task can run without that protection.
    pub(crate) async fn sync_filled(self, engine: &Engine) {
        let mut filled = Vec::new();
        for name in &self.0 {
            filled.extend(directory_with_files(engine, name).await);
        }
        if filled.is_empty() {
            return;
        }

        let synced = timeout(flush::WAIT_MAX, flush::sync_disks(filled)).await;
        if let Err(error) = synced.unwrap_or_else(|elapsed| Err(elapsed.into())) {
            tracing::warn!(volumes = ?self.0, %error, "cannot sync a new volume; continuing");
        }
    }
}

/// Returns the name of a mount's volume, if the engine may copy files of the image into it.
fn fillable_volume(mount: &Mount) -> Option<&str> {
    let is_copied = mount.volume_options.as_ref().and_then(|options| options.no_copy) != Some(true);
    if mount.typ == Some(MountType::VOLUME) && is_copied { mount.source.as_deref() } else { None }
}

async fn directory_with_files(engine: &Engine, name: &str) -> Option<PathBuf> {
    let volume = engine.docker().inspect_volume(name).await.ok()?;
    if volume.driver != LOCAL_DRIVER {
        return None;
    }

    // Any other options describe a file system, which the engine unmounts after the copy.
    let options: types::Labels = volume.options.into_iter().collect();
    let directory = match device(&options) {
        Some(host_path) => PathBuf::from(host_path),
        None if options.contains_key("device") => return None,
        None => PathBuf::from(volume.mountpoint),
    };

    let look = move || fs::read_dir(&directory).ok()?.next().map(|_| directory);
    spawn_blocking(look).await.ok()?
}
