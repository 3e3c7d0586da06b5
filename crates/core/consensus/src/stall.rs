//! Who cannot work does not lead.
//!
//! Heartbeats wait neither for the disk nor for the state machine, so followers cannot tell when
//! one of them hangs in their leader. The leader watches its own progress instead.

use crate::member::Consensus;
use crate::types::{RaftId, Stall};

/// Ticks without progress after which a member counts as stalled: far more than a busy disk takes
/// for a sync, and less than a client waits.
pub const STALL_TICKS: u64 = 20;

/// Ticks for which others must have had what the leader still waits for. Where all disks are
/// equally slow an election only makes things worse.
const OUTRUN_TICKS: u64 = 10;

/// For how long a counter has stood still while work was waiting.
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
    /// What hangs. Progress ends it at once: who is told of a write must not hear of a stall.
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

    /// Once a tick: a stalled leader gives way if the others can do without it.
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
            // A transfer that does not come about is tried again after the same wait.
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
