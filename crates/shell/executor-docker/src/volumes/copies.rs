//! Deletes the read-only copies of project files that no container uses any more.

use std::collections::HashMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use bollard::query_parameters::{ListVolumesOptionsBuilder, RemoveVolumeOptions};
use tokio::sync::{Mutex, RwLock, RwLockReadGuard};
use types::container::Mount;
use types::seed::{COPY_LABEL, PARTS_LABEL};

use crate::engine::Engine;

/// The volumes with [`COPY_LABEL`]. Each version of the files has one.
#[derive(Debug, Default)]
pub(crate) struct Copies {
    /// Read-locked from the filling of a copy until its container exists. The engine would replace
    /// a copy that is deleted in between with an empty volume.
    preparing: RwLock<()>,
    deleting: Mutex<()>,
    /// Saves a request for each removed task on the many nodes that have no copy.
    are_absent: AtomicBool,
}

impl Copies {
    /// Protects the copies among these mounts for as long as the result is held.
    pub(crate) async fn hold(&self, mounts: &[Mount]) -> Option<RwLockReadGuard<'_, ()>> {
        let is_copy = |mount: &Mount| mount.volume_flag(COPY_LABEL) == Some(true);
        if !mounts.iter().any(is_copy) {
            return None;
        }
        let held = self.preparing.read().await;
        self.are_absent.store(false, Ordering::Relaxed);
        Some(held)
    }

    /// Deletes the unused copies in the background, because a volume plugin can hang the listing.
    /// What it misses is deleted with the next task.
    pub(crate) fn collect(self: &Arc<Self>, engine: &Engine) {
        if !self.are_absent.load(Ordering::Relaxed) {
            let this = Arc::clone(self);
            let engine = engine.clone();
            tokio::spawn(async move { Box::pin(this.delete_unused(&engine)).await });
        }
    }

    async fn delete_unused(&self, engine: &Engine) {
        let filters = HashMap::from([("label", vec![format!("{COPY_LABEL}=true")])]);
        let options = ListVolumesOptionsBuilder::default().filters(&filters);
        let docker = engine.docker();
        let Ok(listed) = docker.list_volumes(Some(options.build())).await else {
            return;
        };

        let mut copies = listed.volumes.unwrap_or_default();
        // Earlier releases let anyone set the label, but never started a task with zero parts.
        copies.retain(|volume| {
            let parts = volume.labels.get(PARTS_LABEL);
            volume.labels.contains_key(COPY_LABEL) && parts.is_some_and(|parts| parts == "0")
        });

        let _one_at_a_time = self.deleting.lock().await;
        let Ok(_none_is_prepared) = self.preparing.try_write() else {
            return;
        };

        self.are_absent.store(copies.is_empty(), Ordering::Relaxed);
        for copy in copies {
            let removed = docker.remove_volume(&copy.name, None::<RemoveVolumeOptions>);
            let _refused_while_in_use = removed.await;
        }
    }
}
