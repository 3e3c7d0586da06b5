//! Small operations on the node's own disks. None of them may be given a path in a replication
//! group.

use std::fmt::Display;
use std::fs::{self, DirBuilder, File};
use std::io::{self, ErrorKind, Write};
use std::os::unix::fs::DirBuilderExt;
use std::path::Path;

use atomic_write_file::AtomicWriteFile;
pub(crate) use volume_replica::Result;

/// Adds what was attempted to an error.
pub(crate) trait Context<T> {
    fn cannot(self, attempt: &str, path: &Path) -> Result<T>;
}

impl<T, E: Display> Context<T> for std::result::Result<T, E> {
    fn cannot(self, attempt: &str, path: &Path) -> Result<T> {
        self.map_err(|error| format!("cannot {attempt} {}: {error}", path.display()))
    }
}

/// Runs work that may wait for a disk.
pub(crate) async fn blocking<T: Send + 'static>(
    work: impl FnOnce() -> Result<T> + Send + 'static,
) -> Result<T> {
    let done = tokio::task::spawn_blocking(work).await;
    done.map_err(|error| error.to_string())?
}

/// Turns the error for a missing file into `None`.
pub(crate) fn if_present<T>(result: io::Result<T>) -> io::Result<Option<T>> {
    match result {
        Err(error) if error.kind() == ErrorKind::NotFound => Ok(None),
        other => other.map(Some),
    }
}

pub(crate) fn exists(path: &Path) -> Result<bool> {
    let found = if_present(path.symlink_metadata()).cannot("read", path)?;
    Ok(found.is_some())
}

pub(crate) fn is_empty(dir: &Path) -> Result<bool> {
    Ok(dir.read_dir().cannot("read", dir)?.next().is_none())
}

/// The names in a directory, or none if it does not exist.
pub(crate) fn names(dir: &Path) -> Result<Vec<String>> {
    let entries = if_present(dir.read_dir()).cannot("read", dir)?;
    let name = |entry: fs::DirEntry| entry.file_name().to_string_lossy().into_owned();
    let names = entries.into_iter().flatten().map(|entry| entry.map(name));
    names.collect::<io::Result<_>>().cannot("read", dir)
}

/// Creates a directory that only its owner can enter, and its parents.
pub(crate) fn create_private(dir: &Path) -> Result<()> {
    let created = DirBuilder::new().recursive(true).mode(0o700).create(dir);
    created.cannot("create", dir)
}

/// Removes a file if it exists.
pub(crate) fn remove(path: &Path) -> Result<()> {
    let removed = if_present(fs::remove_file(path));
    removed.map(drop).cannot("remove", path)
}

/// Replaces a file atomically.
pub(crate) fn replace(path: &Path, text: &str) -> Result<()> {
    let mut file = AtomicWriteFile::open(path).cannot("write", path)?;
    file.write_all(text.as_bytes()).cannot("write", path)?;
    file.commit().cannot("write", path)
}

/// Makes the creation, renaming or removal of a path durable.
pub(crate) fn sync_parent(path: &Path) -> Result<()> {
    let dir = path.parent().unwrap_or(path);
    let synced = File::open(dir).and_then(|dir| dir.sync_all());
    synced.cannot("sync", dir)
}

/// Exchanges two paths atomically and durably.
pub(crate) fn exchange(one: &Path, other: &Path) -> Result<()> {
    use rustix::fs::{CWD, RenameFlags, renameat_with};
    renameat_with(CWD, one, CWD, other, RenameFlags::EXCHANGE).cannot("replace", other)?;
    sync_parent(other)?;
    if one.parent() == other.parent() { Ok(()) } else { sync_parent(one) }
}
