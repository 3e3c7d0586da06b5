//! Stalled and dead leaders, and removal notices after a forced new cluster.

use consensus::{LogPosition, STALL_TICKS, Stall, Status};

use super::*;

const STALL: usize = STALL_TICKS as usize;

impl Cluster {
    fn node(&mut self, n: u64) -> &mut Node {
        self.nodes.get_mut(&n).expect("it exists")
    }

    fn status(&mut self, n: u64) -> Status {
        self.node(n).consensus.status()
    }

    fn write(&mut self) {
        self.leader().propose(1, b"x");
        self.ticks(2);
    }

    fn send_removal_notice(&mut self, n: u64, fork: Option<LogPosition>) -> Removal {
        self.node(n).consensus.handle(Input::RemovalNotice { by: id(3), fork });
        self.status(n).removal
    }
}

#[test]
fn a_stalled_leader_steps_down_and_is_not_reelected() {
    for stall in [Stall::Disk, Stall::Apply] {
        let mut cluster = Cluster::new(3);
        cluster.node(1).hangs = Some(stall);
        cluster.write();
        cluster.ticks(STALL - 4);
        assert_eq!(cluster.status(1).role, Role::Leader, "slow is not stalled");
        cluster.ticks(6);
        assert_eq!(cluster.status(1).health.stall, Some(stall));
        assert_eq!(cluster.status(1).role, Role::Follower);
        cluster.write();
        assert_eq!(cluster.leader().answered(), [1]);
        let back = Input::TransferLeader { id: ProposalId(2), to: Some(id(1)) };
        cluster.leader().consensus.handle(back);
        cluster.ticks(STALL);
        assert_eq!(cluster.status(1).role, Role::Follower);
    }
}

#[test]
fn a_stalled_leader_stays_without_a_healthy_quorum() {
    for (voters, hung) in [(1, 1), (2, 1), (3, 2), (3, 3)] {
        let mut cluster = Cluster::new(voters);
        let term = cluster.status(1).term;
        (1..=hung).for_each(|n| cluster.node(n).hangs = Some(Stall::Disk));
        cluster.write();
        cluster.ticks(4 * STALL);
        let status = cluster.status(1);
        assert_eq!((status.role, status.term), (Role::Leader, term));
        assert_eq!(status.health.stall, Some(Stall::Disk));
    }
}

#[test]
fn a_stall_ends_with_the_first_progress_and_not_at_the_next_tick() {
    for stall in [Stall::Disk, Stall::Apply] {
        let mut cluster = Cluster::new(1);
        cluster.node(1).hangs = Some(stall);
        cluster.write();
        cluster.ticks(2 * STALL);
        assert_eq!(cluster.status(1).health.stall, Some(stall));
        cluster.node(1).hangs = None;
        cluster.node(1).propose(2, b"y");
        cluster.node(1).settle();
        assert_eq!(cluster.status(1).health.stall, None);
    }
}

#[test]
fn a_leader_that_is_gone_is_replaced_within_a_tick() {
    let mut cluster = Cluster::new(3);
    cluster.nodes.remove(&1);
    (2..=3).for_each(|n| cluster.node(n).consensus.handle(Input::PeerExited(id(1))));
    cluster.ticks(1);
    assert!(cluster.status(2).ready_term.is_some());
}

#[test]
fn a_false_exit_report_does_not_depose_the_leader() {
    let mut cluster = Cluster::new(3);
    let before = cluster.status(1);
    cluster.node(2).consensus.handle(Input::PeerExited(id(1)));
    cluster.ticks(3);
    assert_eq!(cluster.status(1), before);
    assert_eq!(cluster.status(2).leader, Some(id(1)));
}

#[test]
fn rejects_a_forced_removal_after_later_commits() {
    let mut cluster = Cluster::new(3);
    cluster.cut = vec![3];
    let (fork, _) = cluster.node(3).disk.end().unwrap();
    cluster.write();
    for n in [1, 2] {
        assert_eq!(
            cluster.send_removal_notice(n, None),
            Removal::No,
            "an older program names no entry"
        );
        assert_eq!(cluster.send_removal_notice(n, Some(fork)), Removal::No);
        assert_eq!(cluster.status(n).health.rival, Some(id(3)));
    }
    cluster.ticks(200);
    assert_eq!(cluster.status(1).health.rival, None, "it has been stopped");
}

#[test]
fn empty_election_entries_do_not_block_a_forced_removal() {
    let mut cluster = Cluster::new(3);
    cluster.write();
    cluster.cut = vec![3];
    let (fork, _) = cluster.node(3).disk.end().unwrap();
    let transfer = Input::TransferLeader { id: ProposalId(2), to: Some(id(2)) };
    cluster.leader().consensus.handle(transfer);
    cluster.ticks(3);
    assert!(cluster.node(2).consensus.commit_index() > fork.index);
    for n in [1, 2] {
        assert_eq!(cluster.send_removal_notice(n, Some(fork)), Removal::Done);
    }
}

#[test]
fn a_write_that_was_acknowledged_just_before_a_power_cut_is_kept_by_its_majority() {
    for (cut, end) in [(vec![3], Removal::No), (vec![2, 3], Removal::Done)] {
        let mut cluster = Cluster::new(3);
        cluster.cut = vec![3];
        let (fork, _) = cluster.node(3).disk.end().unwrap();
        cluster.leader().propose(1, b"x");
        cluster.settle();
        cluster.nodes = cluster.nodes.into_iter().map(|(n, node)| (n, node.restart())).collect();
        cluster.cut = cut;
        cluster.settle();
        assert!(cluster.node(1).consensus.commit_index() <= fork.index);
        assert_eq!(cluster.send_removal_notice(1, Some(fork)), Removal::No);
        cluster.ticks(7 * ELECTION_TICKS);
        assert_eq!(cluster.send_removal_notice(1, Some(fork)), end);
    }
}
