//! Measures the time in which the leader was listening.
//!
//! A leader whose machine is paused or starved hears no heartbeats, and must not hold that against
//! the nodes. The dispatcher therefore asks for an input at a fixed interval. A longer gap between
//! two inputs is a *stall*. Heartbeat deadlines are in *listening time*, which stands still during
//! stalls.

use std::time::Duration;

use types::Timestamp;

use crate::limits::LISTEN_INTERVAL_MAX;

/// A clock that advances only while the dispatcher runs.
#[derive(Debug)]
pub(crate) struct ListeningClock {
    last_input_at: Timestamp,
    /// The total length of all stalls.
    stalled: Duration,
}

impl ListeningClock {
    /// Returns a clock that shows `now`.
    pub(crate) fn new(now: Timestamp) -> Self {
        Self { last_input_at: now, stalled: Duration::ZERO }
    }

    /// Records an input, and returns the listening time. A stall is left out entirely, because it
    /// may have begun right after the previous input.
    pub(crate) fn advance(&mut self, now: Timestamp, heartbeat_period: Duration) -> Timestamp {
        let gap = now.since(self.last_input_at);
        if gap > interval(heartbeat_period) * 3 / 2 {
            self.stalled += gap;
        }

        self.last_input_at = now;
        now.minus(self.stalled)
    }

    /// Returns when the next input is needed on the way to a deadline in listening time.
    pub(crate) fn wake_at(&self, deadline: Timestamp, heartbeat_period: Duration) -> Timestamp {
        deadline.plus(self.stalled).min(self.last_input_at.plus(interval(heartbeat_period)))
    }
}

/// Returns the longest wait for an input. A stall that is too short to be noticed then uses up less
/// than half of the two periods by which a heartbeat may be late.
fn interval(heartbeat_period: Duration) -> Duration {
    (heartbeat_period / 2).min(LISTEN_INTERVAL_MAX)
}
