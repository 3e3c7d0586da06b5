//! The epoch of the cluster state.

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
