//! Writes the access log for the proxy, which opens no files itself.

use std::fs::{self, OpenOptions};
use std::io::{self, Write};
use std::os::unix::fs::OpenOptionsExt;
use std::path::Path;

/// The size at which the log is rotated.
const FILE_BYTES_MAX: u64 = 64 << 20;

/// Appends lines to the access log. The file is reopened for each call, so that external log
/// rotation works.
pub(super) fn append(dir: &Path, lines: &str) -> io::Result<()> {
    let path = dir.join("access.log");
    if fs::metadata(&path).is_ok_and(|file| file.len() >= FILE_BYTES_MAX) {
        fs::rename(&path, dir.join("access.log.1"))?;
    }
    let mut options = OpenOptions::new();
    let mut file = options.append(true).create(true).mode(0o600).open(path)?;
    file.write_all(lines.as_bytes())
}
