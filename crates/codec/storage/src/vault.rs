//! The file with a manager's data keys.
//!
//! ```text
//! format u8 | locked u8 | resealing u8 | version u64 | keys, the newest first
//! ```
//!
//! In a locked file the keys are one record, sealed with the unlock key. Every change is one atomic
//! replacement, so a crash leaves the keys of before or of after. Two rules make both enough: a key
//! is in the file before anything is sealed with it, and stays until nothing is.

use std::io;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use seal::{KEY_BYTES, Key, Opener, Protection, Sealer};

use crate::disk::{self, SmallFileError};
use crate::keys::Keys;
use crate::state_dir::{self, StateDirError};

/// Name of the file in a state directory.
pub const KEYS_FILE: &str = "keys";

const FORMAT: u8 = 1;
const HEADER_BYTES: usize = 11;

/// The first format of a state directory that may have sealed data.
const SEALED_FORMAT: u32 = 2;

/// The data keys of a state directory. Clones are the same vault.
#[derive(Debug, Clone)]
pub struct Vault(Arc<Shared>);

#[derive(Debug)]
struct Shared {
    root: PathBuf,
    keys: Keys,
    /// Never held while the disk is waited for.
    content: Mutex<Content>,
    turn: Mutex<()>,
}

#[derive(Debug, Clone)]
enum Content {
    /// The file, until the unlock key is given.
    Locked(Vec<u8>),
    Open(Ring),
}

/// What the file says. There is no file for a ring without keys.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
struct Ring {
    keys: Vec<Key>,
    protection: Protection,
    /// Something may still be in clear, or sealed with another key than the first.
    is_resealing: bool,
}

/// The unlock key is not the one that the vault was locked with.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error(
    "this is not the unlock key of this manager; one that was off while the key was rotated needs \
     the key from before"
)]
pub struct WrongKey;

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

// === impl Ring ===

impl Ring {
    fn encode(&self) -> Vec<u8> {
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

    fn decode(file: &[u8], unlock_key: Option<&Key>) -> Option<Self> {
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
            true => leads && wanted.version < held.version,
            false => leads || wanted.version > held.version,
        }
    }

    /// The ring under another protection. A new unlock key brings a new data key: the old one may
    /// be known to whoever has read the file before.
    fn under(mut self, wanted: &Protection, has_data: bool) -> Self {
        let is_new_lock =
            wanted.unlock_key.is_some() && wanted.unlock_key != self.protection.unlock_key;
        if self.keys.is_empty() || is_new_lock {
            self.is_resealing = has_data || !self.keys.is_empty();
            self.keys.insert(0, Key::generate());
        }
        self.protection = wanted.clone();
        self
    }
}

// === impl Vault ===

impl Vault {
    /// Reads the vault of the state directory at `root`. A damaged file counts as none: what was
    /// sealed with its keys says so when it is opened.
    pub fn open(root: &Path) -> Result<Self, StateDirError> {
        let (content, keys) = (Self::read(&root.join(KEYS_FILE))?, Keys::default());
        if let Content::Open(ring) = &content {
            keys.set(ring.keys.clone());
        }
        Ok(Self(Arc::new(Shared {
            root: root.to_owned(),
            keys,
            content: Mutex::new(content),
            turn: Mutex::default(),
        })))
    }

    fn read(path: &Path) -> Result<Content, StateDirError> {
        let ring = match disk::read_small_file(path) {
            Ok(None) => Some(Ring::default()),
            Ok(Some(file)) if file.starts_with(&[FORMAT, 1]) => return Ok(Content::Locked(file)),
            Ok(Some(file)) => Ring::decode(&file, None),
            Err(SmallFileError::Damaged { .. }) => None,
            Err(SmallFileError::Io { path, source }) => {
                return Err(StateDirError::Io { path, source });
            }
        };
        Ok(Content::Open(ring.unwrap_or_default()))
    }

    /// Its state directory.
    pub fn root(&self) -> &Path {
        &self.0.root
    }

    /// The data keys, now and after every change; none while the vault is locked.
    pub fn keys(&self) -> &Keys {
        &self.0.keys
    }

    /// Whether it waits for the unlock key.
    pub fn is_locked(&self) -> bool {
        matches!(*lock(&self.0.content), Content::Locked(_))
    }

    /// Opens a locked vault for this process; the file stays locked. An open one takes any key.
    pub fn unlock(&self, key: &Key) -> Result<(), WrongKey> {
        let mut content = lock(&self.0.content);
        if let Content::Locked(file) = &*content {
            let ring = Ring::decode(file, Some(key)).ok_or(WrongKey)?;
            self.0.keys.set(ring.keys.clone());
            *content = Content::Open(ring);
        }
        Ok(())
    }

    /// The key that the file of an open vault is locked with.
    pub fn unlock_key(&self) -> Option<Key> {
        self.ring().ok()?.protection.unlock_key
    }

    /// Takes on a protection that is known to be the cluster's present one.
    pub fn adopt(&self, wanted: &Protection) -> io::Result<()> {
        self.change(|ring| ring.under(wanted, state_dir::has_logs(self.root())))
            .map(drop)
    }

    /// Takes on what this manager's tables ask for, unless it knows better. Returns whether that
    /// changed anything.
    pub fn follow(&self, wanted: &Protection, leads: bool) -> io::Result<bool> {
        self.change(|ring| {
            // A manager that was demoted this moment must not lock its worker.
            let has_data = state_dir::has_logs(self.root());
            match (has_data || !ring.keys.is_empty()) && ring.yields_to(wanted, leads) {
                true => ring.under(wanted, has_data),
                false => ring,
            }
        })
    }

    /// The key that everything has to be sealed with anew, while that is not done.
    pub fn resealing(&self) -> Option<Key> {
        let ring = self.ring().ok().filter(|ring| ring.is_resealing)?;
        ring.keys.into_iter().next()
    }

    /// Everything is sealed with `key`: the others are given up, unless a newer one has come.
    pub fn resealed(&self, key: &Key) -> io::Result<()> {
        let settle = |mut ring: Ring| {
            if ring.keys.first() == Some(key) {
                ring.keys.truncate(1);
                ring.is_resealing = false;
            }
            ring
        };
        self.change(settle).map(drop)
    }

    /// Removes the file, locked or not. What is sealed with its keys is lost.
    pub fn remove(&self) -> io::Result<()> {
        let _turn = self.turn();
        let path = self.root().join(KEYS_FILE);
        for path in [disk::temporary(&path), path] {
            // A disk that cannot be written refuses to remove even what is not there.
            if path.exists() {
                std::fs::remove_file(path)?;
                disk::sync_dir(self.root())?;
            }
        }
        self.publish(Ring::default());
        Ok(())
    }

    /// Keeps the keys as they are, and others from their turn, while a small file is sealed and
    /// written.
    pub fn turn(&self) -> MutexGuard<'_, ()> {
        lock(&self.0.turn)
    }

    fn ring(&self) -> io::Result<Ring> {
        match &*lock(&self.0.content) {
            Content::Open(ring) => Ok(ring.clone()),
            Content::Locked(_) => Err(io::Error::other("the keys of this manager are locked")),
        }
    }

    fn change(&self, change: impl FnOnce(Ring) -> Ring) -> io::Result<bool> {
        let _turn = self.turn();
        let before = self.ring()?;
        let after = change(before.clone());
        if after == before {
            return Ok(false);
        }
        debug_assert!(after.is_resealing || after.keys.len() == 1);
        // An older program would take what is sealed for damage.
        state_dir::raise_format(self.root(), SEALED_FORMAT).map_err(io::Error::other)?;
        disk::write_atomic(&self.root().join(KEYS_FILE), &after.encode())?;
        self.publish(after);
        Ok(true)
    }

    fn publish(&self, ring: Ring) {
        self.0.keys.set(ring.keys.clone());
        *lock(&self.0.content) = Content::Open(ring);
    }
}

#[cfg(test)]
mod tests;
