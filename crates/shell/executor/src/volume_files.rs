//! Looks at the files of a volume. These functions block.

use std::fs::Metadata;
use std::io;
use std::path::Path;

/// How many directories one search reads.
const DIRECTORIES_MAX: usize = 256;

/// How many entries one search for content looks at.
const ENTRIES_MAX: usize = 4_096;

/// Returns whether a directory may hold anything but empty directories, which images and mount
/// points leave behind. One that cannot be read, as with a remote engine, may hold files.
pub fn may_hold_files(directory: &Path) -> bool {
    search(directory).unwrap_or(true)
}

fn search(root: &Path) -> io::Result<bool> {
    let mut unread = vec![root.to_owned()];
    let mut directories = 0;
    while let Some(directory) = unread.pop() {
        for entry in directory.read_dir()? {
            let entry = entry?;
            directories += 1;
            if directories > DIRECTORIES_MAX {
                return Ok(true);
            }
            if entry.file_type()?.is_dir() {
                unread.push(entry.path());
            } else if !is_link_to_own_directory(&entry.path()) {
                return Ok(true);
            }
        }
    }
    Ok(false)
}

/// Returns whether a path is or contains a file with content, so that a backup of it is not empty.
/// It looks only at the first entries, and gives up at an error.
pub fn holds_bytes(path: &Path) -> bool {
    let has_content = |found: Metadata| found.is_file() && found.len() > 0;
    if path.metadata().is_ok_and(has_content) {
        return true;
    }

    let mut unread = vec![path.to_owned()];
    let mut allowance = ENTRIES_MAX;
    while let Some(directory) = unread.pop() {
        for entry in directory.read_dir().into_iter().flatten().flatten().take(allowance) {
            allowance -= 1;
            let Ok(found) = entry.metadata() else { continue };
            if found.is_dir() {
                unread.push(entry.path());
            } else if has_content(found) {
                return true;
            }
        }
    }
    false
}

/// PostgreSQL 18.0 has such a link at the data directory of 17. If it counted as a file, its volume
/// would stay mounted after a rollback, and would redirect the mount of the database.
fn is_link_to_own_directory(path: &Path) -> bool {
    path.read_link().is_ok_and(|target| target == Path::new("."))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_file_with_content_makes_a_backup_larger() {
        let root = tempfile::tempdir().unwrap();
        let file = root.path().join("a/b/rows");
        std::fs::create_dir_all(file.parent().unwrap()).unwrap();
        std::fs::write(&file, "").unwrap();
        std::os::unix::fs::symlink("/bin/sh", root.path().join("link")).unwrap();
        assert!(!holds_bytes(root.path()));

        std::fs::write(&file, "1").unwrap();
        assert!(holds_bytes(root.path()) && holds_bytes(&file));
    }
}
