//! The unlock key follows the setting: there is one exactly while managers are locked.

use std::sync::Arc;

use seal::Key;
use store::{Draft, State};
use types::level::SEALED_STORAGE;
use types::{Cluster, Entropy};

use crate::error::ControlError;
use crate::rules::crud;

/// Metadata of `UpdateCluster`: the key to use if the update needs a new one. A client that has
/// shown it beforehand cannot lock its owner out, whatever becomes of the call.
pub const CHOSEN_KEY_METADATA: &str = "swarm-unlock-key-bin";

/// Metadata of the answer to `GetUnlockKey` from a leader that would use such a key. Those of 0.2.0
/// ignore it and generate their own.
pub const TAKES_KEY_METADATA: &str = "swarm-takes-unlock-key";

/// Replaces the key that an update in this draft has generated, if it has, by the client's.
/// `before` is the key from before the update.
pub fn use_chosen(
    draft: &mut Draft,
    updated: Arc<Cluster>,
    before: Option<&Key>,
    chosen: &Key,
) -> Result<Arc<Cluster>, ControlError> {
    if seal::unlock_key(&updated).is_none_or(|key| Some(&key) == before) {
        return Ok(updated);
    }
    let mut cluster = Cluster::clone(&updated);
    seal::set_unlock_key(&mut cluster, Some(chosen));
    crud::update(draft, cluster, State::clusters)
}

/// Makes, keeps, replaces or drops the key of a cluster whose spec was just changed.
pub(crate) fn follow_spec(
    cluster: &mut Cluster,
    rotate: bool,
    entropy: &mut dyn Entropy,
) -> Result<(), ControlError> {
    let key = match (cluster.spec.auto_lock_managers, rotate) {
        (false, false) => None,
        (false, true) => {
            return Err(ControlError::Argument(
                "rotation.manager_unlock_key: there is no unlock key, since autolock is off".into(),
            ));
        }
        (true, _) if cluster.feature_level < SEALED_STORAGE => {
            return Err(ControlError::Unsupported(format!(
                "spec.encryption_config.auto_lock_managers: locking managers needs feature level \
                 {SEALED_STORAGE}; `swarmctl cluster status` shows what holds it back"
            )));
        }
        (true, _) => {
            let kept = seal::unlock_key(cluster).filter(|_| !rotate);
            Some(kept.unwrap_or_else(|| Key::draw(entropy)))
        }
    };
    seal::set_unlock_key(cluster, key.as_ref());
    Ok(())
}

#[cfg(test)]
mod tests {
    use types::entropy::SeededEntropy;
    use types::{ClusterId, ClusterSpec};

    use super::*;

    #[test]
    fn a_key_comes_with_autolock_stays_until_it_is_rotated_and_goes_with_it() {
        let mut cluster = Cluster::new(ClusterId::MIN, ClusterSpec::default());
        let entropy = &mut SeededEntropy::new(1);
        let mut set = |level, locked, rotate| {
            (cluster.feature_level, cluster.spec.auto_lock_managers) = (level, locked);
            let done = follow_spec(&mut cluster, rotate, entropy).map_err(|e| e.to_string());
            done.map(|()| seal::unlock_key(&cluster))
        };
        assert!(set(1, true, false).unwrap_err().contains("feature level 2"));
        assert!(set(2, false, true).unwrap_err().contains("autolock is off"));
        let first = set(2, true, false).unwrap();
        assert_eq!(set(2, true, false).unwrap(), first);
        let second = set(2, true, true).unwrap();
        assert!(first.is_some() && second.is_some() && first != second);
        assert_eq!(set(2, false, false), Ok(None));
    }
}
