//! Puts the blobs of the image store into a backup of the cluster state, and takes them out again.
//!
//! They lie beside the state in one snapshot, so the two always agree and expire together. Earlier
//! releases read only the state's file.

use std::collections::BTreeSet;
use std::fs;
use std::io;
use std::path::Path;

use types::backup::INCOMPLETE_PREFIX;
use types::image::Sha256;
use types::operation::OperationOutcome;

use crate::disk::{self, DATA};
use crate::error::{Context, Result};
use crate::job::Job;

/// The directory of the blobs in a snapshot's data.
pub(crate) const DIRECTORY: &str = "images";

/// Adds this manager's blobs to the staging directory of a backup, if that is one of the cluster
/// state. Returns how many of those that the order names are missing.
pub(crate) async fn add_to_state(job: &Job, staging: &Path) -> Result<usize> {
    if !job.operation.volume.is_empty() {
        return Ok(0);
    }

    let store = job.node.image_dir.clone();
    let staged = staging.join(DATA).join(DIRECTORY);
    disk::create_private(&staged)?;
    let linking = tokio::task::spawn_blocking(move || link_all(&store, &staged));
    let added = linking.await.cannot("add the stored images")?;

    Ok(job.order.blob_files.iter().filter(|name| !added.contains(*name)).count())
}

/// Notes missing blobs in the outcome. The backup still succeeds, because the state is worth more.
pub(crate) fn note_missing(job: &Job, count: usize, outcome: &mut OperationOutcome) {
    if count > 0 {
        outcome.message = format!(
            "{INCOMPLETE_PREFIX}{count} files of stored images or projects, which node {} does \
             not have or cannot copy\nhint: push or remove the images that no manager has, and \
             back up the cluster state again",
            job.order.hostname
        );
    }
}

/// Returns the names of the complete blobs in a directory, which need not exist.
fn blob_names(dir: &Path) -> Vec<String> {
    let entries = fs::read_dir(dir).into_iter().flatten().flatten();
    let names = entries.filter_map(|entry| entry.file_name().into_string().ok());
    names.filter(|name| Sha256::from_hex(name).is_some()).collect()
}

/// Links each blob, so that a prune during the upload cannot take it away. Returns their names.
fn link_all(store: &Path, staged: &Path) -> BTreeSet<String> {
    let mut added = BTreeSet::new();
    for name in blob_names(store) {
        let blob = store.join(&name);
        let link = staged.join(&name);
        if fs::hard_link(&blob, &link).is_ok() || copy(&blob, &link, staged).is_ok() {
            added.insert(name);
        } else {
            let _may_not_exist = fs::remove_file(&link);
        }
    }
    added
}

/// Copies a blob from a store that has a file system of its own.
fn copy(blob: &Path, to: &Path, dir: &Path) -> io::Result<()> {
    disk::ensure_free_space(dir, blob.metadata()?.len())?;
    fs::copy(blob, to).map(drop)
}

/// Moves downloaded blobs into an image store on the same file system.
pub(crate) async fn install(downloaded: &Path, store: &Path) -> Result<()> {
    // A file may get its name in the store only once its content is durable.
    disk::sync(store).await?;
    for name in blob_names(downloaded) {
        let to = store.join(&name);
        fs::rename(downloaded.join(&name), &to).cannot_at("create", &to)?;
    }
    disk::sync(store).await
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn only_complete_blobs_are_staged_and_they_outlive_a_prune() {
        let [store, staged, restored] = [(); 3].map(|()| tempfile::tempdir().unwrap());
        let name = "a".repeat(64);
        fs::write(store.path().join(&name), "layer").unwrap();
        fs::write(store.path().join("partial-1"), "lay").unwrap();

        assert_eq!(link_all(store.path(), staged.path()), BTreeSet::from([name.clone()]));
        store.close().unwrap();

        install(staged.path(), restored.path()).await.unwrap();
        assert_eq!(fs::read_to_string(restored.path().join(name)).unwrap(), "layer");
    }
}
