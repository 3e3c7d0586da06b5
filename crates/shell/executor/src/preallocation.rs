//! Frees the blocks that files have allocated with `fallocate`, and have never written.
//!
//! Such blocks read as zeros, as a hole does, so no file changes its content or its length.

use std::fs::{File, OpenOptions};
use std::io;
use std::ops::Range;
use std::os::unix::fs::{MetadataExt, OpenOptionsExt};
use std::path::Path;
use std::time::Instant;

use nix::errno::Errno;
use nix::fcntl::{FallocateFlags, OFlag, fallocate};
use nix::unistd::{Whence, lseek};

/// Files with fewer unwritten bytes are left alone, so that most are never opened.
const UNWRITTEN_MIN: u64 = 256 << 10;

/// The unit of [`MetadataExt::blocks`].
const BLOCK_BYTES: u64 = 512;

/// Frees the unwritten blocks of the files below `root`, until `deadline`. It follows no link,
/// enters no other file system, and skips what it cannot read. This call blocks.
///
/// No process may write there meanwhile: a block that is written during the search could be freed.
pub fn release(root: &Path, deadline: Instant) {
    let Ok(device) = root.metadata().map(|metadata| metadata.dev()) else { return };
    let mut unread = vec![root.to_owned()];

    while let Some(directory) = unread.pop() {
        for entry in directory.read_dir().into_iter().flatten().flatten() {
            if Instant::now() >= deadline {
                return;
            }
            let Some(metadata) = entry.metadata().ok().filter(|found| found.dev() == device) else {
                continue;
            };

            if metadata.is_dir() {
                unread.push(entry.path());
            } else if metadata.is_file() && metadata.blocks() * BLOCK_BYTES >= UNWRITTEN_MIN {
                let path = entry.path();
                if let Err(error) = release_file(&path) {
                    tracing::debug!(?path, %error, "cannot free the unwritten blocks of a file");
                }
            }
        }
    }
}

fn release_file(path: &Path) -> io::Result<()> {
    let flags = OFlag::O_NOFOLLOW | OFlag::O_NONBLOCK;
    let file = OpenOptions::new().write(true).custom_flags(flags.bits()).open(path)?;
    let metadata = file.metadata()?;

    let holes = holes_of(&file, i64::try_from(metadata.len()).map_err(io::Error::other)?)?;
    let hole_bytes: u64 = holes.iter().map(|hole| hole.end.abs_diff(hole.start)).sum();
    let written = metadata.len().saturating_sub(hole_bytes);
    if metadata.blocks() * BLOCK_BYTES < written + UNWRITTEN_MIN {
        return Ok(());
    }

    // Only a truncation frees the blocks past the end, even if it keeps the length.
    file.set_len(metadata.len())?;
    let punch = FallocateFlags::FALLOC_FL_PUNCH_HOLE | FallocateFlags::FALLOC_FL_KEEP_SIZE;
    for hole in holes {
        fallocate(&file, punch, hole.start, hole.end - hole.start)?;
    }
    file.set_modified(metadata.modified()?)
}

/// Returns the ranges without data. The kernel counts unwritten blocks among them, unless its cache
/// has data for those.
fn holes_of(file: &File, length: i64) -> io::Result<Vec<Range<i64>>> {
    let mut holes = Vec::new();
    let mut position = 0;
    while position < length {
        let start = lseek(file, position, Whence::SeekHole)?;
        position = match lseek(file, start, Whence::SeekData) {
            Err(Errno::ENXIO) => length,
            found => found?,
        };
        holes.extend((start < position).then_some(start..position));
    }
    Ok(holes)
}

#[cfg(test)]
mod tests {
    use std::fs;
    use std::os::unix::fs::{FileExt, symlink};
    use std::time::Duration;

    use super::*;

    const MIB: u64 = 1 << 20;

    fn allocate(path: &Path, flags: FallocateFlags) -> File {
        let file = File::create(path).unwrap();
        fallocate(&file, flags, 0, 16 << 20).unwrap();
        file
    }

    fn allocated(path: &Path) -> u64 {
        path.metadata().unwrap().blocks() * BLOCK_BYTES
    }

    fn release_all(root: &Path) {
        release(root, Instant::now() + Duration::from_secs(600));
    }

    #[test]
    fn unwritten_blocks_are_freed_and_each_file_keeps_its_content() {
        let root = tempfile::tempdir().unwrap();
        fs::create_dir(root.path().join("deep")).unwrap();
        let paths = ["empty", "deep/partly-written", "past-the-end"].map(|n| root.path().join(n));

        allocate(&paths[0], FallocateFlags::empty());
        let partly_written = allocate(&paths[1], FallocateFlags::empty());
        partly_written.write_all_at(b"on the disk", 3 * MIB + 5).unwrap();
        partly_written.sync_all().unwrap();
        partly_written.write_all_at(b"only in the cache", 9 * MIB - 3).unwrap();
        allocate(&paths[2], FallocateFlags::FALLOC_FL_KEEP_SIZE).write_all_at(b"row", 0).unwrap();
        let modified = paths[1].metadata().unwrap().modified().unwrap();

        release_all(root.path());

        for path in &paths {
            assert!(allocated(path) < 8 * MIB, "{path:?}");
        }
        let mut expected = vec![0; 16 << 20];
        assert!(fs::read(&paths[0]).unwrap() == expected);
        expected[(3 << 20) + 5..][..11].copy_from_slice(b"on the disk");
        expected[(9 << 20) - 3..][..17].copy_from_slice(b"only in the cache");
        assert!(fs::read(&paths[1]).unwrap() == expected);
        assert_eq!(fs::read(&paths[2]).unwrap(), b"row");
        assert_eq!(paths[1].metadata().unwrap().modified().unwrap(), modified);
    }

    #[test]
    fn links_are_not_followed() {
        let (root, outside) = (tempfile::tempdir().unwrap(), tempfile::tempdir().unwrap());
        let log = outside.path().join("log");
        allocate(&log, FallocateFlags::empty());
        symlink(&log, root.path().join("file")).unwrap();
        symlink(outside.path(), root.path().join("directory")).unwrap();

        release_all(root.path());
        assert!(allocated(&log) >= 16 * MIB);
    }

    #[test]
    fn nothing_is_freed_after_the_deadline() {
        let root = tempfile::tempdir().unwrap();
        let file = root.path().join("file");
        allocate(&file, FallocateFlags::empty());

        release(root.path(), Instant::now());
        assert!(allocated(&file) >= 16 * MIB);
    }
}
