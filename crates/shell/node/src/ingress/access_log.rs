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
    file.write_all(types::text::escape_log(lines).as_bytes())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_user_agent_cannot_control_the_terminal_of_a_reader() {
        let dir = tempfile::tempdir().unwrap();
        let line = serde_json::json!({"agent": "a\u{9b}2J\\\u{202e}"});
        append(dir.path(), &format!("{line}\n")).unwrap();
        let text = fs::read_to_string(dir.path().join("access.log")).unwrap();
        assert!(text.is_ascii(), "{text}");
        assert_eq!(text.parse::<serde_json::Value>().unwrap(), line);
    }
}
