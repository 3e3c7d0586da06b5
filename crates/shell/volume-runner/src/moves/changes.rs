//! Finds the files that rsync must copy again although their size and modification time are
//! unchanged. A task can set both of these, so the scan uses change times and inodes instead.

use std::collections::HashSet;
use std::fs::{self, File, Metadata};
use std::hash::{DefaultHasher, Hash, Hasher};
use std::io::{self, BufWriter, ErrorKind, Write};
use std::os::fd::AsRawFd;
use std::os::unix::ffi::OsStrExt;
use std::os::unix::fs::MetadataExt;
use std::path::Path;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use rustix::fs::{Mode, OFlags};

use crate::host_path::FILE_ENTRY;

/// A file that changed within this time before a scan is copied again in the next pass. File
/// timestamps are coarse, and a write sets the change time before it changes the data.
const SETTLE_TIME: Duration = Duration::from_secs(1);

/// The maximum directory depth. Each level uses two file descriptors and a stack frame.
const DEPTH_MAX: usize = 256;

/// The total size of holes from which a volume counts as sparse.
const SPARSE_BYTES_MIN: u64 = 16 << 20;

/// The state of a volume before a pass.
#[derive(Debug, Default)]
pub(super) struct Scan {
    /// The Unix time in seconds from which a change may be missing from the copy.
    since: i64,
    /// The Unix time of the scan, in seconds.
    taken: u64,
    /// A hash of the path and inode of each directory. It detects renamed directories, whose files
    /// keep their change times.
    directories: HashSet<u64>,
    /// A hash that changes whenever any entry of the volume changes.
    pub(super) fingerprint: u64,
    pub(super) file_bytes: u64,
    pub(super) disk_bytes: u64,
    hole_bytes: u64,
    /// The number of changed files that the scan wrote to its list.
    pub(super) listed: u64,
}

impl Scan {
    /// Whether the files have enough holes to make sending them matter.
    pub(super) fn is_sparse(&self) -> bool {
        self.hole_bytes >= SPARSE_BYTES_MIN
    }
}

fn hash(value: impl Hash) -> u64 {
    let mut hasher = DefaultHasher::new();
    value.hash(&mut hasher);
    hasher.finish()
}

/// Scans a volume, and writes the files that changed since an earlier scan to `list`.
pub(super) fn scan(root: &Path, earlier: Option<&Scan>, list: &Path) -> io::Result<Scan> {
    let now = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
    let since = i64::try_from(now.saturating_sub(SETTLE_TIME).as_secs()).unwrap_or(0);
    let mut walk = Walk {
        earlier,
        found: Scan { since, taken: now.as_secs(), ..Scan::default() },
        list: BufWriter::new(File::create(list)?),
    };
    // Change times are meaningless after the clock was set back.
    let is_suspect = earlier.is_some_and(|earlier| earlier.taken > now.as_secs());
    match root.symlink_metadata()? {
        meta if meta.is_file() => walk.file(Path::new(FILE_ENTRY), &meta, is_suspect)?,
        _ => walk.directory(root, Path::new(""), is_suspect, 0)?,
    }
    walk.list.flush()?;
    Ok(walk.found)
}

struct Walk<'a> {
    earlier: Option<&'a Scan>,
    found: Scan,
    list: BufWriter<File>,
}

impl Walk<'_> {
    fn directory(
        &mut self,
        path: &Path,
        name: &Path,
        is_new: bool,
        depth: usize,
    ) -> io::Result<()> {
        if depth > DEPTH_MAX {
            let text = format!("directories are nested more than {DEPTH_MAX} levels deep");
            return Err(io::Error::other(text));
        }

        // Read the directory through a descriptor, so that a symlink that replaces it is never
        // followed.
        let flags = OFlags::DIRECTORY | OFlags::NOFOLLOW | OFlags::CLOEXEC;
        let dir = File::from(rustix::fs::open(path, flags, Mode::empty())?);
        let meta = dir.metadata()?;

        let identity = hash((name, meta.ino()));
        let is_new =
            is_new || self.earlier.is_some_and(|earlier| !earlier.directories.contains(&identity));
        self.found.directories.insert(identity);
        self.count(name, &meta);

        for child in fs::read_dir(format!("/proc/self/fd/{}", dir.as_raw_fd()))? {
            let child = child?;
            let name = name.join(child.file_name());
            let scanned = child.metadata().and_then(|meta| {
                if meta.is_dir() {
                    self.directory(&child.path(), &name, is_new, depth + 1)
                } else {
                    self.file(&name, &meta, is_new)
                }
            });

            // Tasks may remove or replace an entry during the scan.
            match scanned {
                Err(error)
                    if matches!(error.kind(), ErrorKind::NotFound | ErrorKind::NotADirectory) => {}
                other => other?,
            }
        }
        Ok(())
    }

    fn file(&mut self, name: &Path, meta: &Metadata, is_new: bool) -> io::Result<()> {
        self.count(name, meta);
        let has_changed = self.earlier.is_some_and(|e| meta.ctime() >= e.since);
        if !meta.is_file() || !(is_new || has_changed) {
            return Ok(());
        }
        self.found.listed += 1;
        // The prefix keeps rsync from treating a name that begins with `#` or `;` as a comment.
        self.list.write_all(b"./")?;
        self.list.write_all(name.as_os_str().as_bytes())?;
        self.list.write_all(b"\0")
    }

    /// Adds an entry to the fingerprint and the totals. Hard links share the disk usage of their
    /// file.
    fn count(&mut self, name: &Path, meta: &Metadata) {
        let entry = hash((name, meta.ino(), meta.len(), meta.ctime(), meta.ctime_nsec()));
        let found = &mut self.found;
        found.fingerprint = found.fingerprint.wrapping_add(entry);
        found.disk_bytes +=
            meta.blocks() * 512 / if meta.is_file() { meta.nlink().max(1) } else { 1 };
        found.hole_bytes += meta.len().saturating_sub(meta.blocks() * 512);
        found.file_bytes += if meta.is_file() { meta.len() } else { 0 };
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn files_that_changed_or_whose_directory_was_exchanged_are_listed() {
        let dir = tempfile::tempdir().unwrap();
        let (root, list) = (dir.path().join("volume"), dir.path().join("list"));
        for name in ["a", "b", "c"] {
            fs::create_dir_all(root.join(name)).unwrap();
            fs::write(root.join(name).join("f"), name).unwrap();
        }
        let listed = |earlier: &Scan| {
            let found = scan(&root, Some(earlier), &list).unwrap();
            let names = fs::read_to_string(&list).unwrap();
            let mut names: Vec<_> = names.split_terminator('\0').map(str::to_owned).collect();
            names.sort();
            (names, found.fingerprint == earlier.fingerprint)
        };
        let mut first = scan(&root, None, &list).unwrap();
        first.since = root.join("a/f").metadata().unwrap().ctime() - 5;
        assert_eq!(listed(&first).0, ["./a/f", "./b/f", "./c/f"]);
        // Simulates files that changed long ago, without making the clock appear to have gone back.
        let first = Scan { since: i64::MAX, taken: 0, ..scan(&root, None, &list).unwrap() };
        assert_eq!(listed(&first), (vec![], true));
        for (from, to) in [("a", "t"), ("b", "a"), ("t", "b")] {
            fs::rename(root.join(from), root.join(to)).unwrap();
        }
        assert_eq!(listed(&first).0, ["./a/f", "./b/f"]);
    }
}
