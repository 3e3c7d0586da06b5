//! The keys that encrypt chunks.
//!
//! They are stored in a file that is encrypted with the manager's data key. When that key is
//! rotated, only this file is rewritten, and it gains a new key for the chunks that follow.

use std::fs::{self, DirBuilder};
use std::io::{self, Write};
use std::os::unix::fs::DirBuilderExt;
use std::path::Path;

use atomic_write_file::AtomicWriteFile;
use seal::{KEY_BYTES, Key, Opener, Sealer};

const CONTEXT: &[u8] = b"keys of kept logs";

/// Returns the keys in `dir`, newest first, and makes sure that the first of `data_keys` protects
/// them. Calls for one directory must not overlap.
///
/// # Errors
/// If there is no data key, or the file cannot be read or written.
pub fn load(dir: &Path, data_keys: &[Key]) -> io::Result<Vec<Key>> {
    let current = data_keys.first().ok_or_else(|| io::Error::other("there is no data key yet"))?;
    let path = dir.join("keys");
    let sealed = match fs::read(&path) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Vec::new(),
        read => read?,
    };

    let parse = |bytes: &[u8]| bytes.chunks(KEY_BYTES).filter_map(Key::from_slice).collect();
    if let Ok(bytes) = Opener::new(vec![current.clone()]).open(CONTEXT, &sealed) {
        return Ok(parse(&bytes));
    }

    // If the earlier keys are lost, the files that need them are reported as damaged.
    let earlier = Opener::new(data_keys.to_vec()).open(CONTEXT, &sealed).unwrap_or_default();
    let bytes = [&Key::generate().expose()[..], &earlier].concat();
    let mut resealed = Vec::new();
    Sealer::new(current).seal(CONTEXT, &bytes, &mut resealed);

    DirBuilder::new().recursive(true).mode(0o700).create(dir)?;
    let mut file = AtomicWriteFile::open(path)?;
    file.write_all(&resealed)?;
    file.commit()?;
    Ok(parse(&bytes))
}
