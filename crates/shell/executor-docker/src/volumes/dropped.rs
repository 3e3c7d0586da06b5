//! Keeps mounting an image volume that holds files after the next image has dropped its `VOLUME`.
//!
//! PostgreSQL 18 declares a different path from 17. Without the earlier volume, it would find no
//! database and create an empty one. With it, it refuses to start, and the release is undone.

use std::path::{Path, PathBuf};
use std::time::{Duration, SystemTime};

use executor::volume_files::may_hold_files;
use executor::{ExecError, TaskRun, Volume, VolumeStorage, Volumes, image_files};
use types::container::{Mount, MountKind};
use types::host_path::contains;
use types::image_volume::{self, normalized};

/// How long a task without any volume waits for the list of volumes.
const STATELESS_TIMEOUT: Duration = Duration::from_secs(5);

/// A volume of the task's slot whose path the image does not declare.
struct Dropped {
    /// Its path in the container.
    target: String,
    directory: PathBuf,
    /// The directory of another mount that it would cover.
    covered: Option<PathBuf>,
}

/// The paths at which a task's container has volumes, and the volumes of the node.
struct Layout<'a> {
    run: &'a TaskRun,
    mounts: &'a [Mount],
    declared: &'a [String],
    volumes: &'a [Volume],
}

/// Returns the paths of earlier images at which the task's slot still has files.
///
/// # Errors
/// [`ExecError::Retry`] if the engine does not list its volumes, and the task could begin other
/// lasting data in place of those files. A broken volume plugin holds back no other task.
pub(crate) async fn paths(
    engine: &dyn Volumes,
    run: &TaskRun,
    mounts: &[Mount],
    declared: &[String],
) -> Result<Vec<String>, ExecError> {
    let is_lasting = |mount: &Mount| !mount.readonly && mount.kind != MountKind::Tmpfs;
    let volumes = if !declared.is_empty() || mounts.iter().any(is_lasting) {
        engine.list().await.map_err(|error| ExecError::retry(error.to_string()))?
    } else {
        let listed = tokio::time::timeout(STATELESS_TIMEOUT, engine.list()).await;
        listed.ok().and_then(Result::ok).unwrap_or_default()
    };

    let dropped = Layout { run, mounts, declared, volumes: &volumes }.dropped();
    if dropped.is_empty() {
        return Ok(Vec::new());
    }
    let search = tokio::task::spawn_blocking(move || kept(dropped));
    search.await.map_err(|error| ExecError::retry(error.to_string()))
}

fn kept(dropped: Vec<Dropped>) -> Vec<String> {
    dropped.into_iter().filter(Dropped::has_current_data).map(|volume| volume.target).collect()
}

impl Layout<'_> {
    fn dropped(&self) -> Vec<Dropped> {
        let service = &self.run.task.service_annotations().name;
        let prefix = image_volume::slot_prefix(service, self.run.task.slot);

        let own = self.volumes.iter().filter(|volume| volume.name.starts_with(&prefix));
        own.filter_map(|volume| {
            let target = image_volume::parse(&volume.name)?.target()?;
            if self.declared.iter().any(|path| normalized(path) == target) {
                return None;
            }
            let directory = self.directory_of(&volume.name)?;
            Some(Dropped { covered: self.directory_at(&target), target, directory })
        })
        .collect()
    }

    /// Returns the directory of the node that the container would otherwise have at a path.
    fn directory_at(&self, target: &str) -> Option<PathBuf> {
        let task = &self.run.task;
        let of_image = self.declared.iter().map(|path| {
            let name = image_volume::name(&task.service_annotations().name, task.slot, path);
            (normalized(path), self.directory_of(&name))
        });
        let of_spec =
            self.mounts.iter().map(|mount| (normalized(&mount.target), self.source_of(mount)));

        // Of two at one path the last counts, because a mount of the spec replaces the image's.
        let around = of_image.chain(of_spec).filter(|(path, _)| contains(path, target));
        let (path, directory) = around.max_by_key(|(path, _)| path.len())?;
        Some(directory?.join(Path::new(target).strip_prefix(path).ok()?))
    }

    fn source_of(&self, mount: &Mount) -> Option<PathBuf> {
        if mount.kind == MountKind::Bind {
            return Some(PathBuf::from(&mount.source));
        }
        let subpath = mount.volume.as_ref().map_or("", |volume| volume.subpath.as_str());
        Some(self.directory_of(&mount.source)?.join(subpath))
    }

    fn directory_of(&self, name: &str) -> Option<PathBuf> {
        match &self.volumes.iter().find(|volume| volume.name == name)?.storage {
            VolumeStorage::Local(path) | VolumeStorage::HostPath { path, .. } => Some(path.clone()),
            VolumeStorage::Memory | VolumeStorage::External => None,
        }
    }
}

impl Dropped {
    /// Earlier releases stopped mounting such a volume, so the service may since have written newer
    /// files at its path. Those must not be hidden. Older ones are copies of an image's files.
    fn has_current_data(&self) -> bool {
        let is_superseded = self.covered.as_deref().is_some_and(|covered| {
            may_hold_files(covered) && last_change(covered) > last_change(&self.directory)
        });
        !is_superseded && image_files::may_be_written(&self.directory, image_files::ENTRIES_MAX)
    }
}

/// Returns when an entry of a directory was last changed, if it has any.
fn last_change(directory: &Path) -> Option<SystemTime> {
    let entries = directory.read_dir().ok()?;
    entries.filter_map(|entry| entry.ok()?.metadata().ok()?.modified().ok()).max()
}

#[cfg(test)]
mod tests {
    use std::fs::{self, File};

    use executor::{NodeFacts, testing};

    use super::*;

    const OUTER: &str = "/var/lib/postgresql";
    const INNER: &str = "/var/lib/postgresql/data";

    fn write(path: &Path, day: u64) {
        fs::create_dir_all(path.parent().unwrap()).unwrap();
        let time = SystemTime::UNIX_EPOCH + Duration::from_secs(day * 86_400);
        File::create(path).unwrap().set_modified(time).unwrap();
    }

    /// The directories `outer` and `inner` of `root` are the volumes.
    fn kept_paths(root: &Path, declared: &str, inner_slot: u64) -> Vec<String> {
        let run = TaskRun::new(testing::task("db", |_| {}).into(), NodeFacts::default());
        let volume = |name: String, directory: &str| Volume {
            name,
            storage: VolumeStorage::Local(root.join(directory)),
        };
        let volumes = [
            volume("data".to_owned(), "outer"),
            volume(image_volume::name("db", inner_slot, INNER), "inner"),
        ];
        let mounts = [Mount {
            kind: MountKind::Volume,
            source: "data".to_owned(),
            target: OUTER.to_owned(),
            ..Mount::default()
        }];
        let declared = [declared.to_owned()];
        let layout = Layout { run: &run, mounts: &mounts, declared: &declared, volumes: &volumes };
        kept(layout.dropped())
    }

    #[test]
    fn a_dropped_volume_of_the_slot_is_kept_if_it_holds_files() {
        let root = tempfile::tempdir().unwrap();
        let root = root.path();
        fs::create_dir_all(root.join("inner/only/directories")).unwrap();
        std::os::unix::fs::symlink(".", root.join("inner/data")).unwrap();
        assert!(kept_paths(root, OUTER, 1).is_empty());

        write(&root.join("inner/only/PG_VERSION"), 2);
        assert_eq!(kept_paths(root, OUTER, 1), [INNER]);
        assert!(kept_paths(root, OUTER, 2).is_empty());
        assert!(kept_paths(root, INNER, 1).is_empty());
    }

    #[test]
    fn a_dropped_volume_hides_no_newer_files() {
        let root = tempfile::tempdir().unwrap();
        let root = root.path();
        write(&root.join("inner/rows"), 2);
        write(&root.join("outer/data/from-the-image"), 1);
        assert_eq!(kept_paths(root, OUTER, 1), [INNER]);

        write(&root.join("outer/data/rows"), 3);
        assert!(kept_paths(root, OUTER, 1).is_empty());
    }
}
