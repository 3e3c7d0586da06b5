//! Looks at the files of a volume. These functions block.

use std::io;
use std::path::Path;

/// How many directories one search reads.
const DIRECTORIES_MAX: usize = 256;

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

/// PostgreSQL 18.0 has such a link at the data directory of 17. If it counted as a file, its volume
/// would stay mounted after a rollback, and would redirect the mount of the database.
fn is_link_to_own_directory(path: &Path) -> bool {
    path.read_link().is_ok_and(|target| target == Path::new("."))
}
