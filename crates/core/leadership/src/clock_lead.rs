//! Keeps the record of how far cluster time is ahead of the wall clock.
//!
//! The clock of a leadership is steady, so a leadership has one lead. If the wall clock is set
//! meanwhile, the new reading is believed for all of it. A new leadership continues from the last
//! write, and so has a smaller lead, which begins a new period. See `design/clocks.md`.

use std::time::Duration;

use cluster_state::State;
use types::clock::{ClockLead, current_lead};
use types::{Cluster, Timestamp};

/// Up to this difference, two clocks agree.
pub const AGREEMENT: Duration = Duration::from_secs(60);

/// A recorded lead is not changed for less than this.
const PRECISION: Duration = Duration::from_secs(2);

/// How long a leadership waits before it records a first lead. By then the nodes have reported
/// their clocks, which show whether that of the leader is the wrong one.
const DISCOVERY_DELAY: Duration = Duration::from_secs(12);

/// The most periods that are stored.
const PERIODS_MAX: usize = 32;

/// Simultaneous readings of the leader's clocks.
#[derive(Debug, Clone, Copy)]
pub struct Reading {
    /// The cluster time at which the leadership began.
    pub began: Timestamp,
    /// The cluster time.
    pub now: Timestamp,
    /// The time of the wall clock.
    pub wall: Timestamp,
}

/// Returns the cluster object with the lead that `reading` shows, if that differs from the record.
pub fn plan(state: &State, reading: Reading) -> Option<Cluster> {
    let cluster = state.cluster()?;
    let Reading { began, now, wall } = reading;

    // A leadership whose clock is behind is about to end, and the next one measures again.
    if wall.since(now) > AGREEMENT {
        return None;
    }

    let measured = now.since(wall);
    let lead = if measured > PRECISION { measured } else { Duration::ZERO };
    let recorded = current_lead(&cluster.clock_leads);
    if lead.abs_diff(recorded) <= PRECISION {
        return None;
    }

    let mut leads = cluster.clock_leads.clone();
    let since = if recorded.is_zero() {
        if lead <= AGREEMENT || now.since(began) < DISCOVERY_DELAY {
            return None;
        }

        // A period without a lead that begins in the future was recorded under the wrong clock.
        let start = start_of_new_lead(state, reading);
        match leads.pop_if(|last| last.since >= start) {
            Some(mistaken) => mistaken.since,
            None => start,
        }
    } else {
        let own = leads.pop_if(|last| last.measured_at > began);
        own.map_or(began, |own| own.since)
    };

    if lead.abs_diff(current_lead(&leads)) > PRECISION {
        leads.push(ClockLead { since, measured_at: now, lead });
    }
    drop_smallest_change(&mut leads);
    Some(Cluster { clock_leads: leads, ..Cluster::clone(cluster) })
}

/// Returns the earliest cluster time that is known to be ahead: what lies in the future, what this
/// leadership has written, and a task's status that its node has dated earlier by the same lead.
fn start_of_new_lead(state: &State, Reading { began, now, wall }: Reading) -> Timestamp {
    let lead = now.since(wall);
    let statuses = state.tasks().iter().map(|task| &task.status);
    let witnessed = statuses
        .filter(|status| status.applied_at.since(status.timestamp).abs_diff(lead) < AGREEMENT)
        .map(|status| status.applied_at.minus(Duration::from_nanos(1)));

    witnessed.fold(began.min(wall), Timestamp::min)
}

/// Bounds the record by merging the past period whose lead differs least from that before it.
fn drop_smallest_change(leads: &mut Vec<ClockLead>) {
    if leads.len() <= PERIODS_MAX {
        return;
    }

    let change = |index: &usize| leads[*index].lead.abs_diff(leads[index - 1].lead);
    if let Some(index) = (1..leads.len() - 1).min_by_key(change) {
        leads.remove(index);
    }
}

#[cfg(test)]
mod tests {
    use cluster_state::{Action, Step};
    use test_state::{commit, state_with};
    use types::{ClusterId, ClusterSpec, ServiceSpec, Task, TaskId};

    use super::*;

    const MINUTE: Duration = Duration::from_secs(60);
    const HOUR: Duration = Duration::from_secs(3_600);
    const DAY: Duration = Duration::from_secs(86_400);

    /// A single manager, whose wall clock may be wrong.
    struct Machine {
        state: State,
        true_time: Timestamp,
        /// How far the wall clock is ahead, in seconds.
        error: i64,
        began: Timestamp,
        now: Timestamp,
    }

    /// A write, with its cluster time and the time at which it really happened.
    #[derive(Debug, Clone, Copy)]
    struct Write {
        stamp: Timestamp,
        true_time: Timestamp,
    }

    impl Machine {
        fn new() -> Self {
            let start = Timestamp::from_secs(1_800_000_000);
            let cluster = Cluster::new(ClusterId::MIN, ClusterSpec::default());
            let state = state_with(start, [cluster.into()]);
            Self { state, true_time: start, error: 0, began: start, now: start }
        }

        fn wall(&self) -> Timestamp {
            Timestamp::from_secs(self.true_time.secs().saturating_add_signed(self.error))
        }

        fn set_clock(&mut self, days_ahead: i64) {
            self.error = days_ahead * 86_400;
        }

        fn store(&mut self, cluster: Cluster) {
            commit(&mut self.state, self.now, [Step::unguarded(Action::Update(cluster.into()))]);
        }

        /// Lets time pass, and takes a reading at its end.
        fn run(&mut self, time: Duration) {
            self.true_time = self.true_time.plus(time);
            self.now = self.now.plus(time);

            let reading = Reading { began: self.began, now: self.now, wall: self.wall() };
            if let Some(cluster) = plan(&self.state, reading) {
                self.store(cluster);
                assert_eq!(plan(&self.state, reading), None, "one write is enough");
            }
        }

        fn restart(&mut self, downtime: Duration) {
            self.true_time = self.true_time.plus(downtime);
            self.began = self.wall().max(self.state.time());
            self.now = self.began;
            self.run(MINUTE);
        }

        fn write(&mut self) -> Write {
            self.run(MINUTE);
            self.store(Cluster::clone(self.state.cluster().unwrap()));
            Write { stamp: self.state.time(), true_time: self.true_time }
        }

        /// Advances cluster time by a wrong clock, and returns a write from that time.
        fn jump(&mut self, days: i64) -> Write {
            self.set_clock(days);
            self.run(MINUTE);
            self.restart(Duration::ZERO);
            let write = self.write();
            self.set_clock(0);
            write
        }

        fn assert_true_dates(&self, writes: &[Write], tolerance: Duration) {
            for write in writes {
                let shown = self.state.wall_time(write.stamp);
                let error = shown.since(write.true_time).max(write.true_time.since(shown));
                assert!(error <= tolerance, "{write:?} is {error:?} off");
            }
        }
    }

    #[test]
    fn dates_are_true_after_jumps_corrections_and_restarts() {
        for is_corrected_while_off in [false, true] {
            let mut machine = Machine::new();
            let mut writes = vec![machine.write()];

            for days in [2, 5] {
                writes.push(machine.jump(days));
                if is_corrected_while_off {
                    machine.restart(Duration::ZERO);
                }
                writes.push(machine.write());
                machine.assert_true_dates(&writes, PRECISION);

                machine.run(HOUR);
                machine.restart(HOUR);
                writes.push(machine.write());
                machine.assert_true_dates(&writes, PRECISION);
            }

            // A long outage lets the wall clock catch up.
            machine.restart(10 * DAY);
            writes.push(machine.write());
            machine.assert_true_dates(&writes, PRECISION);
            assert_eq!(machine.state.cluster_time(machine.wall()), machine.wall());
        }
    }

    #[test]
    fn a_clock_that_was_set_back_leaves_no_record() {
        let mut machine = Machine::new();
        machine.set_clock(-2);
        machine.write();
        assert_eq!(machine.state.clock_leads().len(), 1);

        machine.set_clock(0);
        machine.run(MINUTE);
        assert_eq!(machine.state.clock_leads(), []);
    }

    #[test]
    fn the_status_of_a_task_shows_that_a_lead_is_older_than_its_length() {
        let mut machine = Machine::new();
        let wall = machine.true_time.plus(10 * DAY);
        let reported = Write { stamp: wall.minus(DAY), true_time: wall.minus(3 * DAY) };

        let mut task = Task::new(TaskId::MIN, ServiceSpec::default());
        task.status.timestamp = reported.true_time;
        task.status.applied_at = reported.stamp;
        commit(&mut machine.state, reported.stamp, [Step::unguarded(Action::Create(task.into()))]);

        machine.true_time = wall;
        machine.began = wall.plus(2 * DAY);
        machine.now = machine.began;
        let later = machine.write();
        machine.assert_true_dates(&[reported, later], PRECISION);
    }

    #[test]
    fn the_record_is_bounded_and_keeps_its_large_changes() {
        let mut machine = Machine::new();
        let mut writes = vec![machine.write(), machine.jump(30), machine.write()];
        for restart in 0..100 {
            machine.restart(if restart == 7 { DAY } else { Duration::from_secs(5) });
            writes.push(machine.write());
        }

        assert_eq!(machine.state.clock_leads().len(), PERIODS_MAX);
        machine.assert_true_dates(&writes, 10 * MINUTE);
    }
}
