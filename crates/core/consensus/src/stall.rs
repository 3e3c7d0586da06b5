//! Detects a stalled disk or state machine, and transfers leadership away from it.
//!
//! Heartbeats wait for neither, so followers cannot detect such a stall in their leader. The leader
//! monitors its own progress instead.

use crate::member::Consensus;
use crate::types::{RaftId, Stall};

/// Ticks without progress after which a member counts as stalled: far more than a busy disk takes
/// for a sync, and less than a client waits.
pub const STALL_TICKS: u64 = 20;

/// Ticks for which the other voters must be ahead of a stalled leader before it transfers
/// leadership. If all disks are equally slow, an election does not help.
const OUTRUN_TICKS: u64 = 10;

/// Counts the ticks for which pending work has made no progress.
#[derive(Debug, Default)]
struct Wait {
    done: u64,
    ticks: u64,
}

impl Wait {
    fn tick(&mut self, done: u64, is_idle: bool) {
        assert!(done >= self.done, "work is never undone");
        self.ticks = if is_idle || done > self.done {
            0
        } else {
            self.ticks + 1
        };
        self.done = done;
    }
}

#[derive(Debug, Default)]
pub(crate) struct Watchdog {
    disk: Wait,
    apply: Wait,
    /// The end of the log when the wait began.
    last_index: u64,
    /// Ticks for which a quorum of others has had that entry.
    outrun_ticks: u64,
}

impl Consensus {
    /// Returns the current stall. Progress clears it immediately, so a client whose write succeeded
    /// does not see it.
    pub(crate) fn stall(&self) -> Option<Stall> {
        let dog = &self.watchdog;
        let waits = [
            (&dog.disk, self.outbox.durable_number(), Stall::Disk),
            (&dog.apply, self.applied, Stall::Apply),
        ];
        waits.into_iter().find_map(|(wait, done, stall)| {
            (wait.ticks >= STALL_TICKS && wait.done == done).then_some(stall)
        })
    }

    /// Runs on every tick. A stalled leader transfers leadership if the others form a working
    /// quorum.
    pub(crate) fn watch_progress(&mut self) {
        let last_index = self.last_index();
        let dog = &mut self.watchdog;
        dog.disk
            .tick(self.outbox.durable_number(), self.outbox.is_durable());
        dog.apply
            .tick(self.applied, self.applied >= self.handed_out);
        if dog.disk.ticks.max(dog.apply.ticks) <= 1 {
            (dog.last_index, dog.outrun_ticks) = (last_index, 0);
            return;
        }
        let is_outrun = self.is_outrun();
        let dog = &mut self.watchdog;
        dog.outrun_ticks = if is_outrun { dog.outrun_ticks + 1 } else { 0 };
        if dog.outrun_ticks >= OUTRUN_TICKS && self.stall().is_some() {
            self.watchdog.outrun_ticks = 0;
            // A failed transfer is retried after the same delay.
            let _refused = self.transfer(None);
        }
    }

    /// Whether a quorum has written what this leader waits for. It does not count itself: its vote
    /// for a successor would wait for its disk as well.
    fn is_outrun(&self) -> bool {
        let has_written = |id: &&RaftId| {
            let progress = self.progress(**id).filter(|_| **id != self.config.raft_id);
            progress.is_some_and(|p| p.active && p.matched >= self.watchdog.last_index)
        };
        self.membership.voters.iter().filter(has_written).count() >= self.membership.quorum()
    }
}
