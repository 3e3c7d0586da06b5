//! Provides the unlock key to operators and to joining managers. A joining manager needs it to
//! encrypt its disk before it has replicated the cluster state.

use std::time::Duration;

use cluster_state::State;
use control::cluster::lock::CHOSEN_KEY_METADATA;
use control::previous::TAKES_KEY_METADATA;
use disk_storage::KeyStore;
use seal::{Key, KeyProtection};
use tonic::metadata::{MetadataMap, MetadataValue};
use tonic::{Response, Status};
use wire::api;

const PROTECTION_METADATA: &str = "swarm-protection-bin";

/// How long `GetUnlockKey` waits for this manager to store a new key.
const STORE_TIMEOUT: Duration = Duration::from_secs(3);
const POLL_INTERVAL: Duration = Duration::from_millis(20);

/// Adds the settings for encryption at rest to a join response.
pub(crate) fn add_to_join_response(state: &State, answer: &mut MetadataMap) {
    if let Some(protection) = state.cluster().and_then(|cluster| KeyProtection::of(cluster)) {
        let mut value = MetadataValue::from_bytes(&protection.encode());
        value.set_sensitive(true);
        answer.insert_bin(PROTECTION_METADATA, value);
    }
}

/// Applies the encryption settings of a join response to the local key store.
pub(crate) fn save_from_join_response(
    answer: &MetadataMap,
    key_store: &KeyStore,
) -> std::io::Result<()> {
    let protection = answer
        .get_bin(PROTECTION_METADATA)
        .and_then(|value| KeyProtection::decode(&value.to_bytes().ok()?));
    protection.map_or(Ok(()), |protection| key_store.adopt(&protection))
}

/// Returns the unlock key that the client sent with a cluster update, if any.
pub(crate) fn from_metadata(request: &MetadataMap) -> Result<Option<Key>, Status> {
    let Some(value) = request.get_bin(CHOSEN_KEY_METADATA) else {
        return Ok(None);
    };
    match value.to_bytes().ok().and_then(|bytes| Key::from_slice(&bytes)) {
        Some(key) => Ok(Some(key)),
        None => Err(Status::invalid_argument(format!("{CHOSEN_KEY_METADATA}: expected 32 bytes"))),
    }
}

/// Returns the unlock key, or an empty key if autolock is disabled.
///
/// It first waits briefly until the local key store uses that key, because the operator may restart
/// this manager right away. After the timeout the key is returned anyway, because other managers
/// may already need it.
pub(crate) async fn get(
    state: &State,
    key_store: &KeyStore,
) -> Response<api::GetUnlockKeyResponse> {
    let protection = state.cluster().and_then(|cluster| KeyProtection::of(cluster));
    let (key, index) =
        protection.map_or((None, 0), |protection| (protection.unlock_key, protection.version));

    let deadline = tokio::time::Instant::now() + STORE_TIMEOUT;
    while key_store.unlock_key() != key && tokio::time::Instant::now() < deadline {
        tokio::time::sleep(POLL_INTERVAL).await;
    }

    let mut answer = Response::new(api::GetUnlockKeyResponse {
        unlock_key: key.map(|key| key.expose().to_vec()).unwrap_or_default(),
        version: Some(api::Version { index }),
    });
    // Tell the client that it may choose the unlock key in a cluster update.
    answer.metadata_mut().insert(TAKES_KEY_METADATA, MetadataValue::from_static("true"));
    answer
}
