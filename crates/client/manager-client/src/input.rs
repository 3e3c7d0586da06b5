//! Reads files that are named on the command line.

use std::fs::File;
use std::io;
use std::path::Path;

use docker_cli::parse::text::{decode, read_bounded};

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
    decode(&bytes(path)?).map_err(io::Error::other)
}

/// Decodes text of which only the ASCII part matters, such as a kit below a note in Latin-1.
pub fn decode_lossy(bytes: &[u8]) -> String {
    decode(bytes).unwrap_or_else(|_| String::from_utf8_lossy(bytes).into_owned())
}
