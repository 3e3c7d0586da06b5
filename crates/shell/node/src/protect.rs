//! A manager's state directory follows its tables: the format rises with the feature level, so that
//! a program that is too old refuses it in words, and the keys are as the cluster asks.
//!
//! A change of keys has three steps, each of which may be repeated after a crash: the vault takes
//! the new key, all data is sealed with it, the vault gives up the old one.

use std::io;
use std::sync::Arc;
use std::time::Duration;

use manager::Manager;
use manager::ledger::Ledger;
use seal::Protection;
use storage::Vault;
use store::{Change, State};
use tokio::sync::watch;
use transport::Leader;
use types::level::NEWEST;

use crate::identity::key_files;

const _: () = assert!(storage::FORMAT_VERSION == NEWEST);

/// Pause after a write that failed, for want of room most likely. It doubles up to a limit, since
/// each try may copy much.
const RETRY: Duration = Duration::from_secs(1);
const RETRY_MAX: Duration = Duration::from_secs(60);

/// Keeps one state directory as its cluster wants it.
pub(crate) struct Protector {
    vault: Vault,
    ledger: Arc<Ledger>,
    replica: manager::Replica,
    leader: watch::Receiver<Leader>,
}

async fn blocking(work: impl FnOnce() -> io::Result<()> + Send + 'static) -> io::Result<()> {
    tokio::task::spawn_blocking(work).await?
}

impl Protector {
    pub(crate) fn new(vault: Vault, manager: &Manager) -> Self {
        Self {
            vault,
            ledger: manager.ledger().clone(),
            replica: manager.replica().clone(),
            leader: manager.leader(),
        }
    }

    /// Runs until the manager ends.
    pub(crate) async fn run(mut self) {
        let (_, mut cursor) = self.ledger.subscribe();
        let mut pause = None;
        loop {
            let leads = *self.leader.borrow_and_update() == Leader::Here;
            pause = match self.follow(leads).await {
                Ok(true) => None,
                Ok(false) => Some(RETRY),
                Err(error) => {
                    let pause = pause.map_or(RETRY, |last| RETRY_MAX.min(2 * last));
                    tracing::warn!(%error, ?pause, "cannot encrypt or mark the state directory");
                    Some(pause)
                }
            };
            let goes_on = tokio::select! {
                state = cursor.next_where(|c| matches!(c, Change::Cluster(_))) => state.is_some(),
                changed = self.leader.changed() => changed.is_ok(),
                () = tokio::time::sleep(pause.unwrap_or_default()), if pause.is_some() => true,
            };
            if !goes_on {
                return;
            }
        }
    }

    /// Returns whether nothing is left to do.
    async fn follow(&self, leads: bool) -> io::Result<bool> {
        let (vault, state) = (self.vault.clone(), self.ledger.state());
        blocking(move || take_on(&vault, &state, leads)).await?;
        let Some(key) = self.vault.resealing() else {
            return Ok(true);
        };
        if !self.replica.reseal().await? {
            return Ok(false);
        }
        let vault = self.vault.clone();
        blocking(move || {
            // Only a lock is worth their loss: without one, whoever has the disk reads all of it.
            let retired = match vault.unlock_key() {
                Some(_) => storage::retired_logs(vault.root())?,
                None => Vec::new(),
            };
            for log in retired {
                std::fs::remove_dir_all(&log)?;
                tracing::info!(log = %log.display(), "a log that was set aside is removed");
            }
            vault.resealed(&key)
        })
        .await?;
        tracing::info!("log and snapshots are encrypted with a new key");
        Ok(true)
    }
}

/// The first step, and the node's own key with it.
fn take_on(vault: &Vault, state: &State, leads: bool) -> io::Result<()> {
    storage::raise_format(vault.root(), state.feature_level()).map_err(io::Error::other)?;
    let before = vault.unlock_key();
    if let Some(wanted) = state.cluster().and_then(|c| Protection::of(c)) {
        vault.follow(&wanted, leads)?;
    }
    match vault.unlock_key() {
        now if now == before => {}
        Some(_) => tracing::info!("this manager needs the new unlock key after a restart"),
        None => tracing::info!("this manager needs no unlock key any more"),
    }
    key_files::reseal(vault).map_err(io::Error::other)
}
