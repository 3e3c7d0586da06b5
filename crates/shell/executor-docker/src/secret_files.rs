//! Provides secrets and configs to containers without writing them to disk.
//!
//! The Engine API can only upload files into a container's layer, which is on disk, because its
//! tmpfs mounts exist only while it runs. So the agent writes the files to its own tmpfs directory,
//! and each is bind-mounted read-only. This also works with a read-only root file system, but
//! requires an engine on the same machine. If the directory is on disk, a tmpfs is mounted over it,
//! as Docker Engine does for its secrets.

use std::fs::{self, DirBuilder, File, OpenOptions};
use std::io::{self, Write};
use std::os::unix::fs::{DirBuilderExt, OpenOptionsExt, PermissionsExt, fchown};
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, PoisonError};

use executor::{ExecError, TaskFile, TaskRun};
use nix::mount::{MsFlags, mount, umount};
use nix::sys::statfs::{FsType, TMPFS_MAGIC, statfs};
use types::TaskId;

/// The file system type of ramfs, which never swaps. `nix` has no constant for it.
const RAMFS_MAGIC: FsType = FsType(0x8584_58f6);

/// Permission bits of a file mode.
const MODE_MASK: u32 = 0o7777;

/// Stores the files of tasks on a tmpfs, in one directory for each task.
#[derive(Debug, Clone)]
pub(crate) struct FileStore {
    root: PathBuf,
    /// Held while the root is checked and mounted. A second mount would hide the files in the
    /// first.
    mounting: Arc<Mutex<()>>,
    offset: Arc<Mutex<IdOffset>>,
}

/// The offset from a container's user and group IDs to those of the host.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(crate) struct IdOffset {
    pub(crate) uid: u32,
    pub(crate) gid: u32,
}

/// A file of a task on this node.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct PlacedFile {
    /// The path on the node.
    pub(crate) source: PathBuf,
    /// The path in the container.
    pub(crate) target: String,
}

impl FileStore {
    pub(crate) fn new(root: PathBuf) -> Self {
        Self { root, mounting: Arc::default(), offset: Arc::default() }
    }

    /// Sets the ID offset for the owners of files that are written from now on.
    pub(crate) fn set_offset(&self, offset: IdOffset) {
        *self.offset.lock().unwrap_or_else(PoisonError::into_inner) = offset;
    }

    pub(crate) fn offset(&self) -> IdOffset {
        *self.offset.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Returns the paths of a task's files, whether or not they exist.
    pub(crate) fn file_paths(&self, run: &TaskRun) -> Vec<PlacedFile> {
        let dir = self.dir(run.id());
        let place = |(index, file): (usize, &TaskFile)| PlacedFile {
            // A number, not the name: names come from users and may hold slashes.
            source: dir.join(index.to_string()),
            target: file.path(),
        };
        mounted(run).enumerate().map(place).collect()
    }

    /// Writes the files of a task, replacing existing ones.
    pub(crate) fn write(&self, run: &TaskRun) -> Result<(), ExecError> {
        if mounted(run).next().is_none() {
            return Ok(());
        }

        let dir = self.dir(run.id());
        let offset = self.offset();
        let refuse = |what: &Path, error: io::Error| {
            ExecError::rejected(format!(
                "cannot write secrets and configs to {}: {error}",
                what.display()
            ))
        };

        create_private_dir(&self.root).map_err(|error| refuse(&self.root, error))?;
        self.require_memory()?;
        create_private_dir(&dir).map_err(|error| refuse(&dir, error))?;

        for (file, placed) in mounted(run).zip(self.file_paths(run)) {
            write_file(file, &placed.source, offset)
                .map_err(|error| refuse(&placed.source, error))?;
        }
        Ok(())
    }

    /// Removes the files of a task.
    pub(crate) fn remove(&self, task: TaskId) -> io::Result<()> {
        match fs::remove_dir_all(self.dir(task)) {
            Err(error) if error.kind() != io::ErrorKind::NotFound => Err(error),
            _ => Ok(()),
        }
    }

    /// Records, for later daemon processes, that a task is being stopped as unhealthy, with the
    /// output of its health check.
    pub(crate) fn record_unhealthy(&self, task: TaskId, output: &str) -> io::Result<()> {
        create_private_dir(&self.root)?;
        fs::write(self.health_record_path(task), output)
    }

    /// Returns the output that [`Self::record_unhealthy`] stored.
    pub(crate) fn unhealthy(&self, task: TaskId) -> Option<String> {
        fs::read_to_string(self.health_record_path(task)).ok()
    }

    /// Removes the files and the health record of a task.
    pub(crate) fn forget(&self, task: TaskId) -> io::Result<()> {
        let _most_have_none = fs::remove_file(self.health_record_path(task));
        self.remove(task)
    }

    fn health_record_path(&self, task: TaskId) -> PathBuf {
        self.dir(task).with_extension("unhealthy")
    }

    /// Removes the root with its tmpfs, unless tasks have files there: nodes may share it.
    pub(crate) fn tear_down(&self) {
        if fs::read_dir(&self.root).is_ok_and(|mut files| files.next().is_none()) {
            let _not_mounted = umount(&self.root);
            let _in_use_again = fs::remove_dir(&self.root);
        }
    }

    fn dir(&self, task: TaskId) -> PathBuf {
        self.root.join(task.to_string())
    }

    fn require_memory(&self) -> Result<(), ExecError> {
        let _only_one = self.mounting.lock().unwrap_or_else(PoisonError::into_inner);
        if self.is_memory() {
            return Ok(());
        }
        let flags = MsFlags::MS_NOSUID | MsFlags::MS_NODEV;
        let kind = Some("tmpfs");
        mount(kind, &self.root, kind, flags, Some("mode=0700")).map_err(|error| {
            let root = self.root.display();
            ExecError::rejected(format!(
                "{root} is not on a tmpfs, so secrets and configs would be written to disk, and \
                 none could be mounted there ({error}); run `mount -t tmpfs tmpfs {root}` as root"
            ))
        })
    }

    fn is_memory(&self) -> bool {
        let kind = statfs(&self.root).map(|stat| stat.filesystem_type());
        matches!(kind, Ok(TMPFS_MAGIC | RAMFS_MAGIC))
    }
}

/// Returns the task's files that are mounted in its container. The remaining files hold the initial
/// content of volumes.
fn mounted(run: &TaskRun) -> impl Iterator<Item = &TaskFile> {
    let files = run.files.iter();
    files.filter(|file| !types::seed::is_target(&file.target.name))
}

fn create_private_dir(dir: &Path) -> io::Result<()> {
    DirBuilder::new().recursive(true).mode(0o700).create(dir)
}

fn write_file(file: &TaskFile, path: &Path, offset: IdOffset) -> io::Result<()> {
    let uid = host_id("user", &file.target.uid, offset.uid)?;
    let gid = host_id("group", &file.target.gid, offset.gid)?;

    if let Err(error) = fs::remove_file(path)
        && error.kind() != io::ErrorKind::NotFound
    {
        return Err(error);
    }

    let mut out: File = OpenOptions::new().write(true).create_new(true).mode(0o600).open(path)?;
    out.write_all(file.content.expose())?;
    fchown(&out, Some(uid), Some(gid))?;
    out.set_permissions(fs::Permissions::from_mode(file.target.mode & MODE_MASK))
}

/// Parses a user or group ID of the container, and maps it to the host. An empty text means root.
fn host_id(what: &str, text: &str, offset: u32) -> io::Result<u32> {
    let container_id = if text.is_empty() { Some(0) } else { text.parse::<u32>().ok() };
    container_id.and_then(|id| id.checked_add(offset)).ok_or_else(|| {
        io::Error::new(io::ErrorKind::InvalidInput, format!("{text:?} is not a {what} number"))
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use executor::{FileKind, NodeFacts, testing};
    use std::os::unix::fs::MetadataExt;
    use types::SecretBytes;
    use types::container::FileTarget;

    fn run() -> TaskRun {
        let mut run = TaskRun::new(testing::task("web", |_| {}).into(), NodeFacts::default());
        run.files.push(TaskFile {
            kind: FileKind::Secret,
            name: "password".into(),
            target: FileTarget {
                name: "../../etc/password".into(),
                uid: "12".into(),
                gid: "34".into(),
                mode: 0o440,
            },
            content: SecretBytes::new(b"hunter2".to_vec()),
        });
        run
    }

    #[test]
    fn files_have_their_owner_mode_and_content_and_go_with_the_task() {
        if !test_skip::require_root() {
            return;
        }

        let root = Path::new("/dev/shm").join(format!("swarmd-test-{}", std::process::id()));
        let (store, run) = (FileStore::new(root.clone()), run());
        match store.write(&run) {
            Err(ExecError::Rejected(why)) if why.contains("not on a tmpfs") => {
                test_skip::skip("/dev/shm is not a tmpfs");
                return;
            }
            other => other.unwrap(),
        }
        store.write(&run).unwrap();
        let placed = store.file_paths(&run).remove(0);
        assert!(placed.source.starts_with(root.join(run.id().to_string())));
        let meta = fs::metadata(&placed.source).unwrap();
        assert_eq!((meta.uid(), meta.gid(), meta.mode() & 0o7777), (12, 34, 0o440));
        assert_eq!(fs::read(&placed.source).unwrap(), b"hunter2");
        store.set_offset(IdOffset { uid: 1000, gid: 2000 });
        store.write(&run).unwrap();
        let meta = fs::metadata(&placed.source).unwrap();
        assert_eq!((meta.uid(), meta.gid()), (1012, 2034));
        store.remove(run.id()).unwrap();
        store.remove(run.id()).unwrap();
        assert!(!placed.source.exists());
        fs::remove_dir_all(root).unwrap();
    }

    #[test]
    fn nothing_is_written_to_a_directory_on_disk() {
        let dir = tempfile::tempdir_in(env!("CARGO_MANIFEST_DIR")).unwrap();
        let store = FileStore::new(dir.path().to_owned());
        let (first, second) = (run(), run());
        match store.write(&first) {
            Err(error) => assert!(error.to_string().contains("mount -t tmpfs"), "{error}"),
            Ok(()) => {
                assert!(store.is_memory(), "a tmpfs was mounted");
                store.write(&second).unwrap();
                for run in [&first, &second] {
                    let placed = store.file_paths(run).remove(0);
                    assert!(placed.source.exists(), "no second mount hides {placed:?}");
                }
                umount(dir.path()).unwrap();
            }
        }
        let on_disk = fs::read_dir(dir.path()).unwrap().count();
        assert_eq!(on_disk, 0, "nothing reached the disk");
    }
}
