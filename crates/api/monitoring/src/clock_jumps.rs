//! Notices that the wall clock has jumped, by comparing it with a monotonic one.

use std::time::Duration;

use types::Timestamp;

/// Smaller steps are ordinary corrections.
const JUMP_SECS_MIN: u64 = 60;

/// For how long a jump is reported.
const REPORT_TIME: Duration = Duration::from_secs(3_600);

/// The recent jump of one machine's clock.
#[derive(Debug, Default)]
pub struct ClockJumps {
    /// The wall-clock time minus the monotonic time, at the last check.
    origin: Option<Timestamp>,
    jump_secs: Option<i64>,
    jumped_at: Duration,
}

impl ClockJumps {
    /// Compares two readings that were taken together.
    pub fn check(&mut self, wall: Timestamp, uptime: Duration) {
        let origin = wall.minus(uptime);
        let before = self.origin.replace(origin).unwrap_or(origin);

        let step = origin.secs().cast_signed() - before.secs().cast_signed();
        if step.unsigned_abs() >= JUMP_SECS_MIN {
            self.jump_secs = Some(step);
            self.jumped_at = uptime;
        } else if uptime > self.jumped_at + REPORT_TIME {
            self.jump_secs = None;
        }
    }

    /// Returns the seconds by which the clock has recently jumped; negative if it was set back.
    pub fn recent(&self) -> Option<i64> {
        self.jump_secs
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_jump_in_either_direction_is_reported_for_an_hour() {
        let mut jumps = ClockJumps::default();
        for (wall, uptime, expected) in [
            (90_000, 0, None),
            (90_502, 500, None),
            (80_507, 505, Some(-10_000)),
            (90_512, 510, Some(10_000)),
            (94_002, 4_000, Some(10_000)),
            (94_202, 4_200, None),
        ] {
            jumps.check(Timestamp::from_secs(wall), Duration::from_secs(uptime));
            assert_eq!(jumps.recent(), expected, "at {uptime}");
        }
    }
}
