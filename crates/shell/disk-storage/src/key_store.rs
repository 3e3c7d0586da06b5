//! The file that stores a manager's data keys. [`KeyRing`] defines its format and the rotation
//! rules.
//!
//! Every change replaces the file atomically, so a crash leaves either the old or the new keys.

use std::io;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use seal::{Key, KeyProtection, KeyRing};

use crate::disk::{self, SmallFileError};
use crate::keys::Keys;
use crate::state_dir::{self, StateDirError};

/// Name of the file in a state directory.
pub const KEYS_FILE: &str = "keys";

/// The first format of a state directory that may have sealed data.
const SEALED_FORMAT: u32 = 2;

/// The data keys of a state directory. Clones share their state.
#[derive(Debug, Clone)]
pub struct KeyStore(Arc<Shared>);

#[derive(Debug)]
struct Shared {
    root: PathBuf,
    keys: Keys,
    /// This lock is never held during I/O.
    content: Mutex<Content>,
    writer: Mutex<()>,
}

#[derive(Debug, Clone)]
enum Content {
    /// The encrypted file, which needs the unlock key.
    Locked(Vec<u8>),
    Open(KeyRing),
}

/// The unlock key does not match the key file.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error(
    "this is not the unlock key of this manager; one that was off while the key was rotated needs \
     the key from before"
)]
pub struct WrongKey;

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

// === impl KeyStore ===

impl KeyStore {
    /// Reads the key file in `root`. A damaged file is treated as missing, so the error appears
    /// when encrypted data is opened.
    pub fn open(root: &Path) -> Result<Self, StateDirError> {
        let (content, keys) = (Self::read(&root.join(KEYS_FILE))?, Keys::default());
        if let Content::Open(ring) = &content {
            keys.set(ring.keys().to_vec());
        }
        Ok(Self(Arc::new(Shared {
            root: root.to_owned(),
            keys,
            content: Mutex::new(content),
            writer: Mutex::default(),
        })))
    }

    fn read(path: &Path) -> Result<Content, StateDirError> {
        let ring = match disk::read_small_file(path) {
            Ok(None) => Some(KeyRing::default()),
            Ok(Some(file)) if KeyRing::is_locked(&file) => return Ok(Content::Locked(file)),
            Ok(Some(file)) => KeyRing::decode(&file, None),
            Err(SmallFileError::Damaged { .. }) => None,
            Err(SmallFileError::Io { path, source }) => {
                return Err(StateDirError::Io { path, source });
            }
        };
        Ok(Content::Open(ring.unwrap_or_default()))
    }

    /// Returns the state directory that holds the key file.
    pub fn root(&self) -> &Path {
        &self.0.root
    }

    /// Returns a live handle to the data keys. It is empty while the store is locked.
    pub fn keys(&self) -> &Keys {
        &self.0.keys
    }

    /// Returns whether the keys are still encrypted, and need the unlock key.
    pub fn is_locked(&self) -> bool {
        matches!(*lock(&self.0.content), Content::Locked(_))
    }

    /// Decrypts the keys in memory; the file stays encrypted. If already unlocked, accepts any key.
    pub fn unlock(&self, key: &Key) -> Result<(), WrongKey> {
        let mut content = lock(&self.0.content);
        if let Content::Locked(file) = &*content {
            let ring = KeyRing::decode(file, Some(key)).ok_or(WrongKey)?;
            self.0.keys.set(ring.keys().to_vec());
            *content = Content::Open(ring);
        }
        Ok(())
    }

    /// Returns the key that encrypts the file, once the store is unlocked.
    pub fn unlock_key(&self) -> Option<Key> {
        self.ring().ok()?.unlock_key().cloned()
    }

    /// Applies an encryption configuration that is known to be current.
    pub fn adopt(&self, wanted: &KeyProtection) -> io::Result<()> {
        self.change(|ring| ring.adopt(wanted, state_dir::has_logs(self.root()), Key::generate))
            .map(drop)
    }

    /// Applies the configuration from this manager's cluster state, unless the stored one is newer.
    /// Returns whether anything changed.
    pub fn reconcile(&self, wanted: &KeyProtection, leads: bool) -> io::Result<bool> {
        self.change(|ring| {
            let has_data = state_dir::has_logs(self.root());
            ring.reconcile(wanted, leads, has_data, Key::generate)
        })
    }

    /// Returns the key that all data must be re-encrypted with, while that is pending.
    pub fn resealing(&self) -> Option<Key> {
        self.ring().ok()?.resealing().cloned()
    }

    /// Records that all data uses `key`, and retires the older keys. No key is retired if a newer
    /// rotation has superseded `key`.
    pub fn resealed(&self, key: &Key) -> io::Result<()> {
        self.change(|ring| ring.resealed(key)).map(drop)
    }

    /// Removes the key file, locked or not. Data that is encrypted with its keys becomes
    /// unreadable.
    pub fn remove(&self) -> io::Result<()> {
        let _guard = self.write_lock();
        let path = self.root().join(KEYS_FILE);
        for path in [disk::temporary(&path), path] {
            // On a read-only file system, removing even a missing file fails.
            if path.exists() {
                std::fs::remove_file(path)?;
                disk::sync_dir(self.root())?;
            }
        }
        self.publish(KeyRing::default());
        Ok(())
    }

    /// Blocks key changes and other writers while the caller encrypts and writes a small file.
    pub fn write_lock(&self) -> MutexGuard<'_, ()> {
        lock(&self.0.writer)
    }

    fn ring(&self) -> io::Result<KeyRing> {
        match &*lock(&self.0.content) {
            Content::Open(ring) => Ok(ring.clone()),
            Content::Locked(_) => Err(io::Error::other("the keys of this manager are locked")),
        }
    }

    fn change(&self, change: impl FnOnce(KeyRing) -> KeyRing) -> io::Result<bool> {
        let _guard = self.write_lock();
        let before = self.ring()?;
        let after = change(before.clone());
        if after == before {
            return Ok(false);
        }
        debug_assert!(after.resealing().is_some() || after.keys().len() == 1);
        // Raise the format first, because an older release would mistake encrypted data for damage.
        state_dir::raise_format(self.root(), SEALED_FORMAT).map_err(io::Error::other)?;
        disk::write_atomic(&self.root().join(KEYS_FILE), &after.encode())?;
        self.publish(after);
        Ok(true)
    }

    fn publish(&self, ring: KeyRing) {
        self.0.keys.set(ring.keys().to_vec());
        *lock(&self.0.content) = Content::Open(ring);
    }
}

#[cfg(test)]
mod tests;
