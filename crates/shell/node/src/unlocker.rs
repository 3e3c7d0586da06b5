//! Accepts the unlock key from an operator, and returns it on request while the manager runs.

use disk_storage::{KeyStore, WrongKey};
use seal::Key;
use tokio::sync::watch;
use tonic::{Request, Response, Status};
use wire::swarm::v1 as pb;

/// The error message of a locked manager.
pub const LOCKED: &str = "this manager is locked; give it the unlock key with `swarmctl cluster \
                          unlock` on its machine";

/// Accepts the key for a [`Locked`](crate::Locked).
#[derive(Clone)]
pub struct Unlocker {
    key_store: KeyStore,
    accepted_key: watch::Sender<Option<Key>>,
}

/// Serves `swarm.v1.Lock`.
pub(crate) enum LockApi {
    Locked(Unlocker),
    Running(KeyStore),
}

impl Unlocker {
    pub(crate) fn new(key_store: KeyStore) -> Self {
        let accepted_key = watch::Sender::new(None);
        Self { key_store, accepted_key }
    }

    /// Waits until the right key was given.
    pub(crate) async fn key(&self) -> Key {
        let mut accepted_key = self.accepted_key.subscribe();
        loop {
            if let Some(key) = accepted_key.borrow_and_update().clone() {
                return key;
            }
            // This cannot fail, because `self` holds the sender.
            let _lives = accepted_key.changed().await;
        }
    }

    /// Unlocks the key store, which lets the node start.
    ///
    /// # Errors
    /// If the key is not the right one.
    pub fn unlock(&self, key: Key) -> Result<(), WrongKey> {
        let mut outcome = Ok(());
        // Serialize attempts and compare with the accepted key, because an unlocked key store
        // accepts any key.
        self.accepted_key.send_if_modified(|accepted_key| {
            outcome = match accepted_key {
                Some(accepted) if *accepted != key => Err(WrongKey),
                _ => self.key_store.unlock(&key),
            };
            // Store a correct key, and wake the waiters only the first time.
            outcome.is_ok() && accepted_key.replace(key).is_none()
        });

        match outcome {
            Ok(()) => tracing::info!("this manager was unlocked"),
            Err(_) => tracing::warn!("a wrong unlock key was refused"),
        }
        outcome
    }
}

impl rpc::v1::lock_server::Lock for LockApi {
    async fn unlock(
        &self,
        request: Request<pb::UnlockRequest>,
    ) -> Result<Response<pb::UnlockResponse>, Status> {
        let Self::Locked(unlocker) = self else {
            return Err(Status::failed_precondition("this manager is not locked"));
        };

        let key = Key::from_slice(&request.get_ref().unlock_key)
            .ok_or_else(|| Status::invalid_argument("unlock_key: expected 32 bytes"))?;
        unlocker.unlock(key).map_err(|error| Status::permission_denied(error.to_string()))?;
        Ok(Response::new(pb::UnlockResponse {}))
    }

    async fn get_key(
        &self,
        _: Request<pb::GetKeyRequest>,
    ) -> Result<Response<pb::GetKeyResponse>, Status> {
        let Self::Running(key_store) = self else {
            return Err(rpc::Refusal::Locked.mark(Status::failed_precondition(LOCKED)));
        };

        let key = key_store.unlock_key().map(|key| key.expose().to_vec());
        let unlock_key = key.unwrap_or_default().into();
        Ok(Response::new(pb::GetKeyResponse { unlock_key }))
    }
}
