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
            if directories > DIRECTORIES_MAX || !entry.file_type()?.is_dir() {
                return Ok(true);
            }
            unread.push(entry.path());
        }
    }
    Ok(false)
}
