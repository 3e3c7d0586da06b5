//! Chooses the managers that keep logs.

use std::collections::BTreeMap;
use std::time::Duration;

use cluster_state::Draft;
use control_base::error::ControlError;
use types::NodeId;
use types::kept_logs::KeptLogs;

const KEEPERS: usize = 2;

/// For how long a keeper may be unreachable. A reboot must not move the logs.
const ABSENCE_MAX: Duration = Duration::from_secs(600);

/// The leader's memory of since when each manager has been unreachable.
#[derive(Debug, Default)]
pub struct KeeperChoice {
    absent_since: BTreeMap<NodeId, Duration>,
}

impl KeeperChoice {
    /// Returns the keepers that the cluster should have. `is_reachable` has an entry for each
    /// manager, and `now` is a monotonic time.
    pub fn choose(
        &mut self,
        current: &[NodeId],
        is_reachable: &BTreeMap<NodeId, bool>,
        now: Duration,
    ) -> Vec<NodeId> {
        self.absent_since.retain(|node, _| is_reachable.get(node) == Some(&false));

        let mut staying = Vec::new();
        let mut spare = Vec::new();
        let mut lost = Vec::new();
        for (&node, &is_reachable) in is_reachable {
            let is_lost =
                !is_reachable && *self.absent_since.entry(node).or_insert(now) + ABSENCE_MAX <= now;
            if !current.contains(&node) {
                spare.extend(is_reachable.then_some(node));
            } else if is_lost {
                lost.push(node);
            } else {
                staying.push(node);
            }
        }

        let mut chosen = [staying, spare, lost].concat();
        chosen.truncate(KEEPERS);
        chosen.sort();
        chosen
    }
}

/// Stores the choice.
///
/// # Errors
/// If the cluster state rejects it.
pub fn appoint(draft: &mut Draft, keepers: Vec<NodeId>) -> Result<bool, ControlError> {
    let settings = KeptLogs { keepers, ..super::settings(draft.state()) };
    super::store(draft, settings)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn replaces_a_keeper_that_is_removed_or_absent_for_ten_minutes_in_a_row() {
        let [a, b, c] = [1, 2, 3].map(|id| NodeId::from_u128(id).unwrap());
        let mut choice = KeeperChoice::default();
        let mut choose = |current: &[NodeId], is_b_reachable, minutes: u64| {
            let managers = BTreeMap::from([(a, true), (b, is_b_reachable), (c, true)]);
            choice.choose(current, &managers, Duration::from_secs(minutes * 60))
        };

        assert_eq!(choose(&[], true, 0), [a, b]);
        assert_eq!(choose(&[a, b], false, 1), [a, b]);
        assert_eq!(choose(&[a, b], true, 9), [a, b]);
        assert_eq!(choose(&[a, b], false, 12), [a, b]);
        assert_eq!(choose(&[a, b], false, 22), [a, c]);
        assert_eq!(choose(&[a, c], true, 23), [a, c]);
        assert_eq!(choose(&[c, NodeId::from_u128(4).unwrap()], true, 24), [a, c]);
    }
}
