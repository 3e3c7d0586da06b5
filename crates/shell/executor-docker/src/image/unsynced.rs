//! Keeps a power cut from leaving a damaged image in the engine.
//!
//! The engine lists an image before its files are durable, and never fetches a listed image again.
//! So a new image has a marker file until the disk is synced, and its tasks wait for that sync. A
//! marker that the next daemon finds makes it remove the image, which the next task then fetches.

use std::collections::HashMap;
use std::fs::{self, File};
use std::io::{self, Write};
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Mutex, PoisonError};

use bollard::errors::Error;
use bollard::query_parameters::RemoveImageOptions;
use executor::ExecError;
use serde::{Deserialize, Serialize};
use tokio::task::spawn_blocking;
use tokio::time::timeout;
use tokio_util::sync::CancellationToken;

use crate::engine::{Engine, is_not_found, root_cause};
use crate::flush;

/// The content of a marker.
#[derive(Debug, Serialize, Deserialize)]
struct Pull {
    reference: String,
    /// The image that the pull has added. The reference of a stored image already contains it.
    id: Option<String>,
}

/// A marker file. Dropping it removes the file, also if the pull is canceled.
struct Marker(PathBuf);

/// The pulls whose images may not be durable yet.
#[derive(Debug)]
pub(crate) struct UnsyncedImages {
    /// The directory of the markers. Without one, nothing is tracked.
    dir: Option<PathBuf>,
    next_number: AtomicU64,
    /// For each reference, a token that is canceled when its sync has ended.
    syncs: Mutex<HashMap<String, CancellationToken>>,
}

impl UnsyncedImages {
    /// Removes the images that an earlier daemon has not synced.
    pub(crate) async fn recover(engine: &Engine, dir: Option<PathBuf>) -> Self {
        let markers: Vec<Marker> = dir
            .iter()
            .flat_map(fs::read_dir)
            .flatten()
            .flatten()
            .map(|entry| Marker(entry.path()))
            .collect();
        let pulls: Vec<Pull> = markers.iter().filter_map(Marker::read).collect();
        let discard = async {
            for pull in pulls {
                pull.discard_image(engine).await;
            }
        };
        if timeout(flush::WAIT_MAX, Box::pin(discard)).await.is_err() {
            tracing::warn!("cannot remove the images of interrupted pulls in time; continuing");
        }

        let dir = if engine.address.is_local() { dir } else { None };
        Self { dir, next_number: AtomicU64::new(0), syncs: Mutex::default() }
    }

    /// Runs a pull, and starts to sync the image that it adds. A task can run without that
    /// protection, so only the pull's own error is returned.
    pub(crate) async fn sync_after(
        &self,
        engine: &Engine,
        reference: &str,
        work: impl Future<Output = Result<(), ExecError>>,
    ) -> Result<(), ExecError> {
        if self.dir.is_none() {
            return work.await;
        }
        let Ok(previous_id) = image_id(engine, reference).await else {
            return work.await;
        };

        // A load lists its image before it unpacks it, and only this daemon gives such names. A
        // user may give any other name to an image of their own while the pull fails.
        let mut marker = None;
        if types::image::is_stored(reference) && previous_id.is_none() {
            marker = self.mark(reference, None).await;
        }
        work.await?;

        let id = image_id(engine, reference).await.unwrap_or_default();
        if id.is_none() || id == previous_id {
            return Ok(());
        }
        if marker.is_none() {
            marker = self.mark(reference, id).await;
        }
        self.start_sync(engine, reference, marker);
        Ok(())
    }

    /// Waits until an image is durable, or until the disk has had enough time.
    pub(crate) async fn wait(&self, reference: &str) {
        let sync =
            self.syncs.lock().unwrap_or_else(PoisonError::into_inner).get(reference).cloned();
        if let Some(sync) = sync
            && timeout(flush::WAIT_MAX, sync.cancelled()).await.is_err()
        {
            tracing::warn!(reference, "the sync of a pulled image is slow; continuing");
        }
    }

    async fn mark(&self, reference: &str, id: Option<String>) -> Option<Marker> {
        let number = self.next_number.fetch_add(1, Ordering::Relaxed);
        let path = self.dir.as_ref()?.join(number.to_string());
        let marker = Marker::create(path, &Pull { reference: reference.to_owned(), id }).await;
        if let Err(error) = &marker {
            tracing::warn!(reference, %error, "cannot record a pull; continuing");
        }
        marker.ok()
    }

    /// Syncs in the background, so that the time does not count as that of a slow registry, and a
    /// task that is stopped does not cancel the sync.
    fn start_sync(&self, engine: &Engine, reference: &str, marker: Option<Marker>) {
        let token = CancellationToken::new();
        let mut syncs = self.syncs.lock().unwrap_or_else(PoisonError::into_inner);
        syncs.retain(|_, sync| !sync.is_cancelled());
        syncs.insert(reference.to_owned(), token.clone());

        let engine = engine.clone();
        let reference = reference.to_owned();
        tokio::spawn(async move {
            let _releases_the_tasks = token.drop_guard();
            if let Err(error) = Box::pin(flush::images(&engine)).await {
                tracing::warn!(reference, %error, "cannot sync a pulled image; continuing");
            }
            let _only_costs_a_pull = spawn_blocking(move || marker.map(Marker::remove)).await;
        });
    }
}

impl Pull {
    /// Returns whether the image that the reference means now is the one of this pull.
    fn has_added(&self, current_id: &str) -> bool {
        match &self.id {
            Some(id) => id == current_id,
            None => types::image::is_stored(&self.reference),
        }
    }

    /// The engine refuses to remove an image that a container uses, and keeps one with other names.
    async fn discard_image(&self, engine: &Engine) {
        let image = self.reference.as_str();
        let current_id = image_id(engine, image).await.unwrap_or_default();
        if !current_id.is_some_and(|id| self.has_added(&id)) {
            return;
        }

        let removed = engine.docker().remove_image(image, None::<RemoveImageOptions>, None).await;
        match removed {
            Ok(_) => tracing::info!(image, "removed an image whose pull was interrupted"),
            Err(error) => tracing::warn!(
                image,
                error = root_cause(&error),
                "cannot remove an image whose pull was interrupted"
            ),
        }
    }
}

impl Marker {
    async fn create(path: PathBuf, pull: &Pull) -> io::Result<Self> {
        let content = serde_json::to_vec(pull)?;
        let write = move || -> io::Result<Self> {
            let marker = Self(path);
            let dir = marker.0.parent().ok_or(io::ErrorKind::NotFound)?;
            fs::create_dir_all(dir)?;

            let mut file = File::create(&marker.0)?;
            file.write_all(&content)?;
            file.sync_all()?;
            sync_dir(dir)?;
            Ok(marker)
        };
        spawn_blocking(write).await?
    }

    /// If the marker returned after a power cut, it would cost the node an intact image.
    fn remove(self) -> io::Result<()> {
        fs::remove_file(&self.0)?;
        self.0.parent().map_or(Ok(()), sync_dir)
    }

    /// Returns `None` for a marker that was cut short.
    fn read(&self) -> Option<Pull> {
        serde_json::from_slice(&fs::read(&self.0).ok()?).ok()
    }
}

impl Drop for Marker {
    fn drop(&mut self) {
        let _removed_at_the_next_start = fs::remove_file(&self.0);
    }
}

fn sync_dir(dir: &Path) -> io::Result<()> {
    File::open(dir)?.sync_all()
}

async fn image_id(engine: &Engine, reference: &str) -> Result<Option<String>, Error> {
    match engine.inspect_image(reference).await {
        Err(error) if is_not_found(&error) => Ok(None),
        found => Ok(found?.id),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn a_marker_names_its_pull_until_it_is_dropped() {
        let root = tempfile::tempdir().unwrap();
        let path = root.path().join("pulls/0");
        let pull = Pull { reference: "db:2".to_owned(), id: None };

        let marker = Marker::create(path.clone(), &pull).await.unwrap();
        assert_eq!(marker.read().unwrap().reference, "db:2");

        fs::write(&path, "").unwrap();
        assert!(marker.read().is_none());
        drop(marker);
        assert!(!path.exists());
    }

    #[tokio::test(start_paused = true)]
    async fn a_sync_that_hangs_holds_up_only_the_tasks_of_its_image_and_only_for_a_while() {
        let syncs = Mutex::new([("db:2".to_owned(), CancellationToken::new())].into());
        let images = UnsyncedImages { dir: None, next_number: AtomicU64::new(0), syncs };
        let start = tokio::time::Instant::now();

        images.wait("web:1").await;
        assert!(start.elapsed().is_zero());
        images.wait("db:2").await;
        assert!(start.elapsed() >= flush::WAIT_MAX);
    }
}
