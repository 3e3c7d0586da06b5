//! Gives an image volume that no task has written to the files of the next image.
//!
//! Some images keep their code in a `VOLUME`. The engine fills only an empty volume, and only when
//! it creates a container. So the node empties such a volume once the previous task has stopped,
//! and creates the container again. See [`executor::image_files`].

use std::fs;
use std::io;
use std::path::{Path, PathBuf};

use bollard::models::ContainerInspectResponse;
use executor::{Volumes, image_files};
use tokio::task::spawn_blocking;
use types::image_volume;

use super::adopt;
use crate::engine::Engine;

/// The name under which the outdated files are deleted, beside the volume's directory.
const OUTDATED: &str = "swarmd-outdated-files";

/// Records the files that the engine has just copied into the volumes of a new container. `names`
/// are the volumes that were empty before. A volume without a record is never refreshed.
pub(crate) async fn record(
    engine: &Engine,
    container: &ContainerInspectResponse,
    names: &[String],
) {
    let Some(image) = &container.image else {
        return;
    };

    for (name, directory) in unused_image_volumes(engine, container).await {
        if !names.contains(&name) {
            continue;
        }

        let image = image.clone();
        let recorded = spawn_blocking(move || image_files::record(&directory, &image)).await;
        if let Err(error) = recorded.map_err(io::Error::other).flatten() {
            tracing::debug!(volume = name, %error, "cannot record the files of an image");
        }
    }
}

/// Returns the directories of those volumes of a container that have only another image's files.
pub(crate) async fn outdated(
    engine: &Engine,
    container: &ContainerInspectResponse,
) -> Vec<PathBuf> {
    let volumes = unused_image_volumes(engine, container).await;
    let Some(image) = container.image.clone() else {
        return Vec::new();
    };

    let search = spawn_blocking(move || {
        let directories = volumes.into_iter().map(|(_, directory)| directory);
        directories.filter(|directory| image_files::are_outdated(directory, &image)).collect()
    });
    search.await.unwrap_or_default()
}

/// Empties [`outdated`] volumes. One that cannot be emptied keeps its files.
pub(crate) async fn discard(directories: Vec<PathBuf>) {
    for directory in directories {
        let path = directory.clone();
        let emptied = spawn_blocking(move || empty(&path)).await;
        if let Err(error) = emptied.map_err(io::Error::other).flatten() {
            let path = directory.display();
            tracing::warn!(%path, %error, "cannot refresh the files of an image; continuing");
        }
    }
}

/// Replaces a directory with an empty one in one step, so that a crash leaves no partial files.
fn empty(directory: &Path) -> io::Result<()> {
    let outdated = directory.with_file_name(OUTDATED);
    let _usually_absent = fs::remove_dir_all(&outdated);
    let exchanged = fs::create_dir(&outdated)
        .and_then(|()| fs::set_permissions(&outdated, fs::metadata(directory)?.permissions()))
        .and_then(|()| adopt::exchange(directory, &outdated));

    // The record goes even after a failure, or the next start would try again for ever.
    image_files::forget(directory)?;
    exchanged.and_then(|()| fs::remove_dir_all(&outdated))
}

/// Returns the names and directories of those image volumes of a container that are on this
/// machine, and on which no container runs.
async fn unused_image_volumes(
    engine: &Engine,
    container: &ContainerInspectResponse,
) -> Vec<(String, PathBuf)> {
    let names = container.mounts.iter().flatten().filter_map(|mount| mount.name.clone());
    let names: Vec<_> = names.filter(|name| image_volume::parse(name).is_some()).collect();

    let mut volumes = Vec::new();
    for name in names {
        if let Ok(directory) = adopt::directory(engine, &name).await
            && engine.users(&name).await.is_ok_and(|users| users.is_empty())
        {
            volumes.push((name, directory));
        }
    }
    volumes
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_emptied_volume_leaves_neither_its_files_nor_their_record() {
        let home = tempfile::tempdir().unwrap();
        let data = home.path().join("_data");
        fs::create_dir_all(data.join("lib")).unwrap();
        fs::write(data.join("lib/app.js"), "one").unwrap();
        image_files::record(&data, "one").unwrap();

        empty(&data).unwrap();
        assert_eq!(fs::read_dir(&data).unwrap().count(), 0);
        assert_eq!(fs::read_dir(home.path()).unwrap().count(), 1);
    }
}
