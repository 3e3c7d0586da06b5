//! The epoch of the cluster state, and the stored forms that need copy generations.

use types::generation::{Generation, ReportedGenerations};

use crate::action::Object;
use crate::state::State;

impl State {
    /// How often the cluster state was restored or forced.
    pub fn recoveries(&self) -> u64 {
        self.cluster().map_or(0, |cluster| cluster.recoveries)
    }

    /// Numbers the periods between recoveries, from 1. Claims and inventories of an earlier epoch
    /// may be out of date, because a recovery loses changes.
    pub fn epoch(&self) -> u64 {
        self.recoveries().saturating_add(1)
    }
}

/// Whether an object needs [`types::level::COPY_GENERATIONS`].
pub(crate) fn has_generations(object: &Object) -> bool {
    match object {
        Object::Cluster(cluster) => cluster.recoveries != 0,
        Object::Claim(claim) => claim.generation != Generation::default(),
        Object::Inventory(inventory) => inventory.generations != ReportedGenerations::default(),
        Object::Operation(operation) => {
            let mut snapshots = operation.outcome.snapshots.iter();
            snapshots.any(|snapshot| !snapshot.origin.is_empty())
        }
        _ => false,
    }
}

/// Whether an object needs [`types::level::RESUMED_COPIES`].
pub(crate) fn has_resumed_copies(object: &Object) -> bool {
    let Object::Inventory(inventory) = object else {
        return false;
    };
    inventory.generations.records.values().any(|record| record.resumed_in != 0)
}
