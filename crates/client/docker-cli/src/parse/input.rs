//! Reads the files that a person supplies.

use std::fs::File;
use std::io::{self, Read};
use std::path::Path;

/// The largest file that is read. It stops an endless input.
const BYTES_MAX: usize = 16 << 20;

/// Reads all input, up to a size limit.
///
/// # Errors
/// If it cannot be read or is too long.
pub fn read_bounded(from: impl Read) -> io::Result<Vec<u8>> {
    let mut bytes = Vec::new();
    match from.take(BYTES_MAX as u64 + 1).read_to_end(&mut bytes)? {
        ..=BYTES_MAX => Ok(bytes),
        _ => Err(io::Error::other(format!("it has more than {} MiB", BYTES_MAX >> 20))),
    }
}

/// Reads a file, and decodes it with [`text::decode`].
///
/// # Errors
/// If it cannot be read, is too long, or is not text.
pub fn read_text(path: impl AsRef<Path>) -> io::Result<String> {
    Ok(text::decode(&read_bounded(File::open(path)?)?)?)
}
