//! The data keys as the log and the snapshots use them, shared between their threads.

use std::sync::{Arc, PoisonError, RwLock, RwLockReadGuard, Weak};

use seal::Key;

/// Data keys. Clones see the same ones. Without any, data is written in clear.
#[derive(Debug, Clone, Default)]
pub struct Keys(Arc<RwLock<Held>>);

#[derive(Debug, Default)]
struct Held {
    /// The first one seals.
    keys: Vec<Key>,
    /// Shared by the leases of the first key.
    leases: Arc<()>,
    /// Those of the keys that were first before.
    outdated: Vec<Weak<()>>,
}

/// Held by whoever writes a file over some time: its key must not be given up meanwhile.
#[derive(Debug)]
pub(crate) struct Lease {
    pub(crate) key: Option<Key>,
    _held: Arc<()>,
}

impl Keys {
    /// From now on the first of these seals, and all of them open.
    pub fn set(&self, keys: Vec<Key>) {
        let mut held = self.0.write().unwrap_or_else(PoisonError::into_inner);
        if held.keys.first() != keys.first() {
            let before = Arc::downgrade(&std::mem::take(&mut held.leases));
            held.outdated.push(before);
            held.outdated.retain(|leases| leases.strong_count() > 0);
        }
        held.keys = keys;
    }

    /// The key that seals.
    pub fn current(&self) -> Option<Key> {
        self.held().keys.first().cloned()
    }

    /// The keys that open.
    pub fn all(&self) -> Vec<Key> {
        self.held().keys.clone()
    }

    pub(crate) fn lease(&self) -> Lease {
        let held = self.held();
        Lease {
            key: held.keys.first().cloned(),
            _held: held.leases.clone(),
        }
    }

    /// Whether a file is still being written with a former key, or in clear.
    pub(crate) fn has_outdated_lease(&self) -> bool {
        let held = self.held();
        held.outdated.iter().any(|leases| leases.strong_count() > 0)
    }

    fn held(&self) -> RwLockReadGuard<'_, Held> {
        self.0.read().unwrap_or_else(PoisonError::into_inner)
    }
}
