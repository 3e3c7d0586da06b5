//! Layout of a node's state directory, and the guards that keep the wrong process out of it.
//!
//! ```text
//! <root>/VERSION        format of everything below
//! <root>/lock           held by the running process; its content is the pid
//! <root>/cluster        id of the cluster this directory belongs to
//! <root>/keys           encryption keys of a manager's log and snapshots
//! <root>/certificates/  keys and certificates of the node
//! <root>/raft/log/      raft log and hard state
//! <root>/raft/snapshots/
//! <root>/worker/        the agent's task database
//! <root>/<name>         small files, written atomically
//! ```
//!
//! The content of the small files is opaque here. Retired state is renamed, not deleted, because an
//! operator may still need it.

use std::fs::{self, File, OpenOptions, TryLockError};
use std::io::{self, Read, Seek, Write};
use std::os::unix::fs::{DirBuilderExt, MetadataExt, OpenOptionsExt};
use std::path::{Path, PathBuf};

use crate::disk::{self, SmallFileError};
use crate::key_store::{KEYS_FILE, KeyStore};

/// The newest format of a state directory that this release reads. A directory's format version
/// equals the feature level of its raft log.
pub const FORMAT_VERSION: u32 = 8;

/// The format of a directory without a log: every release reads it.
const FIRST_FORMAT: u32 = 1;

const VERSION_FILE: &str = "VERSION";
const LOCK_FILE: &str = "lock";
const CLUSTER_FILE: &str = "cluster";

/// The name prefix of retired raft directories.
const RETIRED_LOG: &str = "raft.retired";

/// The name prefix of directories that hold the state replaced by a restore.
const REPLACED_STATE: &str = "state.replaced";

/// The directory in which a leader saves the cluster state before it migrates it.
pub const UPGRADE_BACKUPS: &str = "state.before-upgrade";

/// Why a state directory cannot be used.
#[derive(Debug, thiserror::Error)]
pub enum StateDirError {
    /// Another process holds the lock.
    #[error(
        "state directory {} is in use by process {pid}: stop that process or choose another \
         directory with --state-dir", path.display()
    )]
    InUse {
        /// The directory.
        path: PathBuf,
        /// Pid of the holder, `unknown` when it could not be read.
        pid: String,
    },
    /// The file system is read-only or the user may not write.
    #[error(
        "state directory {} cannot be written: {source}; make it writable for this user or choose \
         another with --state-dir", path.display()
    )]
    ReadOnly {
        /// The directory.
        path: PathBuf,
        /// The underlying error.
        source: io::Error,
    },
    /// A newer release wrote the directory.
    #[error(
        "state directory {} has format {found}, this release knows up to {FORMAT_VERSION}: start \
         the newer release again", path.display()
    )]
    Newer {
        /// The directory.
        path: PathBuf,
        /// The format found.
        found: u32,
    },
    /// The directory belongs to another cluster.
    #[error(
        "state directory {} belongs to cluster {found}, not to {expected}: choose another \
         directory with --state-dir or leave the old cluster first", path.display()
    )]
    OtherCluster {
        /// The directory.
        path: PathBuf,
        /// Cluster id in the directory.
        found: String,
        /// Cluster id that was asked for.
        expected: String,
    },
    /// A marker file is malformed.
    #[error(
        "state directory {} has a damaged {file} file: restore it from a backup or start with an \
         empty directory", path.display()
    )]
    Damaged {
        /// The directory.
        path: PathBuf,
        /// The marker.
        file: String,
    },
    /// Any other failure of the file system.
    #[error("cannot use state directory {}: {source}; check the disk and its permissions",
        path.display())]
    Io {
        /// The directory or file.
        path: PathBuf,
        /// The underlying error.
        source: io::Error,
    },
}

/// An open state directory. The lock is held until this is dropped (or the process ends).
#[derive(Debug)]
pub struct StateDir {
    root: PathBuf,
    key_store: KeyStore,
    lock: File,
}

impl Drop for StateDir {
    fn drop(&mut self) {
        // Closing would not release the lock while a child that is being started shares the file.
        let _released = self.lock.unlock();
    }
}

// === impl StateDir ===

impl StateDir {
    /// Opens or creates the directory, takes its lock and checks its format.
    pub fn open(root: &Path) -> Result<Self, StateDirError> {
        create_private_dir(root)?;
        let root = root.canonicalize().map_err(|source| io_error(root, source))?;
        let lock = take_lock(&root)?;
        check_version(&root)?;
        for dir in ["certificates", "raft", "raft/snapshots", "worker"] {
            create_private_dir(&root.join(dir))?;
        }
        disk::sync_dir(&root).map_err(|source| io_error(&root, source))?;
        Ok(Self { key_store: KeyStore::open(&root)?, root, lock })
    }

    /// Returns the PID of the process that holds the directory. This does not try the lock, which
    /// would make a node that starts at the same time fail.
    pub fn holder(root: &Path) -> io::Result<Option<i32>> {
        let look = || {
            let path = root.join(LOCK_FILE);
            let Ok(pid) = fs::read_to_string(&path)?.trim().parse::<i32>() else {
                return Ok(None);
            };
            let lock = fs::metadata(path)?;
            // The PID may have been reused, so check that the process has the lock file open.
            let open = fs::read_dir(format!("/proc/{pid}/fd")).into_iter().flatten().flatten();
            let mut open = open.filter_map(|descriptor| fs::metadata(descriptor.path()).ok());
            let holds = open.any(|file| (file.dev(), file.ino()) == (lock.dev(), lock.ino()));
            io::Result::Ok(holds.then_some(pid))
        };
        match look() {
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
            found => found,
        }
    }

    /// The directory itself.
    pub fn root(&self) -> &Path {
        &self.root
    }

    /// Returns the directory's format version.
    pub fn format(&self) -> Result<u32, StateDirError> {
        check_version(&self.root)
    }

    /// Returns the store of the data encryption keys.
    pub fn key_store(&self) -> &KeyStore {
        &self.key_store
    }

    /// Keys and certificates.
    pub fn certificates(&self) -> PathBuf {
        self.root.join("certificates")
    }

    /// The raft directory.
    pub fn raft(&self) -> PathBuf {
        self.root.join("raft")
    }

    /// Raft log and hard state.
    pub fn raft_log(&self) -> PathBuf {
        self.root.join("raft/log")
    }

    /// Snapshot files.
    pub fn snapshots(&self) -> PathBuf {
        self.root.join("raft/snapshots")
    }

    /// The agent's task database.
    pub fn worker(&self) -> PathBuf {
        self.root.join("worker")
    }

    /// Returns the ID of the cluster that this directory belongs to, if any.
    pub fn cluster_id(&self) -> Result<Option<String>, StateDirError> {
        let Some(bytes) = self.read_small(CLUSTER_FILE)? else {
            return Ok(None);
        };
        String::from_utf8(bytes).map(Some).map_err(|_| self.damaged(CLUSTER_FILE))
    }

    /// Ties the directory to a cluster; refused when it already belongs to another one.
    pub fn bind_cluster(&self, cluster_id: &str) -> Result<(), StateDirError> {
        match self.cluster_id()? {
            None => self.write_small(CLUSTER_FILE, cluster_id.as_bytes()),
            Some(found) if found == cluster_id => Ok(()),
            Some(found) => Err(StateDirError::OtherCluster {
                path: self.root.clone(),
                found,
                expected: cluster_id.to_owned(),
            }),
        }
    }

    /// Forgets the cluster (after the node left it).
    pub fn unbind_cluster(&self) -> Result<(), StateDirError> {
        self.remove_small(CLUSTER_FILE)
    }

    /// Reads a small file of the directory; `None` when there is none.
    pub fn read_small(&self, name: &str) -> Result<Option<Vec<u8>>, StateDirError> {
        disk::read_small_file(&self.root.join(name)).map_err(|e| match e {
            SmallFileError::Io { path, source } => StateDirError::Io { path, source },
            SmallFileError::Damaged { .. } => self.damaged(name),
        })
    }

    /// Replaces a small file of the directory atomically and durably.
    pub fn write_small(&self, name: &str, content: &[u8]) -> Result<(), StateDirError> {
        let path = self.root.join(name);
        disk::write_atomic(&path, content).map_err(|source| write_error(&path, source))
    }

    /// Removes a small file, if it exists.
    pub fn remove_small(&self, name: &str) -> Result<(), StateDirError> {
        let path = self.root.join(name);
        match fs::remove_file(&path) {
            Err(e) if e.kind() != io::ErrorKind::NotFound => Err(io_error(&path, e)),
            _ => disk::sync_dir(&self.root).map_err(|source| io_error(&self.root, source)),
        }
    }

    /// Renames the raft directory of a removed or demoted manager, and returns its new path. An
    /// empty one replaces it, unless the disk is full; the next open then creates it.
    pub fn retire_raft(&self) -> Result<PathBuf, StateDirError> {
        let raft = self.raft();
        let kept = disk::unused_name(&raft, "retired");
        fs::rename(&raft, &kept).map_err(|source| io_error(&raft, source))?;
        match create_private_dir(&raft.join("snapshots")) {
            Err(StateDirError::Io { source, .. })
                if source.kind() == io::ErrorKind::StorageFull => {}
            made => made?,
        }
        disk::sync_dir(&self.root).map_err(|source| io_error(&self.root, source))?;
        Ok(kept)
    }

    /// Moves the identity, the logs and their keys into a new subdirectory, which is itself a state
    /// directory. Returns its path, or `None` if there was nothing to move. The task records stay
    /// in place.
    pub fn set_state_aside(&self) -> Result<Option<PathBuf>, StateDirError> {
        let root = &self.root;
        let has_entries = |dir: PathBuf| fs::read_dir(dir).is_ok_and(|mut e| e.next().is_some());
        let has_state = has_logs(root)
            || has_entries(self.certificates())
            || has_entries(self.snapshots())
            || root.join("raft/member").exists()
            || root.join(CLUSTER_FILE).exists();
        let kept = has_state.then(|| disk::unused_name(&root.join("state"), "replaced"));
        if let Some(kept) = &kept {
            self.move_state(kept).map_err(|e| write_error(kept, e))?;
            create_private_dir(&self.certificates())?;
            create_private_dir(&self.snapshots())?;
        }
        self.key_store.remove().map_err(|e| write_error(root, e))?;
        self.reset_format()?;
        Ok(kept)
    }

    fn move_state(&self, to: &Path) -> io::Result<()> {
        fs::DirBuilder::new().mode(0o700).create(to)?;
        fs::copy(self.root.join(VERSION_FILE), to.join(VERSION_FILE))?;
        for entry in fs::read_dir(&self.root)? {
            let name = entry?.file_name();
            let text = name.to_string_lossy();
            let is_state = ["raft", "certificates", KEYS_FILE, CLUSTER_FILE].contains(&&*text);
            if is_state || text.starts_with(RETIRED_LOG) {
                fs::rename(self.root.join(&name), to.join(&name))?;
            }
        }
        disk::sync_dir(to)?;
        disk::sync_dir(&self.root)
    }

    /// Resets the format version, so that every release can use the directory again. Call this only
    /// when the directory holds no log.
    pub fn reset_format(&self) -> Result<(), StateDirError> {
        match check_version(&self.root)? {
            FIRST_FORMAT => Ok(()),
            _ => write_version(&self.root, FIRST_FORMAT),
        }
    }

    fn damaged(&self, file: &str) -> StateDirError {
        StateDirError::Damaged { path: self.root.clone(), file: file.to_owned() }
    }
}

/// Lists the directories under `root` that hold earlier copies of the cluster state: retired logs,
/// state that a restore has replaced, and the backups before a migration.
pub fn retired_logs(root: &Path) -> io::Result<Vec<PathBuf>> {
    entries_named(root, &[RETIRED_LOG, REPLACED_STATE, UPGRADE_BACKUPS])
}

fn entries_named(root: &Path, prefixes: &[&str]) -> io::Result<Vec<PathBuf>> {
    let mut found = Vec::new();
    for entry in fs::read_dir(root)? {
        let entry = entry?;
        let name = entry.file_name().to_string_lossy().into_owned();
        if prefixes.iter().any(|prefix| name.starts_with(prefix)) {
            found.push(entry.path());
        }
    }
    Ok(found)
}

/// Returns whether `root` has an active or retired log. State that a restore has replaced has its
/// own keys, and does not count.
pub(crate) fn has_logs(root: &Path) -> bool {
    let retired = entries_named(root, &[RETIRED_LOG]);
    root.join("raft/log").exists() || !retired.is_ok_and(|logs| logs.is_empty())
}

fn io_error(path: &Path, source: io::Error) -> StateDirError {
    StateDirError::Io { path: path.to_owned(), source }
}

fn write_error(path: &Path, source: io::Error) -> StateDirError {
    match source.kind() {
        io::ErrorKind::ReadOnlyFilesystem | io::ErrorKind::PermissionDenied => {
            StateDirError::ReadOnly { path: path.to_owned(), source }
        }
        _ => io_error(path, source),
    }
}

fn create_private_dir(path: &Path) -> Result<(), StateDirError> {
    fs::DirBuilder::new()
        .recursive(true)
        .mode(0o700)
        .create(path)
        .map_err(|source| write_error(path, source))
}

fn take_lock(root: &Path) -> Result<File, StateDirError> {
    let path = root.join(LOCK_FILE);
    let mut lock = OpenOptions::new()
        .read(true)
        .write(true)
        .create(true)
        .truncate(false)
        .mode(0o600)
        .open(&path)
        .map_err(|source| write_error(root, source))?;

    match lock.try_lock() {
        Ok(()) => {}
        Err(TryLockError::WouldBlock) => {
            let mut pid = String::new();
            let known = lock.read_to_string(&mut pid).is_ok() && !pid.trim().is_empty();
            let pid = if known { pid.trim().to_owned() } else { "unknown".to_owned() };
            return Err(StateDirError::InUse { path: root.to_owned(), pid });
        }
        Err(TryLockError::Error(source)) => return Err(io_error(root, source)),
    }

    let written = lock
        .set_len(0)
        .and_then(|()| lock.rewind())
        .and_then(|()| writeln!(lock, "{}", std::process::id()));
    written.map_err(|source| write_error(root, source))?;
    Ok(lock)
}

/// Returns the directory's format version, and rejects one that is too new. The version file is
/// plain text, so that any later release and any person can read it.
fn check_version(root: &Path) -> Result<u32, StateDirError> {
    let path = root.join(VERSION_FILE);
    let text = match fs::read_to_string(&path) {
        Ok(text) => text,
        Err(e) if e.kind() == io::ErrorKind::NotFound => {
            return write_version(root, FIRST_FORMAT).map(|()| FIRST_FORMAT);
        }
        Err(source) => return Err(io_error(&path, source)),
    };
    let found: u32 = text.trim().parse().map_err(|_| StateDirError::Damaged {
        path: root.to_owned(),
        file: VERSION_FILE.to_owned(),
    })?;
    if found > FORMAT_VERSION {
        return Err(StateDirError::Newer { path: root.to_owned(), found });
    }
    Ok(found)
}

fn write_version(root: &Path, format: u32) -> Result<(), StateDirError> {
    disk::replace_file(&root.join(VERSION_FILE), format!("{format}\n").as_bytes())
        .map_err(|source| write_error(root, source))
}

/// Raises the directory's format version, so that older releases refuse to open it.
pub fn raise_format(root: &Path, format: u32) -> Result<(), StateDirError> {
    if check_version(root)? < format { write_version(root, format) } else { Ok(()) }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_second_opener_is_refused_with_the_pid_of_the_first() {
        let dir = tempfile::tempdir().unwrap();
        let first = StateDir::open(dir.path()).unwrap();
        let error = StateDir::open(dir.path()).unwrap_err();
        assert!(error.to_string().contains(&std::process::id().to_string()), "{error}");
        drop(first);
        StateDir::open(dir.path()).unwrap();
    }

    #[test]
    fn a_newer_format_is_refused_and_a_garbled_one_is_named() {
        let dir = tempfile::tempdir().unwrap();
        drop(StateDir::open(dir.path()).unwrap());
        fs::write(dir.path().join(VERSION_FILE), "999\n").unwrap();
        let error = StateDir::open(dir.path()).unwrap_err();
        assert!(matches!(error, StateDirError::Newer { found: 999, .. }), "{error}");
        fs::write(dir.path().join(VERSION_FILE), "x\n").unwrap();
        assert!(matches!(StateDir::open(dir.path()), Err(StateDirError::Damaged { .. })));
    }

    #[test]
    fn the_directory_of_another_cluster_is_refused() {
        let dir = tempfile::tempdir().unwrap();
        let state = StateDir::open(dir.path()).unwrap();
        assert_eq!(state.cluster_id().unwrap(), None);
        state.bind_cluster("one").unwrap();
        state.bind_cluster("one").unwrap();
        let error = state.bind_cluster("two").unwrap_err();
        assert!(matches!(error, StateDirError::OtherCluster { .. }), "{error}");
        state.unbind_cluster().unwrap();
        state.bind_cluster("two").unwrap();
    }

    #[test]
    fn small_files_and_retired_raft_state_are_kept() {
        let dir = tempfile::tempdir().unwrap();
        let state = StateDir::open(dir.path()).unwrap();
        state.write_small("state.json", b"{}").unwrap();
        assert_eq!(state.read_small("state.json").unwrap().unwrap(), b"{}");
        fs::create_dir_all(state.raft_log()).unwrap();
        fs::write(state.raft_log().join("x"), b"log").unwrap();
        let kept = state.retire_raft().unwrap();
        assert!(kept.join("log/x").exists());
        assert!(state.snapshots().exists() && !state.raft_log().exists());
    }

    #[test]
    fn a_path_that_is_a_file_is_refused() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("file");
        fs::write(&path, b"").unwrap();
        assert!(StateDir::open(&path).is_err());
    }
}
