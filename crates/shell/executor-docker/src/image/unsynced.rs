//! Keeps a power cut from leaving a damaged image in the engine.
//!
//! The engine lists an image before its files are durable, and never fetches a listed image again.
//! So each pull has a marker file until the disk is synced. A marker that the next daemon finds
//! makes it remove the image, which the next task then fetches.

use std::fs::{self, File};
use std::io::{self, Write};
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicU64, Ordering};

use bollard::query_parameters::RemoveImageOptions;
use executor::ExecError;
use serde::{Deserialize, Serialize};
use tokio::task::spawn_blocking;

use crate::engine::{Engine, root_cause};
use crate::flush;

/// The content of a marker.
#[derive(Debug, Serialize, Deserialize)]
struct Pull {
    reference: String,
    /// The image that the reference meant before the pull. It is intact.
    previous_id: Option<String>,
}

/// A marker file. Dropping it removes the file, also if the pull is canceled.
struct Marker(PathBuf);

/// The pulls whose images may not be durable yet.
#[derive(Debug)]
pub(crate) struct UnsyncedImages {
    /// The directory of the markers. Without one, nothing is tracked.
    dir: Option<PathBuf>,
    next_number: AtomicU64,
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
        for marker in markers {
            if let Some(pull) = marker.read() {
                pull.discard_image(engine).await;
            }
        }

        let dir = if engine.address.is_local() { dir } else { None };
        Self { dir, next_number: AtomicU64::new(0) }
    }

    /// Runs a pull, and syncs the image that it adds. A task can run without that protection, so
    /// only the pull's own error is returned.
    pub(crate) async fn sync_after(
        &self,
        engine: &Engine,
        reference: &str,
        work: impl Future<Output = Result<(), ExecError>>,
    ) -> Result<(), ExecError> {
        let Some(dir) = &self.dir else {
            return work.await;
        };

        let previous_id = image_id(engine, reference).await;
        let pull = Pull { reference: reference.to_owned(), previous_id };
        let path = dir.join(self.next_number.fetch_add(1, Ordering::Relaxed).to_string());
        let marker = Marker::create(path, &pull).await;
        if let Err(error) = &marker {
            tracing::warn!(reference, %error, "cannot record a pull; continuing");
        }

        work.await?;
        if pull.has_added_image(engine).await
            && let Err(error) = Box::pin(flush::images(engine)).await
        {
            tracing::warn!(reference, %error, "cannot sync a pulled image; continuing");
        }

        // If the marker returned after a power cut, it would cost the node an intact image.
        drop(marker);
        let dir = dir.clone();
        let _only_costs_a_pull = spawn_blocking(move || sync_dir(&dir)).await;
        Ok(())
    }
}

impl Pull {
    async fn has_added_image(&self, engine: &Engine) -> bool {
        let id = image_id(engine, &self.reference).await;
        id.is_some() && id != self.previous_id
    }

    /// The engine refuses to remove an image that a container uses.
    async fn discard_image(&self, engine: &Engine) {
        if !self.has_added_image(engine).await {
            return;
        }

        let image = self.reference.as_str();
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

    /// Returns `None` for a marker that was cut short, whose pull had not begun.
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

async fn image_id(engine: &Engine, reference: &str) -> Option<String> {
    engine.docker().inspect_image(reference).await.ok()?.id
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn a_marker_names_its_pull_until_it_is_dropped() {
        let root = tempfile::tempdir().unwrap();
        let path = root.path().join("pulls/0");
        let pull = Pull { reference: "db:2".to_owned(), previous_id: None };

        let marker = Marker::create(path.clone(), &pull).await.unwrap();
        assert_eq!(marker.read().unwrap().reference, "db:2");

        fs::write(&path, "").unwrap();
        assert!(marker.read().is_none());
        drop(marker);
        assert!(!path.exists());
    }
}
