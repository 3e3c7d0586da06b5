//! Lengthens the election timeout while elections repeat.
//!
//! One election suggests that a leader has died. Several in a row suggest lossy links or slow
//! machines, on which each further election only interrupts writes. See "Timing" in
//! `design/consensus.md`.

use crate::config::{ELECTION_TICKS, TICK_MS};

/// An election within this many ticks of the previous one doubles the timeout: a minute.
pub const REPEATED_ELECTION_TICKS: u64 = 60_000 / TICK_MS;

/// Ticks without an election after which the usual timeout applies again: five minutes.
pub const QUIET_TICKS: u64 = 5 * REPEATED_ELECTION_TICKS;

/// The largest factor, with which the timeout is 3.2 to 6 s.
const FACTOR_MAX: u64 = 4;

/// The elections that one member has seen, and how much they slow down its election timer.
#[derive(Debug)]
pub(crate) struct Patience {
    factor: u64,
    last_contact: Option<Contact>,
    /// The tick of the last election that followed the silence of a leader.
    last_election: Option<u64>,
}

/// A sign of life from a leader, which may be this member.
#[derive(Debug, Clone, Copy)]
struct Contact {
    term: u64,
    tick: u64,
}

impl Patience {
    pub(crate) fn new() -> Self {
        Self { factor: 1, last_contact: None, last_election: None }
    }

    /// Returns how many ticks make one step of the election timer.
    pub(crate) fn factor(&self, tick: u64) -> u64 {
        let is_quiet = self.last_election.is_none_or(|last| tick - last >= QUIET_TICKS);
        if is_quiet { 1 } else { self.factor }
    }

    /// Records that the leader of `term` is alive. A new leader that follows at once, after a
    /// transfer or the exit of a process, says nothing about the timeout.
    pub(crate) fn record_leader(&mut self, term: u64, tick: u64) {
        let previous = self.last_contact.replace(Contact { term, tick });
        let follows_silence = previous.is_some_and(|previous| {
            previous.term < term && tick - previous.tick >= ELECTION_TICKS as u64
        });
        if !follows_silence {
            return;
        }

        let is_repeated =
            self.last_election.is_some_and(|last| tick - last <= REPEATED_ELECTION_TICKS);
        let factor = self.factor(tick);
        self.factor = if is_repeated { FACTOR_MAX.min(2 * factor) } else { factor };
        self.last_election = Some(tick);
    }
}
