//! Autolock: the cluster has an unlock key exactly while the setting is on.

use std::sync::Arc;

use cluster_state::{Draft, State};
use seal::Key;
use types::{Cluster, Entropy};

use crate::crud;
use crate::error::ControlError;

/// Metadata of `UpdateCluster`: the unlock key to use if the update needs a new one. The client
/// prints the key before it sends the request, so a lost response cannot lock the user out.
pub const CHOSEN_KEY_METADATA: &str = "swarm-unlock-key-bin";

/// Replaces a key that the update has just generated with the client's key.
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

/// Generates, keeps, rotates or removes the unlock key after a change of the cluster spec.
pub(crate) fn update_unlock_key(
    cluster: &mut Cluster,
    rotate: bool,
    entropy: &mut dyn Entropy,
) -> Result<(), ControlError> {
    if !cluster.spec.auto_lock_managers {
        if rotate {
            return Err(ControlError::Argument(
                "rotation.manager_unlock_key: there is no unlock key, since autolock is off".into(),
            ));
        }
        seal::set_unlock_key(cluster, None);
        return Ok(());
    }

    let kept = if rotate { None } else { seal::unlock_key(cluster) };
    let key = kept.unwrap_or_else(|| Key::draw(entropy));
    seal::set_unlock_key(cluster, Some(&key));
    Ok(())
}

#[cfg(test)]
mod tests {
    use types::entropy::SeededEntropy;
    use types::{ClusterId, ClusterSpec};

    use super::*;

    #[test]
    fn the_unlock_key_follows_autolock_and_rotation() {
        let mut cluster = Cluster::new(ClusterId::MIN, ClusterSpec::default());
        let entropy = &mut SeededEntropy::new(1);
        let mut set = |locked, rotate| {
            cluster.spec.auto_lock_managers = locked;
            let done = update_unlock_key(&mut cluster, rotate, entropy).map_err(|e| e.to_string());
            done.map(|()| seal::unlock_key(&cluster))
        };
        assert!(set(false, true).unwrap_err().contains("autolock is off"));
        let first = set(true, false).unwrap();
        assert_eq!(set(true, false).unwrap(), first);
        let second = set(true, true).unwrap();
        assert!(first.is_some() && second.is_some() && first != second);
        assert_eq!(set(false, false), Ok(None));
    }
}
