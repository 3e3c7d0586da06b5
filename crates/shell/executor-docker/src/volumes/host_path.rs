//! Paths of this node that are treated as volumes. See [`types::host_path`].
//!
//! A volume of the engine records that the node has a copy at a path. No container refers to the
//! record of a converted bind mount. The engine does not prune it, because it has options, and
//! deleting it leaves the path as it is.

use std::collections::BTreeMap;
use std::fs;
use std::io::{self, ErrorKind};
use std::os::unix::fs::{MetadataExt, PermissionsExt, chown};
use std::path::{Path, PathBuf};
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use executor::{CommandOutput, ExecError, RunningCommand, Volume, VolumeStorage, Volumes};
use tokio::sync::Semaphore;
use types::Labels;
use types::container::Mount;
use types::host_path::probe::{self, Content};
use types::host_path::{self, is_derived_name};

use crate::engine::Engine;
use crate::secret_files::IdOffset;

/// A file in a record's directory that says that the path has been a mount point.
const MOUNT_POINT_MARKER: &str = "swarmd-mount-point";

/// How long a report of the node waits for a path.
const LOOKUP_TIMEOUT: Duration = Duration::from_secs(2);

/// Limits the threads that a file system which does not respond can block.
static LOOKUPS: Semaphore = Semaphore::const_new(16);

async fn blocking<T: Send + 'static>(
    work: impl FnOnce() -> T + Send + 'static,
) -> Result<T, ExecError> {
    let failed = |why: String| ExecError::retry(format!("cannot read a host path: {why}"));
    let permit = LOOKUPS.acquire().await.map_err(|e| failed(e.to_string()))?;
    // The thread holds the permit until the work ends, even if the caller has been dropped.
    let done = tokio::task::spawn_blocking(move || (work(), permit).0).await;
    done.map_err(|error| failed(error.to_string()))
}

/// Records the host paths of a task, and creates those that are missing if their mounts allow that.
///
/// # Errors
/// [`ExecError::Retry`] while a path that held data is missing, and [`ExecError::Rejected`] if the
/// path cannot be created.
pub(crate) async fn prepare(
    engine: &Engine,
    mounts: &[Mount],
    owner: IdOffset,
) -> Result<(), ExecError> {
    for mount in mounts {
        // The engine creates a declared volume itself, with its labels.
        let is_ours = mount.original_bind().is_some() || mount.must_exist();
        if let Some(options) = mount.local_options()
            && is_ours
            && mount.host_path().is_some()
        {
            prepare_one(engine, mount, options, owner).await?;
        }
    }
    Ok(())
}

async fn prepare_one(
    engine: &Engine,
    mount: &Mount,
    options: &Labels,
    owner: IdOffset,
) -> Result<(), ExecError> {
    let record = engine.create_with_options(&mount.source, options).await?;
    let VolumeStorage::HostPath { path, home } = record.storage else {
        return Ok(());
    };
    // If this process cannot see the engine's files, the engine checks and creates the path.
    if !engine.address.is_local() || !home.is_dir() {
        return Ok(());
    }
    let mount = mount.clone();
    blocking(move || prepare_path(&mount, &path, &home, owner)).await?
}

fn prepare_path(mount: &Mount, path: &Path, home: &Path, owner: IdOffset) -> Result<(), ExecError> {
    let shown = path.display();
    let unusable = |why: io::Error| {
        let text = format!("cannot use host path {shown}: {why}");
        if mount.must_exist() { ExecError::retry(text) } else { ExecError::rejected(text) }
    };
    let lost = |what: &str| {
        ExecError::retry(format!(
            "host path {shown} held data, but {what}; hint: bring the data back, or run \
             swarmctl volume rm --force {} to start with an empty directory",
            mount.source
        ))
    };

    let options = mount.original_bind().and_then(|bind| bind.bind);
    let creates = options.is_some_and(|options| options.create_mountpoint);

    // The marker remembers that the path was a mount point, so that a missing disk is noticed.
    let marker = home.join(MOUNT_POINT_MARKER);
    match content(path).map_err(unusable)? {
        Content::Missing if mount.must_exist() => Err(lost("does not exist on this node")),
        Content::Missing if creates => create(path, owner).map_err(unusable),
        Content::Missing => Ok(()),
        _ if is_mount_point(path) => fs::write(marker, "").map_err(unusable),
        Content::Empty if mount.must_exist() && marker.exists() => {
            Err(lost("is empty and no longer a mount point"))
        }
        _ => Ok(()),
    }
}

/// Creates a directory that belongs to the containers' root, as the engine would. The engine does
/// so only when a container starts, by which time the cluster may expect the path to exist.
fn create(path: &Path, owner: IdOffset) -> io::Result<()> {
    let missing: Vec<_> = path.ancestors().take_while(|dir| !dir.exists()).collect();
    fs::create_dir_all(path)?;
    for dir in missing {
        // The daemon's umask may be stricter than the engine's.
        fs::set_permissions(dir, fs::Permissions::from_mode(0o755))?;
        if owner != IdOffset::default() {
            chown(dir, Some(owner.uid), Some(owner.gid))?;
        }
    }
    Ok(())
}

fn is_mount_point(path: &Path) -> bool {
    let device = |path: &Path| path.metadata().ok().map(|found| found.dev());
    path.is_dir() && device(path) != device(&path.join(".."))
}

fn content(path: &Path) -> io::Result<Content> {
    match path.metadata() {
        Ok(found) if found.is_file() => Ok(Content::File),
        Ok(found) if !found.is_dir() => Ok(Content::Special),
        // A new ext4 file system has this directory.
        Ok(_) => match path.read_dir()?.find(|entry| !is_lost_and_found(entry)) {
            Some(entry) => entry.map(|_| Content::Directory),
            None => Ok(Content::Empty),
        },
        Err(error) if error.kind() != ErrorKind::NotFound => Err(error),
        Err(_) => match path.read_link() {
            Ok(target) => Err(io::Error::other(format!(
                "it is a symbolic link to {}, which does not exist",
                target.display()
            ))),
            Err(_) => Ok(Content::Missing),
        },
    }
}

fn is_lost_and_found(entry: &io::Result<fs::DirEntry>) -> bool {
    entry.as_ref().is_ok_and(|e| e.file_name() == "lost+found")
}

/// Returns whether a path is anything but missing or an empty directory. One that cannot be read
/// counts as missing, and one that does not answer keeps its last result.
pub(crate) async fn has_files(path: String) -> bool {
    // A file server that is down blocks one thread for each path, and none that a task needs.
    let is_running = {
        let mut lookups = last_lookups();
        std::mem::replace(&mut lookups.entry(path.clone()).or_default().is_running, true)
    };
    if !is_running {
        let path = path.clone();
        let lookup = tokio::task::spawn_blocking(move || {
            let found = content(Path::new(&path));
            let has_files =
                matches!(found, Ok(Content::Directory | Content::File | Content::Special));
            last_lookups().insert(path, Lookup { is_running: false, has_files });
        });
        let _may_finish_later = tokio::time::timeout(LOOKUP_TIMEOUT, lookup).await;
    }
    last_lookups().get(&path).is_some_and(|lookup| lookup.has_files)
}

/// The state of [`has_files`] for one path.
#[derive(Clone, Copy, Default)]
struct Lookup {
    is_running: bool,
    has_files: bool,
}

fn last_lookups() -> MutexGuard<'static, BTreeMap<String, Lookup>> {
    static BY_PATH: Mutex<BTreeMap<String, Lookup>> = Mutex::new(BTreeMap::new());
    BY_PATH.lock().unwrap_or_else(PoisonError::into_inner)
}

/// Answers a client's [question](probe) about a path.
pub(crate) async fn probe(engine: &Engine, path: String) -> Result<RunningCommand, ExecError> {
    if !engine.address.is_local() || !path.starts_with('/') {
        return Err(ExecError::rejected(
            "only an absolute path on the machine of the node's engine can be examined",
        ));
    }

    let found = blocking(move || content(Path::new(&path)))
        .await?
        .map_err(|why| ExecError::rejected(why.to_string()))?;
    let headers = vec![(probe::HEADER.to_owned(), found.name().to_owned())];

    let (running, channels) = RunningCommand::channel();
    tokio::spawn(async move {
        for output in [CommandOutput::Response(200, headers), CommandOutput::Exit(0)] {
            let _receiver_dropped = channels.output.send(Ok(output)).await;
        }
        // Closing the input would cancel the request before its answer is read.
        channels.output.closed().await;
        drop(channels);
    });
    Ok(running)
}

/// Drops the records of converted bind mounts whose paths were deleted.
pub(super) async fn without_deleted(mut all: Vec<Volume>) -> Result<Vec<Volume>, ExecError> {
    if !all.iter().any(|volume| is_derived_name(&volume.name)) {
        return Ok(all);
    }
    blocking(move || {
        all.retain(|volume| !is_derived_name(&volume.name) || !is_deleted(&volume.storage));
        all
    })
    .await
}

fn is_deleted(storage: &VolumeStorage) -> bool {
    matches!(storage, VolumeStorage::HostPath { path, home }
        if home.is_dir() && matches!(path.try_exists(), Ok(false)))
}

/// The names under which containers may have mounted a host path: its own, and the real one.
pub(super) struct Aliases([String; 2]);

impl Aliases {
    pub(super) async fn of(path: PathBuf) -> Result<Self, ExecError> {
        let resolve = || [path.canonicalize().unwrap_or_else(|_| path.clone()), path];
        let both = blocking(resolve).await?;
        Ok(Self(both.map(|path| path.display().to_string())))
    }

    /// Whether a mount of `source` uses the data. A mount of a directory above it counts only if it
    /// can write, and is not a system path, because monitoring agents mount `/`.
    pub(super) fn are_used_by(&self, source: &str, is_writable: bool) -> bool {
        if !source.starts_with('/') {
            return false;
        }

        let is_above = |path| host_path::contains(source, path) && !host_path::is_system(source);
        self.0
            .iter()
            .any(|path| host_path::contains(path, source) || (is_writable && is_above(path)))
    }
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::symlink;

    use types::Driver;
    use types::assignment::MUST_EXIST_LABEL;
    use types::container::{MountKind, VolumeOptions};

    use super::*;

    /// Prepares `path` for a mount of `/srv/db`, because the rules treat `/tmp` differently.
    fn prepare(path: &Path, home: &Path, must_exist: bool) -> Result<(), ExecError> {
        let labels = [
            (host_path::LABEL.to_owned(), "bind create".to_owned()),
            (MUST_EXIST_LABEL.to_owned(), must_exist.to_string()),
        ];
        let mount = Mount {
            kind: MountKind::Volume,
            source: "name".to_owned(),
            volume: Some(VolumeOptions {
                labels: labels.into(),
                driver: Some(Driver {
                    name: String::new(),
                    options: host_path::driver_options("/srv/db"),
                }),
                ..<_>::default()
            }),
            ..Mount::default()
        };
        prepare_path(&mount, path, home, IdOffset::default())
    }

    #[test]
    fn a_missing_path_is_created_only_until_it_has_held_data() {
        let root = tempfile::tempdir().unwrap();
        let path = root.path().join("srv/db");
        let error = prepare(&path, root.path(), true).unwrap_err();
        assert!(error.is_temporary() && error.to_string().contains("held data"));
        assert!(!path.exists());
        prepare(&path, root.path(), false).unwrap();
        assert_eq!(content(&path).unwrap(), Content::Empty);
        prepare(&path, root.path(), true).unwrap();
    }

    #[test]
    fn a_task_waits_for_a_file_system_that_is_no_longer_mounted() {
        let (home, unmounted) = (tempfile::tempdir().unwrap(), tempfile::tempdir().unwrap());
        prepare(Path::new("/proc"), home.path(), false).unwrap();
        let error = prepare(unmounted.path(), home.path(), true).unwrap_err();
        assert!(error.to_string().contains("no longer a mount point"));
        fs::write(unmounted.path().join("copied"), "").unwrap();
        prepare(unmounted.path(), home.path(), true).unwrap();
    }

    #[test]
    fn a_broken_link_or_a_file_in_the_way_is_named() {
        let root = tempfile::tempdir().unwrap();
        let (link, file) = (root.path().join("link"), root.path().join("file"));
        symlink("/nowhere", &link).unwrap();
        fs::write(&file, "").unwrap();
        prepare(&file, root.path(), true).unwrap();
        for (path, cause) in
            [(link, "symbolic link to /nowhere"), (file.join("db"), "Not a directory")]
        {
            let error = prepare(&path, root.path(), false).unwrap_err();
            assert!(error.to_string().contains(cause), "{error}");
        }
    }

    #[test]
    fn mounts_inside_a_path_use_it_and_so_do_writable_ones_above_it() {
        let aliases = Aliases(["/mnt/disk/db".to_owned(), "/srv/db".to_owned()]);
        for (source, is_writable, expected) in [
            ("/srv/db", false, true),
            ("/mnt/disk/db/wal", false, true),
            ("/srv", true, true),
            ("/srv", false, false),
            ("/", true, false),
            ("", true, false),
            ("/srv/db2", true, false),
        ] {
            let found = aliases.are_used_by(source, is_writable);
            assert_eq!(found, expected, "{source}");
        }
    }
}
