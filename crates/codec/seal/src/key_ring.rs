//! A manager's data keys: their file format and rotation rules.
//!
//! ```text
//! format u8 | locked u8 | resealing u8 | version u64 | keys, the newest first
//! ```
//!
//! With autolock, the keys are one record, sealed with the unlock key. Two rules make every change
//! crash-safe: a key is stored before it encrypts anything, and is kept until no data uses it.

use crate::key::{KEY_BYTES, Key};
use crate::protection::KeyProtection;
use crate::record::{Opener, Sealer};

const FORMAT: u8 = 1;
const HEADER_BYTES: usize = 11;

/// The content of the key file. An empty ring has no file.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct KeyRing {
    keys: Vec<Key>,
    protection: KeyProtection,
    /// Some data may still be in plaintext, or encrypted with an old key.
    is_resealing: bool,
}

impl KeyRing {
    /// Encodes the key file.
    pub fn encode(&self) -> Vec<u8> {
        let unlock_key = self.protection.unlock_key.as_ref();
        let mut file = vec![FORMAT, unlock_key.is_some().into(), self.is_resealing.into()];
        file.extend(self.protection.version.to_be_bytes());
        let keys: Vec<u8> = self.keys.iter().flat_map(|key| *key.expose()).collect();
        match unlock_key {
            Some(key) => Sealer::new(key).seal(&file.clone(), &keys, &mut file),
            None => file.extend(keys),
        }
        file
    }

    /// Whether a file needs an unlock key.
    pub fn is_locked(file: &[u8]) -> bool {
        file.starts_with(&[FORMAT, 1])
    }

    /// Decodes a key file. Returns `None` if it is damaged or `unlock_key` does not match.
    pub fn decode(file: &[u8], unlock_key: Option<&Key>) -> Option<Self> {
        let (header, body) = file.split_first_chunk::<HEADER_BYTES>()?;
        let [FORMAT, locked, resealing, version @ ..] = *header else {
            return None;
        };

        let keys = match (locked, unlock_key) {
            (0, None) => body.to_vec(),
            (1, Some(key)) => Opener::new(vec![key.clone()]).open(header, body).ok()?,
            _ => return None,
        };

        let keys = keys.chunks(KEY_BYTES).map(Key::from_slice);
        Some(Self {
            keys: keys.collect::<Option<_>>()?,
            protection: KeyProtection {
                unlock_key: unlock_key.cloned(),
                version: u64::from_be_bytes(version),
            },
            is_resealing: resealing != 0,
        })
    }

    /// Returns whether `wanted` overrides the stored configuration.
    ///
    /// A follower accepts only a newer version, because it passes through outdated states while it
    /// catches up. A leader accepts an older version too, because versions can decrease when a
    /// cluster is recovered from a shorter log.
    fn is_superseded_by(&self, wanted: &KeyProtection, leads: bool) -> bool {
        if self.keys.is_empty() {
            return true;
        }

        let held = &self.protection;
        if wanted.unlock_key != held.unlock_key {
            return leads || wanted.version > held.version;
        }

        // Store the newer version, so that a log replay cannot re-enable an earlier autolock.
        if held.unlock_key.is_none() && wanted.version > held.version {
            return true;
        }
        leads && wanted.version < held.version
    }

    /// Returns the data keys. The first one encrypts new data.
    pub fn keys(&self) -> &[Key] {
        &self.keys
    }

    /// The key that its file is locked with.
    pub fn unlock_key(&self) -> Option<&Key> {
        self.protection.unlock_key.as_ref()
    }

    /// Applies a configuration that is known to be current. A new unlock key also adds a `fresh`
    /// data key, because anyone who could read the key file before may know the old data key.
    #[must_use]
    pub fn adopt(
        mut self,
        wanted: &KeyProtection,
        has_data: bool,
        fresh: impl FnOnce() -> Key,
    ) -> Self {
        let is_new_lock =
            wanted.unlock_key.is_some() && wanted.unlock_key != self.protection.unlock_key;
        if self.keys.is_empty() || is_new_lock {
            self.is_resealing = has_data || !self.keys.is_empty();
            self.keys.insert(0, fresh());
        }
        self.protection = wanted.clone();
        self
    }

    /// Applies the configuration from this manager's cluster state, unless the stored one is newer.
    #[must_use]
    pub fn reconcile(
        self,
        wanted: &KeyProtection,
        leads: bool,
        has_data: bool,
        fresh: impl FnOnce() -> Key,
    ) -> Self {
        // Do nothing without data or keys. The node may have just been demoted, and a worker must
        // not lock itself.
        if (has_data || !self.keys.is_empty()) && self.is_superseded_by(wanted, leads) {
            self.adopt(wanted, has_data, fresh)
        } else {
            self
        }
    }

    /// Returns the key that all data must be re-encrypted with, while that is pending.
    pub fn resealing(&self) -> Option<&Key> {
        self.keys.first().filter(|_| self.is_resealing)
    }

    /// Records that all data is now encrypted with `key`. If `key` is still the newest key, the
    /// older keys are dropped.
    #[must_use]
    pub fn resealed(mut self, key: &Key) -> Self {
        if self.keys.first() == Some(key) {
            self.keys.truncate(1);
            self.is_resealing = false;
        }
        self
    }
}
