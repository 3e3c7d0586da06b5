//! Reads files that are named on the command line.

use std::fs::File;
use std::io;
use std::path::Path;

use docker_cli::parse::input::read_bounded;

/// The content of a file, or of standard input for `-`.
///
/// # Errors
/// If it cannot be read or is too long.
pub fn bytes(path: &Path) -> io::Result<Vec<u8>> {
    if path.as_os_str() == "-" {
        read_bounded(io::stdin())
    } else {
        read_bounded(File::open(path)?)
    }
}

/// Like [`bytes`], but decodes the content as text.
///
/// # Errors
/// Also fails if the content is not valid text.
pub fn text(path: &Path) -> io::Result<String> {
    Ok(text::decode(&bytes(path)?)?)
}
