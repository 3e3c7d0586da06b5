//! The data encryption keys, shared between the log and the snapshot threads.

use std::sync::{Arc, PoisonError, RwLock, RwLockReadGuard, Weak};

use seal::Key;

/// A shared handle to the data keys. Without a key, data is written in plaintext.
#[derive(Debug, Clone, Default)]
pub struct Keys(Arc<RwLock<KeySet>>);

#[derive(Debug, Default)]
struct KeySet {
    /// The first key encrypts new data.
    keys: Vec<Key>,
    /// Shared by the leases of the first key.
    leases: Arc<()>,
    /// The leases of previous encryption keys.
    outdated: Vec<Weak<()>>,
}

/// Keeps a key from being retired while a file is being written with it.
#[derive(Debug)]
pub(crate) struct Lease {
    pub(crate) key: Option<Key>,
    _held: Arc<()>,
}

impl Keys {
    /// Replaces the keys. The first one encrypts, and all of them decrypt.
    pub fn set(&self, keys: Vec<Key>) {
        let mut held = self.0.write().unwrap_or_else(PoisonError::into_inner);
        if held.keys.first() != keys.first() {
            let before = Arc::downgrade(&std::mem::take(&mut held.leases));
            held.outdated.push(before);
            held.outdated.retain(|leases| leases.strong_count() > 0);
        }
        held.keys = keys;
    }

    /// Returns the key that encrypts new data.
    pub fn current(&self) -> Option<Key> {
        self.held().keys.first().cloned()
    }

    /// Returns all keys, for decryption.
    pub fn all(&self) -> Vec<Key> {
        self.held().keys.clone()
    }

    pub(crate) fn lease(&self) -> Lease {
        let held = self.held();
        Lease { key: held.keys.first().cloned(), _held: held.leases.clone() }
    }

    /// Returns whether a file is still being written with an old key, or in plaintext.
    pub(crate) fn has_outdated_lease(&self) -> bool {
        let held = self.held();
        held.outdated.iter().any(|leases| leases.strong_count() > 0)
    }

    fn held(&self) -> RwLockReadGuard<'_, KeySet> {
        self.0.read().unwrap_or_else(PoisonError::into_inner)
    }
}
