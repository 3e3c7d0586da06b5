//! Changes the unlock key safely. The key is generated and printed before it is sent, so the
//! operator has it even if the call or the managers fail.

use std::fs::File;
use std::os::fd::AsFd;

use control::cluster::lock::CHOSEN_KEY_METADATA;
use seal::Key;
use tonic::metadata::MetadataValue;
use tonic::{Code, Request};
use wire::api;

use super::autolock::{AUTOLOCK_OFF, cluster_key};
use crate::client::{Client, call};
use crate::error::{CliError, Result};
use crate::out;

const READ_IT_NOW: &str = "the unlock key may have changed; run `swarmctl cluster unlock-key` \
                           before any manager restarts, and keep every key until then";

/// The reason for a key change.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum KeyChangeReason {
    /// Enable autolock, which needs a key unless the cluster has one.
    Autolock,
    /// Replace the existing key.
    Rotation,
}

/// A cluster update that may set a new unlock key.
#[derive(Default)]
pub(super) struct KeyChange {
    /// The key that was shown in advance.
    shown: Option<Key>,
}

impl KeyChange {
    /// Generates and shows the key, if one is needed.
    ///
    /// # Errors
    /// Fails if the request fails, there is no key to rotate, or the key cannot be printed.
    pub(super) async fn begin(
        client: &Client,
        wanted: KeyChangeReason,
        text: &dyn Fn(&str) -> String,
    ) -> Result<Self> {
        let request = api::GetUnlockKeyRequest {};
        let current = call("read the unlock key", client.ca().get_unlock_key(request)).await?;
        let has_key = !current.unlock_key.is_empty();

        let needs_key = match wanted {
            KeyChangeReason::Rotation if !has_key => {
                return Err(CliError::Failed(AUTOLOCK_OFF.into()));
            }
            KeyChangeReason::Rotation => true,
            KeyChangeReason::Autolock => !has_key,
        };
        if !needs_key {
            return Ok(Self::default());
        }

        let key = Key::generate();
        deliver(&text(&key.expose_text()))?;
        Ok(Self { shown: Some(key) })
    }

    /// Builds a request that carries the printed key.
    pub(super) fn attach<T>(&self, message: T) -> Request<T> {
        let mut request = Request::new(message);
        if let Some(key) = &self.shown {
            let mut value = MetadataValue::from_bytes(key.expose());
            value.set_sensitive(true);
            request.metadata_mut().insert_bin(CHOSEN_KEY_METADATA, value);
        }
        request
    }

    /// Handles the update's result, and prints the cluster's key unless it was already printed.
    ///
    /// # Errors
    /// Returns the update's error, and explains whether the key may have changed.
    pub(super) async fn finish<T>(
        &self,
        client: &Client,
        updated: Result<T>,
        text: &dyn Fn(&str) -> String,
    ) -> Result<T> {
        let updated = updated.map_err(|error| self.explain(error))?;
        // The leader answers once the key is on its disk.
        let key = cluster_key(client).await;
        let key = key.map_err(|error| CliError::Failed(format!("{error}; {READ_IT_NOW}")))?;
        match self.shown.as_ref().map(Key::expose_text) {
            Some(shown) if shown == key => return Ok(updated),
            Some(_) => out::note("the cluster uses the following key instead of the one above"),
            None => {}
        }
        out::print(&text(&key))?;
        Ok(updated)
    }

    fn explain(&self, error: CliError) -> CliError {
        let is_in_doubt =
            error.is_transient() || matches!(error, CliError::Call { code: Code::Unknown, .. });
        if is_in_doubt {
            return CliError::Failed(format!("{error}; {READ_IT_NOW}"));
        }
        if self.shown.is_some() {
            out::note("the key above is not in use");
        }
        error
    }
}

/// Prints a key. Unlike for other output, a closed pipe is an error.
fn deliver(text: &str) -> Result<()> {
    out::print(text).map_err(|error| {
        CliError::Failed(format!("cannot show the new unlock key, so nothing was changed: {error}"))
    })?;
    // Sync, so that a file survives the power failure that locks the managers. This fails
    // harmlessly for terminals and pipes.
    if let Ok(output) = std::io::stdout().as_fd().try_clone_to_owned() {
        let _not_a_file = File::from(output).sync_all();
    }
    Ok(())
}
