//! A manager's data keys, and when they change.
//!
//! ```text
//! format u8 | locked u8 | resealing u8 | version u64 | keys, the newest first
//! ```
//!
//! In a locked file the keys are one record, sealed with the unlock key. Two rules make the keys of
//! before and of after any change enough: a key is in the file before anything is sealed with it,
//! and stays until nothing is.

use crate::key::{KEY_BYTES, Key};
use crate::protection::Protection;
use crate::record::{Opener, Sealer};

const FORMAT: u8 = 1;
const HEADER_BYTES: usize = 11;

/// What the file of keys says. There is no file for a ring without keys.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Ring {
    keys: Vec<Key>,
    protection: Protection,
    /// Something may still be in clear, or sealed with another key than the first.
    is_resealing: bool,
}

impl Ring {
    /// Its file.
    pub fn encode(&self) -> Vec<u8> {
        let unlock_key = self.protection.unlock_key.as_ref();
        let mut file = vec![
            FORMAT,
            unlock_key.is_some().into(),
            self.is_resealing.into(),
        ];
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

    /// Reads a file, if it is whole and locked with this key, or with none.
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
            protection: Protection {
                unlock_key: unlock_key.cloned(),
                version: u64::from_be_bytes(version),
            },
            is_resealing: resealing != 0,
        })
    }

    /// Whether tables that ask for `wanted` are to be obeyed. Tables that catch up pass through
    /// states that are older than the ring; those of a leader are right whatever their version,
    /// which goes back where a cluster goes on with a shorter log.
    fn yields_to(&self, wanted: &Protection, leads: bool) -> bool {
        let held = &self.protection;
        match wanted.unlock_key == held.unlock_key {
            _ if self.keys.is_empty() => true,
            // A lock that came and went unseen must not come back when the log is replayed.
            true if held.unlock_key.is_none() && wanted.version > held.version => true,
            true => leads && wanted.version < held.version,
            false => leads || wanted.version > held.version,
        }
    }

    /// The data keys, the one that seals first.
    pub fn keys(&self) -> &[Key] {
        &self.keys
    }

    /// The key that its file is locked with.
    pub fn unlock_key(&self) -> Option<&Key> {
        self.protection.unlock_key.as_ref()
    }

    /// The ring under a protection that is known to be the cluster's present one. A new unlock key
    /// brings a `fresh` data key: the old one may be known to whoever has read the file before.
    #[must_use]
    pub fn adopt(
        mut self,
        wanted: &Protection,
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

    /// The ring under what a manager's own tables ask for, unless it knows better.
    #[must_use]
    pub fn follow(
        self,
        wanted: &Protection,
        leads: bool,
        has_data: bool,
        fresh: impl FnOnce() -> Key,
    ) -> Self {
        // A manager that was demoted this moment must not lock its worker.
        match (has_data || !self.keys.is_empty()) && self.yields_to(wanted, leads) {
            true => self.adopt(wanted, has_data, fresh),
            false => self,
        }
    }

    /// The key that everything has to be sealed with anew, while that is not done.
    pub fn resealing(&self) -> Option<&Key> {
        self.keys.first().filter(|_| self.is_resealing)
    }

    /// Everything is sealed with `key`: the others are given up, unless a newer one has come.
    #[must_use]
    pub fn resealed(mut self, key: &Key) -> Self {
        if self.keys.first() == Some(key) {
            self.keys.truncate(1);
            self.is_resealing = false;
        }
        self
    }
}
