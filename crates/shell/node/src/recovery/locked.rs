//! A manager that cannot read its state directory until it is given the unlock key. No part of the
//! node runs meanwhile, since its own key is sealed as well; its tasks go on.

use std::path::Path;

use seal::Key;
use storage::{StateDir, Vault, WrongKey};
use tokio::sync::watch;
use tonic::{Request, Response, Status};
use wire::swarm::v1 as pb;

use crate::error::NodeError;
use crate::recovery::repair;
use crate::serve::{self, Serving};

/// What a locked manager says to whoever asks it anything.
pub const LOCKED: &str = "this manager is locked; give it the unlock key with `swarmctl cluster \
                          unlock` on its machine";

/// A locked state directory, held by this process, and the control socket that takes its key.
pub struct Locked {
    _dir: StateDir,
    control: Serving,
    unlocker: Unlocker,
}

/// Takes the key for a [`Locked`].
#[derive(Clone)]
pub struct Unlocker {
    vault: Vault,
    given: watch::Sender<Option<Key>>,
}

/// Serves `swarm.v1.Lock`.
pub(crate) enum LockApi {
    Locked(Unlocker),
    Running(Vault),
}

/// Whether a directory needs the unlock key. A vault alone is what an `init` or a `restore` left
/// that was killed at once.
fn needs_key(dir: &StateDir) -> bool {
    let is_unused = |cluster| {
        matches!(
            cluster,
            Ok(None) | Err(NodeError::RestoreInterrupted { .. })
        )
    };
    dir.vault().is_locked() && !is_unused(repair::cluster(dir))
}

/// Opens the vault of a directory, if that is needed.
pub(crate) fn unlock(dir: &StateDir, key: Option<&Key>) -> Result<(), NodeError> {
    match key {
        _ if !needs_key(dir) => Ok(()),
        Some(key) => Ok(dir.vault().unlock(key)?),
        None => Err(NodeError::Locked {
            dir: dir.root().display().to_string(),
        }),
    }
}

impl Locked {
    /// Begins to wait for the key, if the state directory needs one.
    ///
    /// # Errors
    /// If it does, and the directory or the socket cannot be had.
    pub async fn find(state_dir: &Path, control_socket: &Path) -> Result<Option<Self>, NodeError> {
        if !Vault::open(state_dir).is_ok_and(|vault| vault.is_locked()) {
            return Ok(None);
        }
        let dir = StateDir::open(state_dir)?;
        if !needs_key(&dir) {
            return Ok(None);
        }
        let unlocker = Unlocker {
            vault: dir.vault().clone(),
            given: watch::Sender::new(None),
        };
        Ok(Some(Self {
            control: serve::locked(control_socket, unlocker.clone()).await?,
            _dir: dir,
            unlocker,
        }))
    }

    /// For other servers of this process.
    pub fn unlocker(&self) -> Unlocker {
        self.unlocker.clone()
    }

    /// Waits until the right key was given.
    pub async fn key(&self) -> Key {
        let mut given = self.unlocker.given.subscribe();
        loop {
            if let Some(key) = given.borrow_and_update().clone() {
                return key;
            }
            // The sender is this very value's.
            let _lives = given.changed().await;
        }
    }

    /// Frees directory and socket for a node.
    pub async fn close(self) {
        self.control.stop().await;
    }
}

impl Unlocker {
    /// Lets the node start.
    ///
    /// # Errors
    /// If the key is not the right one.
    pub fn unlock(&self, key: Key) -> Result<(), WrongKey> {
        let mut outcome = Ok(());
        // One at a time: a vault that is open takes any key.
        self.given.send_if_modified(|given| {
            outcome = match given {
                Some(right) if *right != key => Err(WrongKey),
                _ => self.vault.unlock(&key),
            };
            outcome.is_ok() && given.replace(key).is_none()
        });
        match outcome {
            Ok(()) => tracing::info!("this manager was unlocked"),
            Err(_) => tracing::warn!("a wrong unlock key was refused"),
        }
        outcome
    }
}

#[tonic::async_trait]
impl pb::lock_server::Lock for LockApi {
    async fn unlock(
        &self,
        request: Request<pb::UnlockRequest>,
    ) -> Result<Response<pb::UnlockResponse>, Status> {
        let Self::Locked(unlocker) = self else {
            return Err(Status::failed_precondition("this manager is not locked"));
        };
        let key = Key::from_slice(&request.get_ref().unlock_key);
        let key = key.ok_or_else(|| Status::invalid_argument("unlock_key: expected 32 bytes"))?;
        let unlocked = unlocker.unlock(key);
        unlocked.map_err(|wrong| Status::permission_denied(wrong.to_string()))?;
        Ok(Response::new(pb::UnlockResponse {}))
    }

    async fn get_key(
        &self,
        _: Request<pb::GetKeyRequest>,
    ) -> Result<Response<pb::GetKeyResponse>, Status> {
        let Self::Running(vault) = self else {
            return Err(wire::Refusal::Locked.mark(Status::failed_precondition(LOCKED)));
        };
        let key = vault.unlock_key().map(|key| key.expose().to_vec());
        let unlock_key = key.unwrap_or_default().into();
        Ok(Response::new(pb::GetKeyResponse { unlock_key }))
    }
}
