//! The figures of replicated volumes, for metrics.

use cluster_state::State;
use types::replication::{GroupPhase, ReplicationState};

/// What is measured about one replicated volume.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Figures<'a> {
    /// The name of the volume.
    pub volume: &'a str,
    /// The state of its group, as in `volume replication ls`.
    pub state: &'static str,
    /// How many copies are known to be current on nodes that are up.
    pub current_copies: usize,
    /// Whether its tasks would start on the standby.
    pub can_fail_over: bool,
    /// The progress of the standby's rebuild, while there is one.
    pub rebuild_percent: Option<u32>,
}

/// Returns the figures of all replicated volumes.
pub fn figures(state: &State) -> Vec<Figures<'_>> {
    let mut figures = Vec::new();
    let groups = state.replication_groups().iter();
    for group in groups.filter(|group| group.spec.phase != GroupPhase::Deleting) {
        let status = volume_replication::status(state, group);
        let has_standby = group.spec.standby.is_some_and(|node| !state.is_node_lost(node));
        let current_copies = match status.state {
            ReplicationState::Replicated | ReplicationState::Switching => {
                1 + usize::from(has_standby)
            }
            ReplicationState::Degraded | ReplicationState::Syncing => 1,
            ReplicationState::Creating | ReplicationState::Unavailable => 0,
        };
        let rebuild_percent =
            if status.state == ReplicationState::Syncing { status.percent } else { None };

        figures.extend(group.spec.volumes.keys().map(|volume| Figures {
            volume,
            state: status.state.name(),
            current_copies,
            can_fail_over: status.can_fail_over,
            rebuild_percent,
        }));
    }
    figures
}
