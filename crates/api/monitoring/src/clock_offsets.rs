//! Compares the wall clocks of the nodes, which they report with their heartbeats.
//!
//! No clock is known to be right, so the one in the middle counts. A leader whose own clock is
//! wrong is therefore named like any other node. See `design/clocks.md`.

use std::collections::BTreeMap;
use std::time::Duration;

use cluster_state::State;
use leadership::clock_lead::AGREEMENT;
use types::{NodeId, NodeState, Timestamp};
use wire::swarm::v1::Problem;

use super::problem::problem;

const KIND: &str = "clock-offset";

/// A larger offset is a problem.
const OFFSET_MAX: Duration = Duration::from_secs(5 * 60);

/// The most nodes that are named.
const PROBLEMS_MAX: usize = 100;

/// How far the clock of each node is from that of the leader.
#[derive(Debug, Default)]
pub struct ClockOffsets {
    /// Negative for a clock that is behind.
    seconds_ahead: BTreeMap<NodeId, i64>,
}

#[derive(Debug, Clone, Copy)]
struct Offset {
    node: NodeId,
    seconds_ahead: i64,
}

impl ClockOffsets {
    /// Records the time that a node has reported when the leader's wall clock showed `wall`.
    pub fn record(&mut self, node: NodeId, reported: Timestamp, wall: Timestamp) {
        let seconds_ahead = reported.secs().cast_signed() - wall.secs().cast_signed();
        self.seconds_ahead.insert(node, seconds_ahead);
    }

    /// Forgets the nodes that no longer report.
    pub fn forget_absent(&mut self, state: &State) {
        let is_ready = |id: &NodeId| {
            state.nodes().get(*id).is_some_and(|node| node.status.state == NodeState::Ready)
        };
        self.seconds_ahead.retain(|id, _| is_ready(id));
    }

    /// Returns whether most nodes contradict the leader's clock.
    pub fn is_leader_wrong(&self, leader: NodeId) -> bool {
        self.reference(leader).seconds_ahead.unsigned_abs() > AGREEMENT.as_secs()
    }

    /// Returns a problem for each node whose clock is far from the reference.
    pub fn problems(&self, state: &State, leader: NodeId) -> Vec<Problem> {
        let reference = self.reference(leader);
        let describe = |offset: Offset| {
            let seconds_ahead = offset.seconds_ahead - reference.seconds_ahead;
            let distance = Duration::from_secs(seconds_ahead.unsigned_abs());
            if distance <= OFFSET_MAX {
                return None;
            }

            let name = state.node_name(offset.node);
            let text = format!(
                "the clock of node {name} is {} {} that of node {}\n\
                 hint: synchronize both clocks, for example with `timedatectl set-ntp true`",
                in_words(distance),
                if seconds_ahead > 0 { "ahead of" } else { "behind" },
                state.node_name(reference.node)
            );
            Some(problem(KIND, false, ("node", &name), &text))
        };
        self.all(leader).filter_map(describe).take(PROBLEMS_MAX).collect()
    }

    fn all(&self, leader: NodeId) -> impl Iterator<Item = Offset> {
        let others = self.seconds_ahead.iter().filter(move |(node, _)| **node != leader);
        let others = others.map(|(&node, &seconds_ahead)| Offset { node, seconds_ahead });
        others.chain([Offset { node: leader, seconds_ahead: 0 }])
    }

    /// Returns the median. Of two, it is the one that is closer to the leader's clock.
    fn reference(&self, leader: NodeId) -> Offset {
        let mut all: Vec<_> = self.all(leader).collect();
        all.sort_by_key(|offset| offset.seconds_ahead);

        let lower = all[(all.len() - 1) / 2];
        let upper = all[all.len() / 2];
        std::cmp::min_by_key(lower, upper, |offset| offset.seconds_ahead.unsigned_abs())
    }
}

/// Rounds a duration of over five minutes, so that a message does not change with each heartbeat.
fn in_words(length: Duration) -> String {
    let minutes = (length.as_secs() + 30) / 60;
    let hours = (minutes + 30) / 60;
    match hours {
        0..=2 => format!("{minutes} minutes"),
        3..48 => format!("{hours} hours"),
        _ => format!("{} days", (hours + 12) / 24),
    }
}

#[cfg(test)]
mod tests {
    use test_state::{node_id, state_with};

    use super::*;

    const WALL: Timestamp = Timestamp(1_800_000_000_000_000_000);
    const DAY: i64 = 86_400;

    /// Node 1 leads, and the nodes from 2 on have these offsets.
    fn offsets(seconds_ahead: &[i64]) -> ClockOffsets {
        let mut offsets = ClockOffsets::default();
        for (number, ahead) in (2..).zip(seconds_ahead) {
            let reported = Timestamp::from_secs(WALL.secs().saturating_add_signed(*ahead));
            offsets.record(node_id(number), reported, WALL);
        }
        offsets
    }

    #[test]
    fn the_node_that_differs_from_most_by_over_five_minutes_is_named() {
        let state = state_with(WALL, []);
        for (reported, wrong_node, words) in [
            (&[0, 300, -300][..], None, ""),
            (&[0, 301], Some(3), "5 minutes ahead of"),
            (&[-4 * 3_600], Some(2), "4 hours behind"),
            (&[-2 * DAY, 1 - 2 * DAY], Some(1), "2 days ahead of"),
        ] {
            let offsets = offsets(reported);
            let problems = offsets.problems(&state, node_id(1));

            let named: Vec<_> = problems.iter().map(|found| found.object_name.clone()).collect();
            let expected = wrong_node.map(|number| state.node_name(node_id(number)));
            assert_eq!(named, Vec::from_iter(expected), "{reported:?}");
            assert!(problems.iter().all(|found| found.message.contains(words)), "{problems:?}");
            assert_eq!(offsets.is_leader_wrong(node_id(1)), wrong_node == Some(1));
        }
    }

    #[test]
    fn a_node_that_is_gone_has_no_offset() {
        let state = state_with(WALL, []);
        let mut offsets = offsets(&[DAY]);
        offsets.forget_absent(&state);
        assert_eq!(offsets.problems(&state, node_id(1)), []);
    }
}
