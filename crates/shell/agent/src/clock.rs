//! A monotonic clock: the wall time at startup plus the elapsed time. Timestamps for the managers
//! are converted to the current wall clock, which may have been adjusted since.

use std::time::{Duration, SystemTime, UNIX_EPOCH};

use tokio::time::Instant;
use types::Timestamp;

/// A clock of one agent.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Clock {
    wall_at_start: Timestamp,
    start: Instant,
}

impl Clock {
    pub(crate) fn start() -> Self {
        Self { wall_at_start: wall_clock(), start: Instant::now() }
    }

    pub(crate) fn now(&self) -> Timestamp {
        self.wall_at_start.plus(self.start.elapsed())
    }

    /// Converts a timestamp of this clock to the current wall clock. Timestamps from before the
    /// start, or from managers, are unchanged.
    pub(crate) fn corrected(&self, time: Timestamp) -> Timestamp {
        self.on_wall_clock(wall_clock(), time)
    }

    fn on_wall_clock(&self, wall: Timestamp, time: Timestamp) -> Timestamp {
        let now = self.now();
        if time < self.wall_at_start || time > now {
            return time;
        }
        wall.minus(now.since(time))
    }

    /// Returns the instant at which the clock reaches `time`, at most one day ahead.
    pub(crate) fn instant(&self, time: Timestamp) -> Instant {
        const HORIZON: Duration = Duration::from_secs(24 * 3600);
        let now = self.now();
        Instant::now() + time.since(now).min(HORIZON)
    }
}

/// Returns the time of the wall clock.
pub(crate) fn wall_clock() -> Timestamp {
    let since_epoch = SystemTime::now().duration_since(UNIX_EPOCH);
    Timestamp::ZERO.plus(since_epoch.unwrap_or_default())
}

#[cfg(test)]
mod tests {
    use super::*;
    use tokio::time::advance;

    #[tokio::test(start_paused = true)]
    async fn converts_timestamps_to_the_adjusted_wall_clock() {
        let clock = Clock { wall_at_start: Timestamp::from_secs(100), start: Instant::now() };
        advance(Duration::from_secs(5)).await;
        let time = clock.now();
        advance(Duration::from_secs(2)).await;
        let wall = Timestamp::from_secs(9_000);
        assert_eq!(clock.on_wall_clock(wall, time), Timestamp::from_secs(8_998));
        for foreign in [Timestamp::ZERO, Timestamp::from_secs(8_000)] {
            assert_eq!(clock.on_wall_clock(wall, foreign), foreign);
        }
    }
}
