//! Image garbage collection. A node removes only the images that it pulled for tasks.
//!
//! The engine does not know who pulled an image, so the list is a file. Losing it is safe: the
//! images then stay.

use std::collections::BTreeSet;
use std::fs;
use std::io::{self, Write};
use std::path::{Path, PathBuf};
use std::time::{Duration, SystemTime};

use atomic_write_file::AtomicWriteFile;
use bollard::errors::Error;
use bollard::query_parameters::{ListContainersOptionsBuilder, RemoveImageOptionsBuilder};
use executor::ExecError;
use serde::{Deserialize, Serialize};
use tokio::sync::Mutex;

use crate::engine::{Engine, is_not_found, root_cause};

/// The minimum time between the pull of an image and its removal. The container that needs a newer
/// image may not have been created yet.
const AGE_MIN: Duration = Duration::from_secs(60);

/// The maximum length of the list. Older images are dropped from it, and stay on the node.
const IMAGES_MAX: usize = 10_000;

/// How engines report a full disk.
const NO_SPACE: &str = "no space left on device";

#[derive(Debug, Clone, Serialize, Deserialize)]
struct Image {
    id: String,
    /// The tags that were pulled for tasks. If the image gains any other tag, someone else uses it,
    /// and it is not removed.
    tags: BTreeSet<String>,
    pulled_at: SystemTime,
}

/// The images that this node has pulled for tasks, oldest pull first.
#[derive(Debug)]
pub(crate) struct PulledImages {
    file: Option<PathBuf>,
    images: Mutex<Vec<Image>>,
}

impl PulledImages {
    /// Reads the list. Without a file, nothing is tracked.
    pub(crate) fn open(file: Option<PathBuf>) -> Self {
        let images = match file.as_deref().map(read) {
            Some(Ok(images)) => images,
            Some(Err(error)) if error.kind() != io::ErrorKind::NotFound => {
                tracing::warn!(%error, "cannot read the list of pulled images; they are kept");
                Vec::new()
            }
            _ => Vec::new(),
        };
        Self { file, images: Mutex::new(images) }
    }

    /// Runs a pull and notes the image that it adds. If the disk is too full for it, unused images
    /// are removed, and the pull may be retried.
    pub(crate) async fn track(
        &self,
        engine: &Engine,
        reference: &str,
        pull: impl Future<Output = Result<(), ExecError>>,
    ) -> Result<(), ExecError> {
        if self.file.is_none() {
            return pull.await;
        }

        let before = inspect(engine, reference).await;
        if let Err(error) = pull.await {
            let is_full = error.to_string().contains(NO_SPACE);
            if is_full && self.collect(engine, &[], || std::future::ready(true)).await > 0 {
                return Err(ExecError::retry(format!(
                    "the disk was too full for image {reference:?}; retrying after removing \
                     unused images"
                )));
            }
            return Err(error);
        }

        // Only an image that this pull has added may be removed later.
        if let (Ok(before), Ok(Some(after))) = (before, inspect(engine, reference).await)
            && before.is_none_or(|before| before.id != after.id)
        {
            let mut images = self.images.lock().await;
            record(&mut images, after, !reference.contains('@'));
            self.save(&images).await;
        }
        Ok(())
    }

    /// Removes images that no container uses and that are not `kept`, oldest first, for as long as
    /// space is short. Returns how many it has removed.
    pub(crate) async fn collect<F: Future<Output = bool>>(
        &self,
        engine: &Engine,
        kept: &[String],
        is_short: impl Fn() -> F,
    ) -> usize {
        let mut images = self.images.lock().await;
        if images.is_empty() || !is_short().await {
            return 0;
        }

        let options = ListContainersOptionsBuilder::default().all(true).build();
        let Ok(containers) = engine.docker().list_containers(Some(options)).await else {
            return 0;
        };
        let mut used: BTreeSet<_> =
            containers.into_iter().filter_map(|container| container.image_id).collect();
        for name in kept {
            let Ok(found) = inspect(engine, name).await else {
                return 0;
            };
            used.extend(found.map(|image| image.id));
        }

        let is_new = |image: &Image| image.pulled_at.elapsed().is_ok_and(|age| age < AGE_MIN);
        let unused: Vec<_> = images
            .iter()
            .filter(|image| !used.contains(&image.id) && !is_new(image))
            .cloned()
            .collect();

        let count_before = images.len();
        let mut removed = 0;
        for image in unused {
            if !is_short().await {
                break;
            }
            match remove(engine, &image).await {
                Ok(was_removed) => {
                    removed += usize::from(was_removed);
                    images.retain(|other| other.id != image.id);
                }
                Err(error) => {
                    tracing::debug!(image.id, error = root_cause(&error), "cannot remove an image");
                }
            }
        }

        if images.len() != count_before {
            self.save(&images).await;
        }
        removed
    }

    async fn save(&self, images: &[Image]) {
        let Some(file) = self.file.clone() else {
            return;
        };
        let images = images.to_vec();
        let saved = tokio::task::spawn_blocking(move || write(&file, &images)).await;
        if let Ok(Err(error)) = saved {
            tracing::warn!(%error, "cannot save the list of pulled images; continuing");
        }
    }
}

/// Adds a pulled image to the list. An image with tags that do not come from pulls for tasks is
/// left out, because someone else uses it.
fn record(images: &mut Vec<Image>, new: Image, is_by_tag: bool) {
    let position = images.iter().position(|image| image.id == new.id);
    let known = position.map(|index| images.remove(index).tags).unwrap_or_default();
    // A pull by tag accounts for one new tag, and a pull by digest for none.
    if new.tags.difference(&known).count() <= usize::from(is_by_tag) {
        images.push(new);
    }
    images.drain(..images.len().saturating_sub(IMAGES_MAX));
}

async fn inspect(engine: &Engine, reference: &str) -> Result<Option<Image>, Error> {
    let found = match engine.inspect_image(reference).await {
        Err(error) if is_not_found(&error) => return Ok(None),
        found => found?,
    };
    // The containerd image store lists digests among the tags.
    let tags = found.repo_tags.into_iter().flatten();
    Ok(found.id.map(|id| Image {
        id,
        tags: tags.filter(|tag| !tag.contains('@')).collect(),
        pulled_at: SystemTime::now(),
    }))
}

/// Removes an image; `false` if it is gone already, or someone has tagged it since.
async fn remove(engine: &Engine, image: &Image) -> Result<bool, Error> {
    let now = inspect(engine, &image.id).await?;
    let Some(now) = now.filter(|now| now.tags.is_subset(&image.tags)) else {
        return Ok(false);
    };
    // Remove the tags first, because without `force` the engine refuses to remove an image with
    // several tags by its ID. The engine also refuses to remove the last name of an image in use,
    // which protects an image whose container was created in the meantime.
    for name in now.tags.iter().chain([&image.id]) {
        let options = RemoveImageOptionsBuilder::default().force(false).build();
        match engine.docker().remove_image(name, Some(options), None).await {
            Err(error) if !is_not_found(&error) => return Err(error),
            _ => {}
        }
    }
    tracing::info!(image.id, tags = ?now.tags, "removed an unused image to free disk space");
    Ok(true)
}

fn read(file: &Path) -> io::Result<Vec<Image>> {
    Ok(serde_json::from_slice(&fs::read(file)?)?)
}

fn write(file: &Path, images: &[Image]) -> io::Result<()> {
    let mut replacement = AtomicWriteFile::open(file)?;
    replacement.write_all(&serde_json::to_vec(images)?)?;
    replacement.commit()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn image(id: &str, tags: &[&str]) -> Image {
        Image {
            id: id.to_owned(),
            tags: tags.iter().map(|tag| (*tag).to_owned()).collect(),
            pulled_at: SystemTime::UNIX_EPOCH,
        }
    }

    fn ids(images: &[Image]) -> Vec<&str> {
        images.iter().map(|image| &*image.id).collect()
    }

    #[test]
    fn does_not_track_an_image_that_already_had_another_tag() {
        let mut images = Vec::new();
        record(&mut images, image("a", &["app:1"]), true);
        record(&mut images, image("b", &[]), false);
        record(&mut images, image("c", &["app:3", "mine:1"]), true);
        record(&mut images, image("d", &["mine:2"]), false);
        assert_eq!(ids(&images), ["a", "b"]);
        record(&mut images, image("a", &["app:1", "app:1.0"]), true);
        assert_eq!(ids(&images), ["b", "a"], "pulled again by a second tag");
    }

    #[test]
    fn the_list_survives_a_restart_and_a_damaged_one_is_empty() {
        let dir = tempfile::tempdir().unwrap();
        let file = dir.path().join("pulled-images.json");
        let open = || PulledImages::open(Some(file.clone())).images.into_inner();
        assert!(open().is_empty());
        write(&file, &[image("a", &["app:1"])]).unwrap();
        assert_eq!(ids(&open()), ["a"]);
        fs::write(&file, "[{").unwrap();
        assert!(open().is_empty());
    }
}
