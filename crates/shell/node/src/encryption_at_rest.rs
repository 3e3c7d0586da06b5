//! Reconciles a manager's encryption at rest and storage format with the cluster state. The format
//! version follows the feature level, so that an older release fails with a clear error.
//!
//! A key rotation has three idempotent steps: add the new key to the key store, re-encrypt all
//! data, and remove the old key.

use std::io;
use std::sync::Arc;
use std::time::Duration;

use backoff::Backoff;
use cluster_state::{Change, State};
use disk_storage::KeyStore;
use manager::Manager;
use manager::ReplicatedStore;
use seal::KeyProtection;
use tokio::sync::watch;
use transport::Leader;
use types::level::NEWEST;

use crate::identity::key_files;

// The feature level is written as the format version, so the newest of each must be equal.
const _: () = assert!(disk_storage::FORMAT_VERSION == NEWEST);

/// The delay after a failed write, most likely on a full disk. It backs off, because each attempt
/// may copy much data.
const RETRY_BACKOFF: Backoff = Backoff::new(Duration::from_secs(1), Duration::from_secs(60));

/// Applies the cluster's encryption settings to one state directory.
pub(crate) struct EncryptionReconciler {
    key_store: KeyStore,
    store: Arc<ReplicatedStore>,
    replica: manager::RaftHandle,
    leader: watch::Receiver<Leader>,
}

async fn blocking(work: impl FnOnce() -> io::Result<()> + Send + 'static) -> io::Result<()> {
    tokio::task::spawn_blocking(work).await?
}

impl EncryptionReconciler {
    pub(crate) fn new(key_store: KeyStore, manager: &Manager) -> Self {
        Self {
            key_store,
            store: manager.store().clone(),
            replica: manager.replica().clone(),
            leader: manager.leader(),
        }
    }

    /// Runs until the manager ends.
    pub(crate) async fn run(mut self) {
        let (_, mut cursor) = self.store.subscribe();
        let mut backoff = RETRY_BACKOFF;

        loop {
            let is_leader = *self.leader.borrow_and_update() == Leader::Here;
            let pause = match self.reconcile(is_leader).await {
                Ok(is_done) => {
                    backoff.reset();
                    (!is_done).then(|| backoff.next_delay())
                }
                Err(error) => {
                    let pause = backoff.next_delay();
                    tracing::warn!(%error, ?pause, "cannot encrypt or mark the state directory");
                    Some(pause)
                }
            };

            let is_running = tokio::select! {
                state = cursor.next_where(|c| matches!(c, Change::Cluster(_))) => state.is_some(),
                changed = self.leader.changed() => changed.is_ok(),
                () = tokio::time::sleep(pause.unwrap_or_default()), if pause.is_some() => true,
            };
            if !is_running {
                return;
            }
        }
    }

    /// Applies the settings and advances any key rotation. Returns whether nothing is left to do.
    async fn reconcile(&self, is_leader: bool) -> io::Result<bool> {
        let key_store = self.key_store.clone();
        let state = self.store.state();
        blocking(move || apply_settings(&key_store, &state, is_leader)).await?;

        // During a rotation, re-encrypt the log and the snapshots before the old key is removed.
        let Some(key) = self.key_store.resealing() else {
            return Ok(true);
        };
        if !self.replica.reseal().await? {
            return Ok(false);
        }

        let key_store = self.key_store.clone();
        blocking(move || {
            // Delete retired logs only with autolock. Without it, anyone with the disk can read
            // everything anyway.
            let retired = match key_store.unlock_key() {
                Some(_) => disk_storage::retired_logs(key_store.root())?,
                None => Vec::new(),
            };
            for log in retired {
                std::fs::remove_dir_all(&log)?;
                tracing::info!(log = %log.display(), "a log that was set aside is removed");
            }
            manager::reseal_history(&key_store)?;
            key_store.resealed(&key)
        })
        .await?;

        tracing::info!("log and snapshots are encrypted with a new key");
        Ok(true)
    }
}

/// Raises the format version, adds the new key to the key store, and re-encrypts the node's private
/// key.
fn apply_settings(key_store: &KeyStore, state: &State, is_leader: bool) -> io::Result<()> {
    disk_storage::raise_format(key_store.root(), state.feature_level())
        .map_err(io::Error::other)?;

    let previous_key = key_store.unlock_key();
    if let Some(wanted) = state.cluster().and_then(|cluster| KeyProtection::of(cluster)) {
        key_store.reconcile(&wanted, is_leader)?;
    }
    let unlock_key = key_store.unlock_key();
    if unlock_key != previous_key {
        match unlock_key {
            Some(_) => tracing::info!("this manager needs the new unlock key after a restart"),
            None => tracing::info!("this manager needs no unlock key any more"),
        }
    }

    key_files::reseal(key_store).map_err(io::Error::other)
}
