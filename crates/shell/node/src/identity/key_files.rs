//! Private keys in the certificate directory: PEM, which is sealed while the node is a manager of a
//! cluster that locks its managers.
//!
//! They are sealed with the data key, like the log. So a new unlock key changes one file, and no
//! crash leaves two that need different ones.

use std::path::Path;

use pki::files::{DIRECTORY, KEY_FILE, KEY_MODE};
use seal::{Key, Opener, Sealer};
use storage::{KEYS_FILE, Vault};

use crate::error::NodeError;
use crate::identity::files::{self, ROOT_KEY_FILE};

/// What a sealed file begins with; a record follows.
const MAGIC: &[u8] = b"swarmd sealed key\n";

/// The key that they are to be sealed with.
fn sealing_key(vault: &Vault) -> Option<Key> {
    vault.unlock_key().and(vault.keys().current())
}

/// Stores a key.
pub(crate) fn write(vault: &Vault, name: &str, pem: &[u8]) -> Result<(), NodeError> {
    let _turn = vault.turn();
    put(
        &vault.root().join(DIRECTORY).join(name),
        pem,
        sealing_key(vault),
    )
}

fn put(path: &Path, pem: &[u8], key: Option<Key>) -> Result<(), NodeError> {
    let Some(key) = key else {
        return files::write(path, KEY_MODE, pem);
    };
    let mut sealed = MAGIC.to_vec();
    Sealer::new(&key).seal(MAGIC, pem, &mut sealed);
    files::write(path, KEY_MODE, &sealed)
}

/// Reads a key. A damaged file is returned as it is, and is then found to be no key.
pub(crate) fn read(vault: &Vault, name: &str) -> Result<Vec<u8>, NodeError> {
    let _turn = vault.turn();
    let stored = files::read(&vault.root().join(DIRECTORY).join(name))?;
    match vault.keys().all() {
        none if none.is_empty() && stored.starts_with(MAGIC) => Err(NodeError::KeysLost {
            file: vault.root().join(KEYS_FILE).display().to_string(),
        }),
        keys => Ok(open(&stored, keys).unwrap_or(stored)),
    }
}

fn open(stored: &[u8], keys: Vec<Key>) -> Option<Vec<u8>> {
    Opener::new(keys)
        .open(MAGIC, stored.strip_prefix(MAGIC)?)
        .ok()
}

/// Brings the files into the form that the vault asks for.
pub(crate) fn reseal(vault: &Vault) -> Result<(), NodeError> {
    let _turn = vault.turn();
    convert(vault, sealing_key(vault))
}

/// Gives up the vault of a node that has no log any more: a worker starts without being unlocked.
/// One that was never unlocked is left to `leave`.
pub(crate) fn release(vault: &Vault) -> Result<(), NodeError> {
    if vault.keys().current().is_none() {
        return Ok(());
    }
    let turn = vault.turn();
    convert(vault, None)?;
    drop(turn);
    discard(vault)
}

/// Removes the vault, with whatever it seals.
pub(crate) fn discard(vault: &Vault) -> Result<(), NodeError> {
    vault.remove().map_err(|source| failed(vault, source))
}

/// The error for a vault that cannot be written.
pub(crate) fn failed(vault: &Vault, source: std::io::Error) -> NodeError {
    NodeError::File {
        file: vault.root().join(KEYS_FILE).display().to_string(),
        source,
    }
}

fn convert(vault: &Vault, key: Option<Key>) -> Result<(), NodeError> {
    for name in [KEY_FILE, ROOT_KEY_FILE] {
        let path = vault.root().join(DIRECTORY).join(name);
        let stored = match files::read(&path) {
            Err(NodeError::MissingFile { .. }) => continue,
            read => read?,
        };
        let is_sealed = stored.starts_with(MAGIC);
        let is_as_asked = match &key {
            Some(key) => open(&stored, vec![key.clone()]).is_some(),
            None => !is_sealed,
        };
        let pem = match is_sealed {
            true => open(&stored, vault.keys().all()),
            false => Some(stored),
        };
        if let Some(pem) = pem.filter(|_| !is_as_asked) {
            put(&path, &pem, key.clone())?;
        }
    }
    Ok(())
}
