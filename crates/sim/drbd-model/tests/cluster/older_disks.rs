//! Machines that return with the disk of a snapshot, and the ordinary reboots that look the same.

use drbd_model::{Bug, Snapshot};
use types::Availability;
use types::replication::ReplicationState;

use crate::cases::{Pair, Verdict, check};
use crate::operator::VOLUMES;
use crate::world::{TICKS_PER_SEC, World};

/// The age of a snapshot that the sequence number does not always reveal, in seconds.
const YOUNG: u64 = 2;

/// The age of one that it must reveal.
const OLD: u64 = 10;

impl Pair {
    /// Takes a snapshot of a machine's disk, and lets the task write for a time.
    fn snapshot(&mut self, at: usize, secs: u64) -> Snapshot {
        let snapshot = self.world.fleet.snapshot(self.world.hosts[at].id).expect("it is a machine");
        assert_eq!(self.pass(secs), Ok(()));
        snapshot
    }

    fn reboot(&mut self, at: usize) {
        self.world.cut_power(at, self.world.tick + 3 * TICKS_PER_SEC);
    }

    fn restore(&mut self, at: usize, snapshot: &Snapshot) {
        self.reboot(at);
        self.world.fleet.restore(snapshot);
    }

    fn await_pair(&mut self) -> Verdict {
        self.pass(5)?;
        self.world.settle("it is paired again", World::is_healthy)
    }

    /// Checks that no task writes, and returns the cause and the hint of the volume's problem.
    fn await_operator(&mut self) -> Result<String, drbd_model::Violation> {
        self.pass(2)?;
        assert!(!self.world.is_serving(60)?, "an older disk serves");

        let group = self.world.replication_group().expect("it has a group");
        let status = volume_replication::status(self.world.state(), &group);
        assert_eq!(status.state, ReplicationState::Unavailable);
        let problem = status.problem.expect("it has a problem");
        Ok(format!("{}; {}", problem.cause, problem.hint))
    }

    /// Runs the command that a problem names, which must be for this machine.
    fn force(&mut self, problem: &str, at: usize) {
        let node = self.world.hosts[at].id;
        let command = format!("swarmctl volume promote {} {node} --force", VOLUMES[0]);
        assert!(problem.contains("older disk") && problem.contains(&command), "{problem}");
        assert!(self.world.promote(node, true));
    }

    fn accept_loss(&mut self) {
        VOLUMES.iter().for_each(|volume| self.world.fleet.accept_loss(volume));
    }
}

#[test]
fn a_restored_standby_gets_the_writes_since_its_snapshot() {
    check(Bug::TrustBitmap, |pair| {
        let snapshot = pair.snapshot(pair.standby, YOUNG);
        pair.restore(pair.standby, &snapshot);
        pair.await_pair()
    });
}

#[test]
fn a_restored_former_primary_gets_the_writes_since_its_snapshot() {
    check(Bug::TrustBitmap, |pair| {
        let snapshot = pair.snapshot(pair.primary, YOUNG);
        pair.restore(pair.primary, &snapshot);
        pair.await_pair()
    });
}

#[test]
fn a_restored_primary_is_overwritten_by_a_standby_that_cannot_take_over() {
    fn case(pair: &mut Pair, age: u64) -> Verdict {
        let [primary, standby] = [pair.primary, pair.standby].map(|at| pair.world.hosts[at].id);
        pair.world.set_availability(standby, Availability::Pause);
        let snapshot = pair.snapshot(pair.primary, age);

        pair.restore(pair.primary, &snapshot);
        pair.await_pair()?;

        assert_eq!(pair.world.replication_group().unwrap().spec.primary, primary);
        Ok(())
    }

    check(Bug::KeepRebootedPrimary, |pair| case(pair, YOUNG));
    check(Bug::KeepRebootedPrimary, |pair| case(pair, OLD));
}

#[test]
fn a_disk_from_a_time_with_one_copy_does_not_outrank_the_standby() {
    check(Bug::IgnoreSequence, |pair| {
        pair.world.cut_power(pair.standby, u64::MAX);
        pair.pass(30)?;
        let snapshot = pair.snapshot(pair.primary, YOUNG);
        pair.heal()?;

        pair.restore(pair.primary, &snapshot);
        pair.await_pair()
    });
}

#[test]
fn the_only_current_copy_serves_from_an_older_disk_only_after_each_forced_promotion() {
    check(Bug::IgnoreSequence, |pair| {
        pair.world.cut_power(pair.standby, u64::MAX);
        pair.pass(30)?;

        for _ in 0..2 {
            let snapshot = pair.snapshot(pair.primary, 3);
            pair.restore(pair.primary, &snapshot);
            let problem = pair.await_operator()?;

            pair.force(&problem, pair.primary);
            pair.accept_loss();
            assert!(pair.world.is_serving(30)?);
        }
        Ok(())
    });
}

#[test]
fn two_restored_copies_wait_for_an_operator() {
    check(Bug::IgnoreSequence, |pair| {
        let of_standby = pair.snapshot(pair.standby, YOUNG);
        let of_primary = pair.snapshot(pair.primary, OLD);
        pair.restore(pair.standby, &of_standby);
        pair.restore(pair.primary, &of_primary);

        let problem = pair.await_operator()?;
        assert!(problem.contains("and so has node"), "{problem}");
        pair.force(&problem, pair.primary);
        pair.accept_loss();
        Ok(())
    });
}

#[test]
fn the_operator_is_sent_to_the_rebooted_standby_of_a_restored_primary() {
    check(Bug::IgnoreSequence, |pair| {
        let snapshot = pair.snapshot(pair.primary, OLD);
        pair.reboot(pair.standby);
        pair.restore(pair.primary, &snapshot);

        let problem = pair.await_operator()?;
        pair.force(&problem, pair.standby);
        Ok(())
    });
}

#[test]
fn ordinary_reboots_need_no_operator() {
    for seed in 0..2 {
        let mut pair = Pair::new(seed, None);
        let [primary, standby] = [pair.primary, pair.standby];
        pair.world.set_availability(pair.world.hosts[standby].id, Availability::Pause);

        for machines in [&[standby][..], &[primary], &[primary, standby]] {
            machines.iter().for_each(|at| pair.reboot(*at));
            assert_eq!(pair.await_pair(), Ok(()));
            assert_eq!(pair.world.audit(), Ok(()));
        }
    }
}
