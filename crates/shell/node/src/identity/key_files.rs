//! The private key files. They are PEM, and are encrypted on managers if autolock is enabled.
//!
//! Like the log, they are encrypted with the data key. Rotating the unlock key therefore changes
//! only one file, and a crash cannot leave two files that need different unlock keys.

use std::path::Path;

use disk_storage::{KEYS_FILE, KeyStore};
use pki::files::{DIRECTORY, KEY_FILE, KEY_MODE};
use seal::{Key, Opener, Sealer};

use crate::error::NodeError;
use crate::identity::files::{self, ROOT_KEY_FILE};

/// The prefix of an encrypted file. One sealed record follows.
const MAGIC: &[u8] = b"swarmd sealed key\n";

/// Returns the current data key if autolock is enabled. Otherwise the files are not encrypted.
fn sealing_key(key_store: &KeyStore) -> Option<Key> {
    key_store.unlock_key().and(key_store.keys().current())
}

/// Stores a key.
pub(crate) fn write(key_store: &KeyStore, name: &str, pem: &[u8]) -> Result<(), NodeError> {
    let _write_lock = key_store.write_lock();
    write_with_key(&key_store.root().join(DIRECTORY).join(name), pem, sealing_key(key_store))
}

fn write_with_key(path: &Path, pem: &[u8], key: Option<Key>) -> Result<(), NodeError> {
    let Some(key) = key else {
        return files::write(path, KEY_MODE, pem);
    };

    let mut sealed = MAGIC.to_vec();
    Sealer::new(&key).seal(MAGIC, pem, &mut sealed);
    files::write(path, KEY_MODE, &sealed)
}

/// Reads a key. A damaged file is returned unchanged, and fails later when it is parsed.
pub(crate) fn read(key_store: &KeyStore, name: &str) -> Result<Vec<u8>, NodeError> {
    let _write_lock = key_store.write_lock();
    let stored = files::read(&key_store.root().join(DIRECTORY).join(name))?;

    let keys = key_store.keys().all();
    if keys.is_empty() && stored.starts_with(MAGIC) {
        let file = key_store.root().join(KEYS_FILE).display().to_string();
        return Err(NodeError::KeysLost { file });
    }
    Ok(decrypt(&stored, keys).unwrap_or(stored))
}

fn decrypt(stored: &[u8], keys: Vec<Key>) -> Option<Vec<u8>> {
    Opener::new(keys).open(MAGIC, stored.strip_prefix(MAGIC)?).ok()
}

/// Encrypts or decrypts the key files to match the key store's autolock setting and current key.
pub(crate) fn reseal(key_store: &KeyStore) -> Result<(), NodeError> {
    let _write_lock = key_store.write_lock();
    rewrite_key_files(key_store, sealing_key(key_store))
}

/// Decrypts the key files and removes the key store after a demotion, since a worker starts without
/// an unlock key. A key store that was never unlocked remains until `leave`.
pub(crate) fn release(key_store: &KeyStore) -> Result<(), NodeError> {
    if key_store.keys().current().is_none() {
        return Ok(());
    }

    let write_lock = key_store.write_lock();
    rewrite_key_files(key_store, None)?;
    drop(write_lock);

    discard(key_store)
}

/// Removes the key store, which makes all data encrypted with its keys unreadable.
pub(crate) fn discard(key_store: &KeyStore) -> Result<(), NodeError> {
    key_store.remove().map_err(|source| failed(key_store, source))
}

/// Returns the error for a key store that cannot be written.
pub(crate) fn failed(key_store: &KeyStore, source: std::io::Error) -> NodeError {
    NodeError::File { file: key_store.root().join(KEYS_FILE).display().to_string(), source }
}

/// Makes each key file encrypted with `key`, or plain if that is `None`. A file that cannot be
/// decrypted stays as it is.
fn rewrite_key_files(key_store: &KeyStore, key: Option<Key>) -> Result<(), NodeError> {
    for name in [KEY_FILE, ROOT_KEY_FILE] {
        let path = key_store.root().join(DIRECTORY).join(name);
        let stored = match files::read(&path) {
            Err(NodeError::MissingFile { .. }) => continue,
            read => read?,
        };

        let is_sealed = stored.starts_with(MAGIC);
        let is_up_to_date = match &key {
            Some(key) => decrypt(&stored, vec![key.clone()]).is_some(),
            None => !is_sealed,
        };
        let pem = if is_sealed { decrypt(&stored, key_store.keys().all()) } else { Some(stored) };
        if !is_up_to_date && let Some(pem) = pem {
            write_with_key(&path, &pem, key.clone())?;
        }
    }
    Ok(())
}
