//! Detects a stalled disk or state machine, and transfers leadership away from it.
//!
//! Heartbeats wait for neither the disk nor the state machine, so followers cannot detect such a
//! stall in their leader. The leader monitors its own progress instead. See "Stalled leaders" in
//! `design/consensus.md`.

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
struct StallTimer {
    /// How far the work had come at the last tick: a write number or a log index.
    done: u64,
    ticks: u64,
}

impl StallTimer {
    fn tick(&mut self, done: u64, is_idle: bool) {
        assert!(done >= self.done, "work is never undone");
        self.ticks = if is_idle || done > self.done { 0 } else { self.ticks + 1 };
        self.done = done;
    }

    /// Whether the timer has expired, and no work was done since the last tick either.
    fn is_stalled(&self, done: u64) -> bool {
        self.ticks >= STALL_TICKS && self.done == done
    }
}

#[derive(Debug, Default)]
pub(crate) struct Watchdog {
    disk: StallTimer,
    apply: StallTimer,
    /// The end of the log when the wait began.
    last_index: u64,
    /// Ticks for which a quorum of others has had that entry.
    outrun_ticks: u64,
}

impl Consensus {
    /// Returns the current stall. Progress clears it immediately, so a client whose write succeeded
    /// does not see it.
    pub(crate) fn stall(&self) -> Option<Stall> {
        if self.watchdog.disk.is_stalled(self.outbox.durable_number()) {
            Some(Stall::Disk)
        } else if self.watchdog.apply.is_stalled(self.applied) {
            Some(Stall::Apply)
        } else {
            None
        }
    }

    /// Runs on every tick. A stalled leader transfers leadership if the others form a working
    /// quorum.
    pub(crate) fn watch_progress(&mut self) {
        let last_index = self.last_index();
        let watchdog = &mut self.watchdog;
        watchdog.disk.tick(self.outbox.durable_number(), self.outbox.is_durable());
        watchdog.apply.tick(self.applied, self.applied >= self.delivered);

        // Nothing is waiting, or the wait has only just begun.
        if watchdog.disk.ticks.max(watchdog.apply.ticks) <= 1 {
            watchdog.last_index = last_index;
            watchdog.outrun_ticks = 0;
            return;
        }

        let is_outrun = self.is_outrun();
        let watchdog = &mut self.watchdog;
        watchdog.outrun_ticks = if is_outrun { watchdog.outrun_ticks + 1 } else { 0 };
        if watchdog.outrun_ticks >= OUTRUN_TICKS && self.stall().is_some() {
            self.watchdog.outrun_ticks = 0;
            // A failed transfer is retried after the same delay.
            let _refused = self.transfer_leadership(None);
        }
    }

    /// Returns whether a quorum has written the entries that this leader is waiting for. The leader
    /// does not count itself, because its vote for a successor would also wait for its stalled
    /// disk.
    fn is_outrun(&self) -> bool {
        let has_written = |id: RaftId| {
            self.progress(id).is_some_and(|progress| {
                progress.active && progress.matched >= self.watchdog.last_index
            })
        };
        let other_voters = self.membership.voters.iter().filter(|id| **id != self.config.raft_id);
        other_voters.filter(|id| has_written(**id)).count() >= self.membership.quorum()
    }
}
