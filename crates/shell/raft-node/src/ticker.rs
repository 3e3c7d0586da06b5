//! Schedules the ticks of the raft thread.
//!
//! A follower wakes for each heartbeat anyway, so it takes its ticks then, and its timer fires only
//! if a heartbeat is missing. Raft sees the same sequence of ticks and messages either way, and an
//! election timeout expires at the same time.

use std::time::Duration;

use tokio::time::Instant;

/// For how many periods a heartbeat defers the timer. With less than two, tokio would still wake
/// the thread, up to 64 ms early, to sort its timers.
const DEFERRED_PERIODS: u32 = 2;

/// A timer that fires later than this shows that the thread could not run.
const LATENESS_MAX: Duration = Duration::from_millis(5);

#[derive(Debug)]
pub(crate) struct Ticker {
    period: Duration,
    next_tick: Instant,
    deferred_until: Option<Instant>,
}

impl Ticker {
    /// Creates a ticker whose first tick is due at once.
    pub(crate) fn new(period: Duration, now: Instant) -> Self {
        assert!(!period.is_zero(), "a tick takes time");
        Self { period, next_tick: now, deferred_until: None }
    }

    /// Returns when the thread must wake if no input arrives.
    pub(crate) fn deadline(&self) -> Instant {
        self.deferred_until.map_or(self.next_tick, |until| until.max(self.next_tick))
    }

    /// Returns the number of ticks that precede an input at `now`, and ends a deferral.
    pub(crate) fn take_due(&mut self, now: Instant) -> u32 {
        let deadline = self.deadline();
        self.resume();

        let mut count = 0;
        while self.next_tick <= now.min(deadline) {
            self.next_tick += self.period;
            count += 1;
        }

        // Catching up on missed ticks after a pause would start a needless election.
        if now > deadline + LATENESS_MAX {
            self.next_tick += now - deadline;
        }
        count
    }

    /// Lets the next ticks wait for the heartbeat that follows the one at `now`.
    pub(crate) fn defer(&mut self, now: Instant) {
        self.deferred_until = Some(now + self.period * DEFERRED_PERIODS);
    }

    /// Makes the next tick punctual.
    pub(crate) fn resume(&mut self) {
        self.deferred_until = None;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const PERIOD: Duration = Duration::from_millis(100);

    /// Returns a follower's ticker and the time of its last heartbeat, 30 ms after a tick.
    fn after_heartbeat() -> (Ticker, Instant) {
        let start = Instant::now();
        let mut ticker = Ticker::new(PERIOD, start);
        assert_eq!(ticker.take_due(start), 1);

        let heartbeat = start + Duration::from_millis(30);
        assert_eq!(ticker.take_due(heartbeat), 0);
        ticker.defer(heartbeat);
        (ticker, heartbeat)
    }

    #[test]
    fn heartbeats_bring_every_tick_without_the_timer() {
        let (mut ticker, mut heartbeat) = after_heartbeat();
        for _ in 0..20 {
            heartbeat += PERIOD;
            assert!(ticker.deadline() > heartbeat + Duration::from_millis(64));
            assert_eq!(ticker.take_due(heartbeat), 1);
            ticker.defer(heartbeat);
        }
    }

    #[test]
    fn an_election_timeout_expires_on_time() {
        let (mut ticker, heartbeat) = after_heartbeat();
        let (mut count, mut now) = (0, heartbeat);
        for _ in 0..7 {
            now = ticker.deadline();
            count += ticker.take_due(now);
        }
        assert_eq!((count, now - heartbeat), (8, Duration::from_millis(770)));
    }

    #[test]
    fn another_input_makes_the_next_tick_punctual() {
        let (mut ticker, heartbeat) = after_heartbeat();
        assert_eq!(ticker.take_due(heartbeat + Duration::from_millis(10)), 0);
        assert_eq!(ticker.deadline() - heartbeat, Duration::from_millis(70));
    }

    #[test]
    fn the_ticks_of_a_pause_are_dropped() {
        let (mut ticker, heartbeat) = after_heartbeat();
        let now = heartbeat + Duration::from_secs(8);
        assert_eq!(ticker.take_due(now), DEFERRED_PERIODS);
        assert_eq!(ticker.deadline() - now, Duration::from_millis(70));

        assert_eq!(ticker.take_due(now + Duration::from_secs(8)), 1);
    }
}
