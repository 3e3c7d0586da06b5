//! Files that users name.

use std::fs::File;
use std::io::{self, Read};
use std::path::Path;

/// More than any stack file, secret or config has; stops an endless input.
const BYTES_MAX: usize = 16 << 20;

/// The content of a file, or of standard input for `-`.
///
/// # Errors
/// If it cannot be read or is too long.
pub fn bytes(path: &Path) -> io::Result<Vec<u8>> {
    let from: Box<dyn Read> = match path.as_os_str() == "-" {
        true => Box::new(io::stdin()),
        false => Box::new(File::open(path)?),
    };
    let mut bytes = Vec::new();
    match from.take(BYTES_MAX as u64 + 1).read_to_end(&mut bytes)? {
        ..=BYTES_MAX => Ok(bytes),
        _ => Err(io::Error::other(format!(
            "it has more than {} MiB",
            BYTES_MAX >> 20
        ))),
    }
}

/// The same as text.
///
/// # Errors
/// Also if it is no text.
pub fn text(path: &Path) -> io::Result<String> {
    docker_cli::parse::text::decode(&bytes(path)?).map_err(io::Error::other)
}
