//! The file with a manager's data keys. What is in it and when that changes is for [`Ring`] to say.
//!
//! Every change is one atomic replacement, so a crash leaves the keys of before or of after.

use std::io;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use seal::{Key, Protection, Ring};

use crate::disk::{self, SmallFileError};
use crate::keys::Keys;
use crate::state_dir::{self, StateDirError};

/// Name of the file in a state directory.
pub const KEYS_FILE: &str = "keys";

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

// === impl Vault ===

impl Vault {
    /// Reads the vault of the state directory at `root`. A damaged file counts as none: what was
    /// sealed with its keys says so when it is opened.
    pub fn open(root: &Path) -> Result<Self, StateDirError> {
        let (content, keys) = (Self::read(&root.join(KEYS_FILE))?, Keys::default());
        if let Content::Open(ring) = &content {
            keys.set(ring.keys().to_vec());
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
            Ok(Some(file)) if Ring::is_locked(&file) => return Ok(Content::Locked(file)),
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
            self.0.keys.set(ring.keys().to_vec());
            *content = Content::Open(ring);
        }
        Ok(())
    }

    /// The key that the file of an open vault is locked with.
    pub fn unlock_key(&self) -> Option<Key> {
        self.ring().ok()?.unlock_key().cloned()
    }

    /// Takes on a protection that is known to be the cluster's present one.
    pub fn adopt(&self, wanted: &Protection) -> io::Result<()> {
        self.change(|ring| ring.adopt(wanted, state_dir::has_logs(self.root()), Key::generate))
            .map(drop)
    }

    /// Takes on what this manager's tables ask for, unless it knows better. Returns whether that
    /// changed anything.
    pub fn follow(&self, wanted: &Protection, leads: bool) -> io::Result<bool> {
        self.change(|ring| {
            let has_data = state_dir::has_logs(self.root());
            ring.follow(wanted, leads, has_data, Key::generate)
        })
    }

    /// The key that everything has to be sealed with anew, while that is not done.
    pub fn resealing(&self) -> Option<Key> {
        self.ring().ok()?.resealing().cloned()
    }

    /// Everything is sealed with `key`: the others are given up, unless a newer one has come.
    pub fn resealed(&self, key: &Key) -> io::Result<()> {
        self.change(|ring| ring.resealed(key)).map(drop)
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
        debug_assert!(after.resealing().is_some() || after.keys().len() == 1);
        // An older program would take what is sealed for damage.
        state_dir::raise_format(self.root(), SEALED_FORMAT).map_err(io::Error::other)?;
        disk::write_atomic(&self.root().join(KEYS_FILE), &after.encode())?;
        self.publish(after);
        Ok(true)
    }

    fn publish(&self, ring: Ring) {
        self.0.keys.set(ring.keys().to_vec());
        *lock(&self.0.content) = Content::Open(ring);
    }
}

#[cfg(test)]
mod tests;
