//! What a cluster asks of the disks of its managers.

use types::cluster::EncryptionKey;
use types::level::SEALED_STORAGE;
use types::{Cluster, SecretBytes};

use crate::key::Key;

/// Whose key the unlock key is among those of a cluster, as in SwarmKit.
const SUBSYSTEM: &str = "swarm-manager";

/// Sealed storage, and whether its keys are locked.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Protection {
    /// What locks the data keys; without one they lie beside the data.
    pub unlock_key: Option<Key>,
    /// Version of a cluster object that asked for this.
    pub version: u64,
}

/// The unlock key of a cluster that locks its managers.
pub fn unlock_key(cluster: &Cluster) -> Option<Key> {
    let mut keys = cluster.unlock_keys.iter();
    Key::from_slice(keys.find(|key| key.subsystem == SUBSYSTEM)?.key.expose())
}

/// Makes a cluster lock its managers with this key, or not at all.
pub fn set_unlock_key(cluster: &mut Cluster, key: Option<&Key>) {
    cluster.spec.auto_lock_managers = key.is_some();
    cluster.unlock_keys.retain(|key| key.subsystem != SUBSYSTEM);
    cluster.unlock_keys.extend(key.map(|key| EncryptionKey {
        subsystem: SUBSYSTEM.to_owned(),
        key: SecretBytes::new(key.expose().to_vec()),
        ..EncryptionKey::default()
    }));
}

impl Protection {
    /// What a cluster asks for; nothing while older programs must be able to read the disks.
    pub fn of(cluster: &Cluster) -> Option<Self> {
        (cluster.feature_level >= SEALED_STORAGE).then(|| Self {
            unlock_key: unlock_key(cluster),
            version: cluster.meta.version,
        })
    }

    /// The version, then the key if there is one: for a manager that joins.
    pub fn encode(&self) -> Vec<u8> {
        let key = self.unlock_key.iter().flat_map(|key| *key.expose());
        self.version.to_be_bytes().into_iter().chain(key).collect()
    }

    /// Reads what [`Protection::encode`] wrote.
    pub fn decode(bytes: &[u8]) -> Option<Self> {
        let (version, key) = bytes.split_first_chunk()?;
        Some(Self {
            unlock_key: match key {
                [] => None,
                key => Some(Key::from_slice(key)?),
            },
            version: u64::from_be_bytes(*version),
        })
    }
}
