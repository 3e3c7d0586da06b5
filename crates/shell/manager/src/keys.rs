//! Hands out the unlock key: to operators, and to a manager that joins, so that it stores nothing
//! in clear before its tables tell it not to.

use std::time::Duration;

use seal::Protection;
use storage::Vault;
use store::State;
use tonic::metadata::{MetadataMap, MetadataValue};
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

/// The unlock key, empty if there is none. A new one is shown once it opens this manager, which may
/// be restarted the next moment; but it is never kept back, since others may need it by then.
pub(crate) async fn shown(state: &State, vault: &Vault) -> api::GetUnlockKeyResponse {
    let protection = state.cluster().and_then(|c| Protection::of(c));
    let (key, index) = protection.map_or((None, 0), |p| (p.unlock_key, p.version));
    let deadline = tokio::time::Instant::now() + STORED_MAX;
    while vault.unlock_key() != key && tokio::time::Instant::now() < deadline {
        tokio::time::sleep(LOOK_PERIOD).await;
    }
    api::GetUnlockKeyResponse {
        unlock_key: key.map(|key| key.expose().to_vec()).unwrap_or_default(),
        version: Some(api::Version { index }),
    }
}
