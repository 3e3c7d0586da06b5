//! Schedules certificate renewals and retries, and checks validity periods.

use std::time::Duration;

use backoff::{Backoff, equal_jitter};
use types::Timestamp;

use crate::time::human;

/// The renewal window, in percent of a certificate's lifetime, as in SwarmKit. The window spreads a
/// cluster's renewals, and the remainder leaves time for retries.
const RENEW_PERCENT: (u64, u64) = (50, 80);
/// The delay after the first failed renewal. It doubles with each further failure.
const RETRY_MS_MIN: u64 = 5_000;
/// The maximum delay between attempts.
const RETRY_MS_MAX: u64 = 3_600_000;
/// A delay never exceeds the remaining lifetime divided by this, so that the node retries before
/// expiry if the managers recover in time.
const RETRY_LIFE_PARTS: u64 = 8;

/// A certificate is outside its validity period, or a clock is wrong.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ClockProblem {
    /// Its validity begins later.
    #[error(
        "certificate becomes valid only in {}: the clock of one of the two machines is off by at \
         least that; synchronise the clocks and try again", human(*.by)
    )]
    NotYetValid {
        /// The time until it becomes valid.
        by: Duration,
    },
    /// Its validity has ended.
    #[error(
        "certificate expired {} ago: it was not renewed in time and the node has to join again, \
         or the clock of one of the two machines is off", human(*.by)
    )]
    Expired {
        /// The time since it expired.
        by: Duration,
    },
}

/// Returns a random renewal time between 50% and 80% of the validity period.
#[must_use]
pub fn renew_at(not_before: Timestamp, not_after: Timestamp, random: u64) -> Timestamp {
    let life_ms = u64::try_from(not_after.since(not_before).as_millis()).unwrap_or(u64::MAX);
    let (low, high) = RENEW_PERCENT;
    let earliest_ms = life_ms / 100 * low;
    let window_ms = life_ms / 100 * (high - low);
    let offset_ms = earliest_ms + random % (window_ms + 1);
    not_before.plus(Duration::from_millis(offset_ms))
}

/// Returns the delay after `failures` consecutive failures. It doubles from 5 s up to an hour, or
/// up to an eighth of the remaining lifetime `left`. Jitter shortens it by up to half.
///
/// After expiry, an ordinary renewal succeeds only if a clock is wrong, so the limit is an hour.
#[must_use]
pub fn retry_delay(failures: u32, left: Duration, random: u64) -> Duration {
    let left_ms = u64::try_from(left.as_millis()).unwrap_or(u64::MAX);
    let longest = match left_ms {
        0 => RETRY_MS_MAX,
        left_ms => (left_ms / RETRY_LIFE_PARTS).clamp(RETRY_MS_MIN, RETRY_MS_MAX),
    };
    let backoff = Backoff::new(Duration::from_millis(RETRY_MS_MIN), Duration::from_millis(longest));
    equal_jitter(backoff.delay(failures.saturating_sub(1)), random)
}

/// Returns the problem if `now` is outside the validity period.
#[must_use]
pub fn validity_problem(
    not_before: Timestamp,
    not_after: Timestamp,
    now: Timestamp,
) -> Option<ClockProblem> {
    if now.secs() < not_before.secs() {
        Some(ClockProblem::NotYetValid { by: not_before.since(now) })
    } else if now.secs() > not_after.secs() {
        Some(ClockProblem::Expired { by: now.since(not_after) })
    } else {
        None
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    const HOUR: Duration = Duration::from_secs(3_600);

    #[test]
    fn errors_include_the_duration() {
        let (from, to) = (Timestamp::from_secs(7_200), Timestamp::from_secs(10_800));
        let early = validity_problem(from, to, from.minus(HOUR)).expect("early");
        assert!(early.to_string().contains("in 1 h 0 min"), "{early}");
        let late = validity_problem(from, to, to.plus(HOUR * 48)).expect("late");
        assert!(late.to_string().contains("expired 2 d 0 h ago"), "{late}");
        assert_eq!(validity_problem(from, to, from), None);
        assert_eq!(validity_problem(from, to, to), None);
    }

    proptest! {
        #![proptest_config(ProptestConfig::with_cases(64))]
        #[test]
        fn renewal_falls_between_half_and_four_fifths(
            start in 0u64..4_000_000_000, life_s in 60u64..700_000_000, random: u64
        ) {
            let from = Timestamp::from_secs(start);
            let to = from.plus(Duration::from_secs(life_s));
            let at = renew_at(from, to, random).since(from).as_millis();
            let life_ms = u128::from(life_s) * 1_000;
            prop_assert!(at + 100 >= life_ms / 2 && at <= life_ms * 4 / 5);
        }

        #[test]
        fn pauses_grow_up_to_an_hour_and_are_never_zero(failures: u32, random: u64) {
            for left in [Duration::ZERO, HOUR * 8, HOUR * 2_000] {
                let pause = retry_delay(failures, left, random);
                prop_assert!(pause >= Duration::from_millis(2_500) && pause <= HOUR);
                prop_assert!(failures < 12 || pause >= HOUR / 2);
            }
        }

        #[test]
        fn retries_continue_until_the_certificate_expires(
            life_s in 1u64..8_000_000, failures in 1u32..40, randoms: [u64; 7]
        ) {
            let mut left = Duration::from_secs(life_s);
            for (more, random) in (0..).zip(randoms.iter().cycle()) {
                let pause = retry_delay(failures + more, left, *random);
                if pause >= left {
                    break;
                }
                left -= pause;
            }
            prop_assert!(left <= Duration::from_secs(5), "the last attempt is {left:?} before");
        }
    }
}
