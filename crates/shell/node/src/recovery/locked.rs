//! A locked manager, which waits for the unlock key. No part of the node can start meanwhile,
//! because its private key is encrypted too. Its tasks keep running.

use std::path::Path;

use disk_storage::{KeyStore, StateDir};
use seal::Key;

use crate::error::NodeError;
use crate::recovery::repair;
use crate::serve::{self, ServerHandle};
use crate::unlocker::Unlocker;

/// A locked state directory, held by this process, and the control socket that takes its key.
pub struct Locked {
    _dir: StateDir,
    control: ServerHandle,
    unlocker: Unlocker,
}

/// Returns whether a directory needs the unlock key. A key store without a cluster is only a
/// leftover of an interrupted `init` or `restore`.
fn needs_key(dir: &StateDir) -> bool {
    let is_unused =
        |cluster| matches!(cluster, Ok(None) | Err(NodeError::RestoreInterrupted { .. }));
    dir.key_store().is_locked() && !is_unused(repair::find_cluster_id(dir))
}

/// Unlocks the directory's key store, if that is needed.
pub(crate) fn unlock(dir: &StateDir, key: Option<&Key>) -> Result<(), NodeError> {
    if !needs_key(dir) {
        return Ok(());
    }
    match key {
        Some(key) => Ok(dir.key_store().unlock(key)?),
        None => Err(NodeError::Locked { dir: dir.root().display().to_string() }),
    }
}

impl Locked {
    /// Begins to wait for the key, if the state directory needs one.
    ///
    /// # Errors
    /// If the directory or the socket is unavailable.
    pub async fn find(state_dir: &Path, control_socket: &Path) -> Result<Option<Self>, NodeError> {
        if !KeyStore::open(state_dir).is_ok_and(|key_store| key_store.is_locked()) {
            return Ok(None);
        }
        let dir = StateDir::open(state_dir)?;
        if !needs_key(&dir) {
            return Ok(None);
        }

        let unlocker = Unlocker::new(dir.key_store().clone());
        Ok(Some(Self {
            control: serve::locked(control_socket, unlocker.clone()).await?,
            _dir: dir,
            unlocker,
        }))
    }

    /// Returns an unlocker for other servers in this process.
    pub fn unlocker(&self) -> Unlocker {
        self.unlocker.clone()
    }

    /// Waits until the right key was given.
    pub async fn key(&self) -> Key {
        self.unlocker.key().await
    }

    /// Releases the directory and the socket, so that the node can start.
    pub async fn close(self) {
        self.control.stop().await;
    }
}
