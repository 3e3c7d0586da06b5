//! Small operations on the disk that holds the volumes.

use std::fs::{DirBuilder, File};
use std::io;
use std::os::unix::fs::{DirBuilderExt, MetadataExt};
use std::path::{Path, PathBuf};
use std::time::Instant;

use rustix::fs::{CWD, RenameFlags};
use types::copies::{FREE_PERCENT_MIN, NO_ROOM};

use crate::error::{Context, Result};

/// The directory that holds a volume's files, in the engine and in every snapshot.
pub(crate) const DATA: &str = "_data";

/// The unit of a file's number of blocks.
const BLOCK_BYTES: u64 = 512;

/// The maximum size of the reserve: the 5% of the disk that is left free for running tasks.
const RESERVE_BYTES_MAX: u64 = 1 << 30;

/// The share of the disk that a default backup leaves free, unless that is more than half of what
/// was free at its start.
const DEFAULT_RESERVE_PERCENT: u64 = 20;

/// Returns how much of the disk of `dir` a backup that nobody has asked for leaves to the tasks.
pub(crate) fn default_reserve(dir: &Path) -> io::Result<u64> {
    let disk = rustix::fs::statvfs(dir)?;
    let free = disk.f_bavail.saturating_mul(disk.f_frsize);
    let size = disk.f_blocks.saturating_mul(disk.f_frsize);
    Ok((size / 100 * DEFAULT_RESERVE_PERCENT).min(free / 2))
}

/// Fails unless the disk of `dir` has space for `bytes` more, in addition to the reserve.
pub(crate) fn ensure_free_space(dir: &Path, bytes: u64) -> io::Result<()> {
    ensure_free_space_above(dir, bytes, 0)
}

/// Like [`ensure_free_space`], with a reserve of at least `reserve_min` bytes.
pub(crate) fn ensure_free_space_above(dir: &Path, bytes: u64, reserve_min: u64) -> io::Result<()> {
    let disk = rustix::fs::statvfs(dir)?;
    let free = disk.f_bavail.saturating_mul(disk.f_frsize);
    let usual = (disk.f_blocks.saturating_mul(disk.f_frsize) / 20).min(RESERVE_BYTES_MAX);
    let reserve = usual.max(reserve_min);
    if free >= bytes.saturating_add(reserve) {
        return Ok(());
    }
    let [free, bytes, reserve] = [free, bytes, reserve].map(|count| count.div_ceil(1 << 20));
    let text = format!(
        "not enough disk space: {bytes} MiB more are needed, {free} MiB are free, and {reserve} \
         MiB are left to running tasks"
    );
    Err(io::Error::new(io::ErrorKind::StorageFull, text))
}

/// Fails unless `bytes` more for a preview or a drill would leave enough of the disk to production.
pub(crate) fn ensure_room_for_copy(dir: &Path, bytes: u64) -> io::Result<()> {
    let disk = rustix::fs::statvfs(dir)?;
    let free = disk.f_bavail.saturating_mul(disk.f_frsize);
    let reserve = disk.f_blocks.saturating_mul(disk.f_frsize) / 100 * FREE_PERCENT_MIN;
    if free >= bytes.saturating_add(reserve) {
        return Ok(());
    }

    let [free, bytes] = [free, bytes].map(|count| count.div_ceil(1 << 20));
    let text = format!("{NO_ROOM}: {bytes} MiB more are needed, and {free} MiB are free");
    Err(io::Error::new(io::ErrorKind::StorageFull, text))
}

/// Returns how many bytes are in use on the disk of `dir`.
pub(crate) fn used_bytes(dir: &Path) -> Result<u64> {
    let disk = rustix::fs::statvfs(dir).cannot_at("measure", dir)?;
    Ok(disk.f_blocks.saturating_sub(disk.f_bfree).saturating_mul(disk.f_frsize))
}

/// The disk space that files take.
#[derive(Debug, Default)]
pub(crate) struct Usage {
    pub(crate) bytes: u64,
    /// Whether the deadline has passed before all files were counted.
    pub(crate) is_partial: bool,
}

/// Adds up the files below a directory, without those that cannot be read. This blocks.
pub(crate) fn usage(root: &Path, deadline: Option<Instant>) -> Usage {
    let mut bytes = 0_u64;
    let mut directories = vec![root.to_owned()];
    while let Some(directory) = directories.pop() {
        for entry in directory.read_dir().into_iter().flatten().flatten() {
            if deadline.is_some_and(|deadline| Instant::now() > deadline) {
                return Usage { bytes, is_partial: true };
            }

            let Ok(found) = entry.metadata() else { continue };
            bytes = bytes.saturating_add(found.blocks().saturating_mul(BLOCK_BYTES));
            if found.is_dir() {
                directories.push(entry.path());
            }
        }
    }
    Usage { bytes, is_partial: false }
}

/// Whether two paths are on one file system.
pub(crate) fn is_same_device(one: &Path, other: &Path) -> bool {
    let device = |path: &Path| path.metadata().ok().map(|found| found.dev());
    device(one) == device(other)
}

/// Creates a directory that only its owner can enter.
pub(crate) fn create_private(dir: &Path) -> Result<()> {
    let created = DirBuilder::new().recursive(true).mode(0o700).create(dir);
    created.cannot_at("create", dir)
}

/// Removes a directory with its content, if it exists.
pub(crate) async fn remove(dir: &Path) -> Result<()> {
    match tokio::fs::remove_dir_all(dir).await {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
        removed => removed.cannot_at("remove", dir),
    }
}

/// Makes everything durable that was written to the disk of a directory.
pub(crate) async fn sync(dir: &Path) -> Result<()> {
    let file = File::open(dir).cannot_at("open", dir)?;
    let synced = tokio::task::spawn_blocking(move || rustix::fs::syncfs(file)).await;
    synced.cannot_at("sync", dir)?.cannot_at("sync", dir)
}

/// Returns the inode of a directory, which identifies it across renames.
pub(crate) fn inode(dir: &Path) -> Option<u64> {
    dir.metadata().ok().map(|found| found.ino())
}

/// Whether a directory is known to be empty.
pub(crate) fn is_empty(dir: &Path) -> bool {
    dir.read_dir().is_ok_and(|mut all| all.next().is_none())
}

/// Exchanges two directories atomically.
pub(crate) fn exchange_directories(new: &Path, destination: &Path) -> Result<()> {
    let exchanged = rustix::fs::renameat_with(CWD, new, CWD, destination, RenameFlags::EXCHANGE);
    exchanged.cannot_at("replace", destination)
}

/// Syncs the parents of two exchanged directories, which makes the exchange durable.
pub(crate) async fn sync_parents(one: PathBuf, other: PathBuf) -> io::Result<()> {
    let sync = |dir: &Path| File::open(dir.parent().unwrap_or(dir))?.sync_all();
    tokio::task::spawn_blocking(move || sync(&other).and(sync(&one))).await?
}
