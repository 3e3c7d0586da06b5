//! The condition between ready and down.
//!
//! An *impaired* node keeps its running tasks and their traffic, but gets a new task only if no
//! other node fits. Its state stays `Ready`. The node reports what it observes of its engine and
//! its machine in [engine labels](crate::EngineLabel), and the leader records its [`Outages`]. See
//! "Impaired nodes" in `design/scheduling.md`.

use std::time::Duration;

use crate::{Node, NodeState, Timestamp};

/// How long a node stays impaired after its last symptom.
pub const RECOVERY_TIME: Duration = Duration::from_secs(5 * 60);

/// A node that goes down this often within [`OUTAGE_WINDOW`] is impaired when it returns.
const OUTAGES_MIN: usize = 3;

const OUTAGE_WINDOW: Duration = Duration::from_secs(60 * 60);

const FLAPS: &str = "it was down three times within an hour";

/// The latest times at which a node went down unexpectedly.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Outages {
    /// When each began, oldest first. There are at most three.
    pub began_at: Vec<Timestamp>,
    /// When the node returned, for as long as its outages make it impaired.
    pub flapping_since: Option<Timestamp>,
}

impl Outages {
    /// Records that the node has gone down.
    pub fn record_start(&mut self, now: Timestamp) {
        self.began_at.push(now);
        let excess = self.began_at.len().saturating_sub(OUTAGES_MIN);
        self.began_at.drain(..excess);
    }

    /// Records that the node has returned.
    pub fn record_end(&mut self, now: Timestamp) {
        let recent = self.began_at.iter().filter(|start| now.since(**start) <= OUTAGE_WINDOW);
        self.flapping_since = (recent.count() >= OUTAGES_MIN).then_some(now);
    }

    /// Whether a node that flapped has since been up for long enough. A return that lies far in the
    /// future was recorded by a wrong clock, and must not prolong the condition.
    pub fn has_recovered(&self, now: Timestamp) -> bool {
        let distance = |returned_at: Timestamp| now.since(returned_at).max(returned_at.since(now));
        self.flapping_since.map(distance).is_some_and(|time| time >= RECOVERY_TIME)
    }
}

impl Node {
    /// Returns the reasons why the node is impaired. A node that is down has none, because its
    /// reports are stale.
    pub fn impairments(&self) -> impl Iterator<Item = &str> {
        let reasons = if self.status.state == NodeState::Down {
            [None; 3]
        } else {
            let conditions = self.conditions();
            let flaps = self.outages.flapping_since.map(|_| FLAPS);
            [conditions.engine_impairment(), conditions.machine_impairment(), flaps]
        };
        reasons.into_iter().flatten()
    }

    /// Whether the node is impaired.
    pub fn is_impaired(&self) -> bool {
        self.impairments().next().is_some()
    }

    /// Returns all reasons why the node is impaired in one line, or `None` if it is not.
    pub fn impairment(&self) -> Option<String> {
        let reasons: Vec<_> = self.impairments().collect();
        (!reasons.is_empty()).then(|| reasons.join("; "))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{NodeId, NodeSpec};

    fn minute(minutes: u64) -> Timestamp {
        Timestamp::from_secs(60 * minutes)
    }

    /// Returns the record after outages that begin at these minutes, and last for one.
    fn after(starts: impl IntoIterator<Item = u64>) -> Outages {
        let mut outages = Outages::default();
        for start in starts {
            outages.record_start(minute(start));
            outages.record_end(minute(start + 1));
        }
        outages
    }

    #[test]
    fn only_three_outages_within_an_hour_impair_a_node() {
        assert_eq!(after([1, 2]).flapping_since, None);
        assert_eq!(after([1, 40, 70]).flapping_since, None);
        assert_eq!(after([1, 40, 70, 80]).flapping_since, Some(minute(81)));
    }

    #[test]
    fn a_node_that_flaps_for_an_hour_recovers_five_minutes_after_its_last_return() {
        let outages = after((1..=60).step_by(2));

        assert_eq!(outages.began_at.len(), 3);
        assert!(!outages.has_recovered(minute(64)));
        assert!(outages.has_recovered(minute(65)));
    }

    #[test]
    fn a_clock_that_was_ahead_does_not_prolong_the_condition() {
        let outages = after([601, 603, 605]);

        assert!(!outages.has_recovered(minute(605)));
        assert!(outages.has_recovered(minute(10)));
    }

    #[test]
    fn a_node_that_is_down_is_not_impaired() {
        let mut node = Node::new(NodeId::MIN, NodeSpec::default());
        node.outages = after([1, 3, 5]);

        node.status.state = NodeState::Ready;
        assert_eq!(node.impairment().as_deref(), Some(FLAPS));

        node.status.state = NodeState::Down;
        assert_eq!(node.impairment(), None);
    }
}
