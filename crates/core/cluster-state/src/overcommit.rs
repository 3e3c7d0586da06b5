//! The cluster's ratios of overcommitment.

use types::capacity::{HIGHEST_OVERCOMMIT_LABEL, OVERCOMMIT_LABEL, Overcommit};

use crate::State;

impl State {
    /// Returns the ratio by which tasks are placed.
    pub fn overcommit(&self) -> Overcommit {
        self.overcommit_in(OVERCOMMIT_LABEL)
    }

    /// Returns the highest ratio by which a task may have been placed.
    pub fn highest_overcommit(&self) -> Overcommit {
        self.overcommit().max(self.overcommit_in(HIGHEST_OVERCOMMIT_LABEL))
    }

    fn overcommit_in(&self, label: &str) -> Overcommit {
        self.cluster()
            .map_or_default(|cluster| Overcommit::of(&cluster.spec.annotations.labels, label))
    }
}
