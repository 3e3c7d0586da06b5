//! The clocks of a manager. No other module reads the system time.
//!
//! Certificates use the wall clock. Timers in the cluster state, such as restart delays and
//! heartbeats, use a [`MonotonicClock`]. It ignores changes of the system time, and is based on the
//! runtime's clock so that tests can simulate it. A leadership whose clock falls far behind the
//! wall clock ends, and the next one starts at the correct time.

use std::sync::Arc;
use std::time::{SystemTime, UNIX_EPOCH};

use tokio::time::Instant;
use types::Timestamp;

/// A wall clock, which operators and NTP may set. Tests supply a simulated one.
pub type WallClock = Arc<dyn Fn() -> Timestamp + Send + Sync>;

/// Returns the wall-clock time.
pub fn now() -> Timestamp {
    let since_epoch = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
    Timestamp(u64::try_from(since_epoch.as_nanos()).unwrap_or(u64::MAX))
}

/// Sleeps until `at`, or forever if it is `None`.
pub async fn sleep_until(at: Option<Instant>) {
    match at {
        Some(at) => tokio::time::sleep_until(at).await,
        None => std::future::pending().await,
    }
}

/// A clock that starts at a given time and never jumps.
#[derive(Debug, Clone, Copy)]
pub struct MonotonicClock {
    start: Timestamp,
    since: Instant,
}

impl MonotonicClock {
    /// Creates a clock that starts at `start`, regardless of the wall clock.
    pub fn at(start: Timestamp) -> Self {
        Self { start, since: Instant::now() }
    }

    /// Returns the time at which it started.
    pub fn start(&self) -> Timestamp {
        self.start
    }

    /// Returns the current time.
    pub fn now(&self) -> Timestamp {
        self.start.plus(self.since.elapsed())
    }

    /// Returns the instant at which this clock reaches `at`.
    pub fn instant(&self, at: Timestamp) -> Instant {
        self.since + at.since(self.start)
    }
}
