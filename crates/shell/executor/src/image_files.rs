//! Tells the files that the engine has copied from an image into a volume from those of a task.
//!
//! A record beside the volume describes the files as the engine has left them. Whatever differs
//! from it, or cannot be read, counts as written. Owners and permissions do not count, because many
//! images set them at every start. These functions block.

use std::fs::{self, Metadata};
use std::io;
use std::os::unix::ffi::OsStrExt;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};

use crate::volume_files::may_hold_files;

/// The name of the record, beside the volume's directory.
const RECORD: &str = "swarmd-image-files";

/// A volume with more entries gets no record.
pub const ENTRIES_MAX: u64 = 500_000;

/// How long after the creation of a container the engine may still be filling its volumes.
const FILLING_SECONDS_MAX: i64 = 60;

/// The entries of a directory, reduced to their number and a hash.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
struct Summary {
    entries: u64,
    hash: u64,
}

/// Records that a volume has only the files of the image with this ID. No container may be running
/// on the volume.
///
/// # Errors
/// If the files cannot be read, or the record cannot be written.
pub fn record(directory: &Path, image: &str) -> io::Result<()> {
    let Some(Summary { entries, hash }) = summarize(directory, ENTRIES_MAX)? else {
        return Ok(());
    };
    fs::write(directory.with_file_name(RECORD), format!("{entries} {hash} {image}"))
}

/// Deletes the record of a volume, whose files then count as written.
///
/// # Errors
/// If there is no record, or it cannot be deleted.
pub fn forget(directory: &Path) -> io::Result<()> {
    fs::remove_file(directory.with_file_name(RECORD))
}

/// Returns whether a task may have written to a volume. One with more than `entries_max` entries
/// counts as written.
pub fn may_be_written(directory: &Path, entries_max: u64) -> bool {
    let is_recorded = |(summary, _): (Summary, String)| {
        summary.entries <= entries_max && matches_record(directory, summary)
    };
    may_hold_files(directory) && !read_record(directory).is_some_and(is_recorded)
}

/// Returns whether a volume has nothing but the files of an image other than this one.
pub fn are_outdated(directory: &Path, image: &str) -> bool {
    read_record(directory)
        .is_some_and(|(summary, source)| source != image && matches_record(directory, summary))
}

/// Returns whether a container, which was created at this Unix time, may have written to a volume
/// without a record. The engine's copies keep the times of modification that the image has.
pub fn may_be_written_since(directory: &Path, created: i64) -> bool {
    let is_from_image = |_: &Path, found: &Metadata| {
        (found.is_dir() || found.mtime() < created)
            && found.ctime() <= created + FILLING_SECONDS_MAX
    };
    may_hold_files(directory) && !all_entries(directory, is_from_image).unwrap_or(false)
}

fn read_record(directory: &Path) -> Option<(Summary, String)> {
    let text = fs::read_to_string(directory.with_file_name(RECORD)).ok()?;
    let mut words = text.splitn(3, ' ');
    let entries = words.next()?.parse().ok()?;
    let hash = words.next()?.parse().ok()?;
    Some((Summary { entries, hash }, words.next()?.to_owned()))
}

fn matches_record(directory: &Path, recorded: Summary) -> bool {
    summarize(directory, recorded.entries).is_ok_and(|found| found == Some(recorded))
}

/// Returns `None` if the directory has more than `entries_max` entries.
fn summarize(root: &Path, entries_max: u64) -> io::Result<Option<Summary>> {
    let mut summary = Summary { entries: 0, hash: 0 };
    let is_complete = all_entries(root, |path, found| {
        summary.entries += 1;
        summary.hash = summary.hash.wrapping_add(hash_entry(path, found));
        summary.entries <= entries_max
    })?;
    Ok(is_complete.then_some(summary))
}

/// Returns the 64-bit FNV-1a hash of an entry, which is the same in every release. The size and the
/// time of a directory are left out, because a temporary file changes them.
fn hash_entry(path: &Path, found: &Metadata) -> u64 {
    let facts = if found.is_dir() {
        String::new()
    } else {
        format!(" {} {} {} {}", found.ino(), found.size(), found.mtime(), found.mtime_nsec())
    };

    let bytes = path.as_os_str().as_bytes().iter().chain(facts.as_bytes());
    let step = |hash: u64, byte: &u8| (hash ^ u64::from(*byte)).wrapping_mul(0x0100_0000_01b3);
    bytes.fold(0xcbf2_9ce4_8422_2325, step)
}

/// Returns whether `accepts` holds for everything below a directory. Links are not followed.
fn all_entries(root: &Path, mut accepts: impl FnMut(&Path, &Metadata) -> bool) -> io::Result<bool> {
    let mut unread: Vec<PathBuf> = vec![root.to_owned()];
    while let Some(directory) = unread.pop() {
        for entry in directory.read_dir()? {
            let entry = entry?;
            let path = entry.path();
            let found = entry.metadata()?;
            if !accepts(path.strip_prefix(root).unwrap_or(&path), &found) {
                return Ok(false);
            }
            if found.is_dir() {
                unread.push(path);
            }
        }
    }
    Ok(true)
}

#[cfg(test)]
mod tests {
    use std::fs::File;
    use std::os::unix::fs::PermissionsExt;
    use std::time::{Duration, SystemTime};

    use super::*;

    const CODE: &str = "lib/app.js";

    /// Returns a volume as the engine fills it from an image that was built long ago.
    fn filled_volume() -> (tempfile::TempDir, PathBuf) {
        let home = tempfile::tempdir().unwrap();
        let data = home.path().join("_data");
        fs::create_dir_all(data.join("lib")).unwrap();
        fs::write(data.join(CODE), "one").unwrap();

        let built = SystemTime::UNIX_EPOCH + Duration::from_secs(86_400);
        File::open(data.join(CODE)).unwrap().set_modified(built).unwrap();
        (home, data)
    }

    #[test]
    fn only_the_unchanged_files_of_another_image_are_outdated() {
        let (_home, data) = filled_volume();
        assert!(may_be_written(&data, 10) && !are_outdated(&data, "two"));

        record(&data, "one").unwrap();
        fs::set_permissions(data.join(CODE), fs::Permissions::from_mode(0o600)).unwrap();
        assert!(!may_be_written(&data, 10) && may_be_written(&data, 1));
        assert!(are_outdated(&data, "two") && !are_outdated(&data, "one"));
    }

    #[test]
    fn a_file_that_is_added_changed_or_moved_is_written() {
        let changes: [fn(&Path) -> io::Result<()>; 3] = [
            |data| fs::write(data.join("rows"), ""),
            |data| fs::write(data.join(CODE), "ONE"),
            |data| fs::rename(data.join(CODE), data.join("app.js")),
        ];
        for change in changes {
            let (_home, data) = filled_volume();
            record(&data, "one").unwrap();
            change(&data).unwrap();
            assert!(may_be_written(&data, 10) && !are_outdated(&data, "two"));
        }
    }

    #[test]
    fn without_a_record_the_times_of_the_files_decide() {
        let (_home, data) = filled_volume();
        let created = fs::metadata(&data).unwrap().ctime();
        assert!(!may_be_written_since(&data, created));
        // An archive that is unpacked later has old files too.
        assert!(may_be_written_since(&data, created - 3_600));

        fs::write(data.join("rows"), "").unwrap();
        assert!(may_be_written_since(&data, created));
    }
}
