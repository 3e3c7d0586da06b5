//! Remembers the files of some directories, to tell later whether one was changed or removed.
//!
//! Times alone could not tell that: a file that is deleted, or replaced by a rename, leaves the
//! same trace as a new upload. Owners and permissions do not count, because many images set them
//! at every start.

use std::collections::HashSet;
use std::fs::{self, Metadata};
use std::hash::{DefaultHasher, Hash, Hasher};
use std::io;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::time::Instant;

/// Bounds the memory of a baseline to about 10 MB.
const FILES_MAX: usize = 500_000;

/// SQLite writes its changes to a new file with this suffix, and to the database only later.
const WRITE_AHEAD_LOG_SUFFIX: &str = "-wal";

/// The files below some roots at one time.
#[derive(Debug)]
pub(crate) struct Baseline {
    roots: Vec<PathBuf>,
    fingerprints: HashSet<u64>,
    pub(crate) taken_at: Instant,
}

impl Baseline {
    /// Lists the files, or returns `None` if they cannot all be read by `deadline`.
    pub(crate) fn take(roots: &[PathBuf], deadline: Instant) -> Option<Self> {
        let roots = roots.iter().map(fs::canonicalize).collect::<io::Result<Vec<_>>>().ok()?;

        let mut fingerprints = HashSet::new();
        let is_complete = visit_files(&roots, deadline, |path, metadata| {
            fingerprints.insert(fingerprint(path, metadata));
            fingerprints.len() <= FILES_MAX
        });
        is_complete.then(|| Self { roots, fingerprints, taken_at: Instant::now() })
    }

    /// Returns whether each of the files was found unchanged by `deadline`.
    pub(crate) fn is_intact(&self, deadline: Instant) -> bool {
        let mut found = HashSet::new();
        let is_complete = visit_files(&self.roots, deadline, |path, metadata| {
            let current = fingerprint(path, metadata);
            if self.fingerprints.contains(&current) {
                found.insert(current);
                return true;
            }
            metadata.size() == 0 || !self.is_log_of_known_file(path)
        });
        is_complete && found.len() == self.fingerprints.len()
    }

    fn is_log_of_known_file(&self, path: &Path) -> bool {
        let database = path.to_str().and_then(|path| path.strip_suffix(WRITE_AHEAD_LOG_SUFFIX));
        database.map(Path::new).is_some_and(|database| {
            fs::symlink_metadata(database)
                .is_ok_and(|found| self.fingerprints.contains(&fingerprint(database, &found)))
        })
    }
}

fn fingerprint(path: &Path, metadata: &Metadata) -> u64 {
    let mut hasher = DefaultHasher::new();
    (path, metadata.ino(), metadata.size(), metadata.mtime(), metadata.mtime_nsec())
        .hash(&mut hasher);
    hasher.finish()
}

/// Calls `continues` for each regular file and link until it returns false, and returns whether it
/// has seen all. Links are not followed. Sockets are left out, because each start replaces them.
fn visit_files(
    roots: &[PathBuf],
    deadline: Instant,
    mut continues: impl FnMut(&Path, &Metadata) -> bool,
) -> bool {
    let mut pending = roots.to_vec();
    while let Some(path) = pending.pop() {
        if Instant::now() > deadline {
            return false;
        }

        match expand(&path, &mut pending) {
            Ok(metadata) => {
                let is_data = metadata.is_file() || metadata.is_symlink();
                if is_data && !continues(&path, &metadata) {
                    return false;
                }
            }
            // Temporary files come and go. A file of the baseline is missed in the count.
            Err(error) if error.kind() == io::ErrorKind::NotFound => {}
            Err(_) => return false,
        }
    }
    true
}

/// Returns the metadata of a file, and adds the entries of a directory to `pending`.
pub(crate) fn expand(path: &Path, pending: &mut Vec<PathBuf>) -> io::Result<Metadata> {
    let metadata = fs::symlink_metadata(path)?;
    if metadata.is_dir() {
        for entry in fs::read_dir(path)? {
            pending.push(entry?.path());
        }
    }
    Ok(metadata)
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::PermissionsExt;
    use std::time::Duration;

    use super::*;

    fn is_intact_after(change: impl FnOnce(&Path) -> io::Result<()>) -> bool {
        let volume = tempfile::tempdir().unwrap();
        let root = volume.path().to_owned();
        fs::create_dir(root.join("photos")).unwrap();
        fs::write(root.join("photos/1.jpg"), "picture").unwrap();
        fs::write(root.join("site.db"), "rows").unwrap();

        let deadline = Instant::now() + Duration::from_secs(600);
        let baseline = Baseline::take(&[root.clone(), root.join("photos")], deadline).unwrap();
        change(&root).unwrap();
        baseline.is_intact(deadline)
    }

    #[test]
    fn new_files_and_permissions_are_no_change() {
        assert!(is_intact_after(|_| Ok(())));
        assert!(is_intact_after(|root| fs::write(root.join("photos/2.jpg"), "picture")));
        assert!(is_intact_after(|root| fs::write(root.join("site.db-wal"), "")));
        assert!(is_intact_after(|root| fs::write(root.join("other.db-wal"), "row")));
        assert!(is_intact_after(|root| {
            fs::set_permissions(root.join("site.db"), fs::Permissions::from_mode(0o600))
        }));
    }

    #[test]
    fn a_file_that_is_written_removed_moved_or_replaced_is_a_change() {
        assert!(!is_intact_after(|root| fs::write(root.join("site.db"), "more rows")));
        assert!(!is_intact_after(|root| fs::write(root.join("site.db-wal"), "row")));
        assert!(!is_intact_after(|root| fs::remove_file(root.join("photos/1.jpg"))));
        assert!(!is_intact_after(|root| fs::rename(root.join("photos"), root.join("media"))));
        assert!(!is_intact_after(|root| {
            fs::write(root.join("next"), "ROWS")?;
            fs::rename(root.join("next"), root.join("site.db"))
        }));
    }

    #[test]
    fn a_listing_that_is_incomplete_proves_nothing() {
        let volume = tempfile::tempdir().unwrap();
        let roots = [volume.path().to_owned()];
        let later = Instant::now() + Duration::from_secs(600);
        let passed = Instant::now().checked_sub(Duration::from_secs(1)).unwrap();

        assert!(Baseline::take(&roots, passed).is_none());
        assert!(Baseline::take(&[volume.path().join("missing")], later).is_none());
        assert!(!Baseline::take(&roots, later).unwrap().is_intact(passed));
    }
}
