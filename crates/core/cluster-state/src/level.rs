//! The feature level of the cluster, and what it allows.
//!
//! The cluster state never holds data that is newer than its level, so encoders can ignore levels.

use types::level::NEWEST;
use types::token_expiry::TokenAges;

use crate::action::{Action, Object};
use crate::error::ApplyError;
use crate::replay::FIRST_LEVEL;
use crate::state::State;

impl State {
    /// The feature level of the cluster.
    pub fn feature_level(&self) -> u32 {
        self.cluster().map_or(FIRST_LEVEL, |cluster| cluster.feature_level.max(FIRST_LEVEL))
    }

    /// Rejects an action that some manager in the cluster might not support.
    pub(crate) fn check_level(&self, action: &Action) -> Result<(), ApplyError> {
        let have = self.feature_level();
        match action {
            Action::Raise { level } if *level > NEWEST => Err(ApplyError::UnknownLevel(*level)),
            Action::Raise { level } if *level != have + 1 => {
                Err(ApplyError::Level { have, needed: level.saturating_sub(1) })
            }
            Action::Create(Object::Cluster(new)) if new.feature_level > NEWEST => {
                Err(ApplyError::UnknownLevel(new.feature_level))
            }
            // The transaction that creates the cluster also sets its level.
            Action::Create(Object::Cluster(_)) => Ok(()),
            Action::Create(object) | Action::Update(object)
                if have < NEWEST && needs_newest_level(object) =>
            {
                Err(ApplyError::Level { have, needed: NEWEST })
            }
            // No wildcard: a new action does not compile before it has a level.
            Action::Raise { .. }
            | Action::Create(_)
            | Action::Update(_)
            | Action::Remove(_)
            | Action::NewTask(_)
            | Action::Attach { .. }
            | Action::Allocate { .. }
            | Action::Assign { .. }
            | Action::Report { .. }
            | Action::Desire { .. }
            | Action::Evict { .. } => Ok(()),
        }
    }
}

/// Whether an object has a field or a value that managers of the last release cannot read.
fn needs_newest_level(object: &Object) -> bool {
    match object {
        Object::Cluster(cluster) => {
            cluster.token_ages != TokenAges::default()
                || !cluster.refused_joins.is_empty()
                || cluster.wants_encryption.is_some()
        }
        Object::Target(target) => target.default_since.is_set(),
        Object::Operation(operation) => {
            operation.as_snapshot().is_some_and(|work| work.is_required)
        }
        Object::Inventory(inventory) => {
            let mut copies = inventory.replication.copies.values();
            copies.any(|copy| {
                copy.sequence > 0 || copy.is_restored || copy.is_damaged || copy.usage.rise > 0
            }) || !inventory.unnamed.is_empty()
                || !inventory.network_mounts.is_empty()
                || !inventory.paths.is_empty()
        }
        _ => false,
    }
}

#[cfg(test)]
mod tests {
    use types::level::PREVIOUS;
    use types::{Cluster, ClusterId, ClusterSpec, Timestamp};

    use super::*;
    use crate::{Draft, Step};

    #[test]
    fn the_level_rises_only_to_the_next_one_and_only_if_that_is_known() {
        let raise = |feature_level, level| {
            let cluster =
                Cluster { feature_level, ..Cluster::new(ClusterId::MIN, ClusterSpec::default()) };
            let actions = [Action::Create(cluster.into()), Action::Raise { level }];
            Draft::new(&State::default(), Timestamp::ZERO).add(Step::together(actions))
        };

        assert_eq!(raise(PREVIOUS, NEWEST), Ok(()));
        assert!(raise(PREVIOUS - 1, NEWEST).is_err());
        for level in [0, PREVIOUS, NEWEST, NEWEST + 1] {
            assert!(raise(NEWEST, level).is_err(), "{level}");
        }
    }
}
