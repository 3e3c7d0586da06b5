//! Repeated elections lengthen the election timeout.

use consensus::{QUIET_TICKS, REPEATED_ELECTION_TICKS};

use super::*;

/// The most ticks until an election begins with the usual timeout.
const USUAL_MAX: usize = 2 * ELECTION_TICKS;

impl Cluster {
    fn leader_id(&mut self) -> u64 {
        self.leader().consensus.status().raft_id.get()
    }

    /// Cuts the leader off until it is replaced, for at most `ticks`. Returns when the election
    /// began, which does not depend on whether the vote is split.
    fn cut_leader(&mut self, ticks: usize) -> Option<usize> {
        let term = self.leader().term();
        self.cut = vec![self.leader_id()];

        let mut began = None;
        for tick in 1..=ticks {
            self.ticks(1);
            if self.nodes.values().any(|node| node.term() > term) {
                began.get_or_insert(tick);
            }
            if self.nodes.values().any(|node| node.consensus.status().ready_term > Some(term)) {
                break;
            }
        }

        self.cut.clear();
        self.ticks(10 * ELECTION_TICKS);
        began
    }

    fn fail_over(&mut self) -> usize {
        self.cut_leader(40 * ELECTION_TICKS).expect("another member is elected")
    }
}

#[test]
fn repeated_elections_lengthen_the_timeout_until_five_minutes_are_quiet() {
    let mut cluster = Cluster::new(3);
    assert!(cluster.fail_over() <= USUAL_MAX);
    assert!(cluster.fail_over() <= USUAL_MAX);
    for _ in 0..6 {
        assert!(cluster.fail_over() <= 4 * USUAL_MAX);
    }

    let term = cluster.leader().term();
    assert_eq!(cluster.cut_leader(3 * ELECTION_TICKS), None);
    assert_eq!(cluster.leader().term(), term, "the leader has not stepped down either");

    cluster.ticks(QUIET_TICKS as usize);
    assert!(cluster.fail_over() <= USUAL_MAX);
}

#[test]
fn elections_that_are_over_a_minute_apart_stay_fast() {
    let mut cluster = Cluster::new(3);
    for _ in 0..6 {
        assert!(cluster.fail_over() <= USUAL_MAX);
        cluster.ticks(REPEATED_ELECTION_TICKS as usize);
    }
}

#[test]
fn transfers_do_not_lengthen_the_timeout() {
    let mut cluster = Cluster::new(3);
    for _ in 0..6 {
        let to = Some(id(cluster.leader_id() % 3 + 1));
        cluster.leader().consensus.handle(Input::TransferLeader { id: ProposalId(2), to });
        cluster.ticks(2 * ELECTION_TICKS);
    }
    assert!(cluster.fail_over() <= USUAL_MAX);
}

#[test]
fn a_leader_whose_process_exits_is_replaced_at_once_whatever_the_timeout() {
    let mut cluster = Cluster::new(3);
    for _ in 0..6 {
        cluster.fail_over();
    }

    let leader = cluster.leader_id();
    cluster.nodes.remove(&leader);
    for node in cluster.nodes.values_mut() {
        node.consensus.handle(Input::PeerExited(id(leader)));
    }
    cluster.ticks(1);
    assert_ne!(cluster.leader_id(), leader);
}
