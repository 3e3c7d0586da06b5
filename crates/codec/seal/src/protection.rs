//! The cluster's configuration of encryption at rest and autolock.

use types::cluster::EncryptionKey;
use types::{Cluster, SecretBytes};

use crate::key::Key;

/// The subsystem name of the managers' unlock key, as in SwarmKit.
const SUBSYSTEM: &str = "swarm-manager";

/// How managers must protect their data keys.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct KeyProtection {
    /// The key that encrypts the data keys. Without it, they are stored in plaintext.
    pub unlock_key: Option<Key>,
    /// The version of the cluster object that this was read from.
    pub version: u64,
}

/// Returns the cluster's unlock key, if autolock is enabled.
pub fn unlock_key(cluster: &Cluster) -> Option<Key> {
    let mut keys = cluster.unlock_keys.iter();
    Key::from_slice(keys.find(|key| key.subsystem == SUBSYSTEM)?.key.expose())
}

/// Enables autolock with `key`, or disables it for `None`.
pub fn set_unlock_key(cluster: &mut Cluster, key: Option<&Key>) {
    cluster.spec.auto_lock_managers = key.is_some();
    cluster.unlock_keys.retain(|key| key.subsystem != SUBSYSTEM);
    cluster.unlock_keys.extend(key.map(|key| EncryptionKey {
        subsystem: SUBSYSTEM.to_owned(),
        key: SecretBytes::new(key.expose().to_vec()),
        ..EncryptionKey::default()
    }));
}

impl KeyProtection {
    /// Returns the cluster's configuration, or `None` if its log must stay unencrypted.
    pub fn of(cluster: &Cluster) -> Option<Self> {
        (!crate::replay::predates_encryption(cluster))
            .then(|| Self { unlock_key: unlock_key(cluster), version: cluster.meta.version })
    }

    /// Encodes the version and the optional key, for a joining manager.
    pub fn encode(&self) -> Vec<u8> {
        let key = self.unlock_key.iter().flat_map(|key| *key.expose());
        self.version.to_be_bytes().into_iter().chain(key).collect()
    }

    /// Decodes the result of [`Self::encode`].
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
