//! Hands out the unlock key: to operators, and to a manager that joins, so that it stores nothing
//! in clear before its tables tell it not to.

use std::time::Duration;

use control::lock::{CHOSEN_KEY_METADATA, TAKES_KEY_METADATA};
use seal::{Key, Protection};
use storage::Vault;
use store::State;
use tonic::metadata::{MetadataMap, MetadataValue};
use tonic::{Response, Status};
use wire::api;

const PROTECTION_METADATA: &str = "swarm-protection-bin";

/// How long an answer waits for this manager's own disk, and how often it looks.
const STORED_MAX: Duration = Duration::from_secs(3);
const LOOK_PERIOD: Duration = Duration::from_millis(20);

/// Adds to the answer to a join how the disks are protected.
pub(crate) fn hand_on(state: &State, answer: &mut MetadataMap) {
    if let Some(protection) = state.cluster().and_then(|c| Protection::of(c)) {
        let mut value = MetadataValue::from_bytes(&protection.encode());
        value.set_sensitive(true);
        answer.insert_bin(PROTECTION_METADATA, value);
    }
}

/// Protects this disk as the answer to a join says.
pub(crate) fn take_over(answer: &MetadataMap, vault: &Vault) -> std::io::Result<()> {
    let told = answer.get_bin(PROTECTION_METADATA);
    let told = told.and_then(|value| Protection::decode(&value.to_bytes().ok()?));
    told.map_or(Ok(()), |protection| vault.adopt(&protection))
}

/// The key that a client has chosen for its update of the cluster, if it has.
pub(crate) fn chosen(request: &MetadataMap) -> Result<Option<Key>, Status> {
    let read = |value: &MetadataValue<_>| {
        let key = value.to_bytes().ok().and_then(|key| Key::from_slice(&key));
        let invalid = || format!("{CHOSEN_KEY_METADATA}: expected 32 bytes");
        key.ok_or_else(|| Status::invalid_argument(invalid()))
    };
    request.get_bin(CHOSEN_KEY_METADATA).map(read).transpose()
}

/// The unlock key, empty if there is none. A new one is shown once it opens this manager, which may
/// be restarted the next moment; but it is never kept back, since others may need it by then.
pub(crate) async fn shown(state: &State, vault: &Vault) -> Response<api::GetUnlockKeyResponse> {
    let protection = state.cluster().and_then(|c| Protection::of(c));
    let (key, index) = protection.map_or((None, 0), |p| (p.unlock_key, p.version));
    let deadline = tokio::time::Instant::now() + STORED_MAX;
    while vault.unlock_key() != key && tokio::time::Instant::now() < deadline {
        tokio::time::sleep(LOOK_PERIOD).await;
    }
    let mut answer = Response::new(api::GetUnlockKeyResponse {
        unlock_key: key.map(|key| key.expose().to_vec()).unwrap_or_default(),
        version: Some(api::Version { index }),
    });
    let yes = MetadataValue::from_static("true");
    answer.metadata_mut().insert(TAKES_KEY_METADATA, yes);
    answer
}
