//! Exponential backoff and jitter for retries.
//!
//! This crate only computes delays. The caller sleeps and supplies the random numbers, as in
//! `sleep(full_jitter(backoff.next_delay(), entropy.next_u64()))`.

use std::time::Duration;

/// A sequence of delays that doubles from an initial value up to a maximum.
#[derive(Clone, Debug)]
pub struct Backoff {
    initial: Duration,
    max: Duration,
    increment: Duration,
    retries: u32,
}

impl Backoff {
    /// Creates the sequence `initial`, `2 * initial`, `4 * initial` and so on, capped at `max`.
    #[must_use]
    pub const fn new(initial: Duration, max: Duration) -> Self {
        Self { initial, max, increment: Duration::ZERO, retries: 0 }
    }

    /// Adds `increment` to the delay after each doubling.
    #[must_use]
    pub const fn with_increment(self, increment: Duration) -> Self {
        Self { increment, ..self }
    }

    /// Returns the delay before the next retry, and advances the sequence.
    pub fn next_delay(&mut self) -> Duration {
        let delay = self.delay(self.retries);
        self.retries = self.retries.saturating_add(1);
        delay
    }

    /// Restarts the sequence at the initial delay. Call this after a success.
    pub fn reset(&mut self) {
        self.retries = 0;
    }

    /// Returns the delay that follows `retries` earlier retries, for callers that keep their own
    /// count. `delay(0)` is the initial delay, and growth stops after 32 doublings.
    #[must_use]
    pub fn delay(&self, retries: u32) -> Duration {
        let factor = 2u32.saturating_pow(retries);
        let doubled = self.initial.saturating_mul(factor);
        let increments = self.increment.saturating_mul(factor - 1);
        doubled.saturating_add(increments).min(self.max)
    }
}

/// Maps a uniformly distributed `random` number to a duration in `0..delay`, so that clients that
/// failed together do not retry together. A zero delay stays zero.
#[must_use]
pub fn full_jitter(delay: Duration, random: u64) -> Duration {
    let nanos = u64::try_from(delay.as_nanos()).unwrap_or(u64::MAX);
    Duration::from_nanos(random.checked_rem(nanos).unwrap_or(0))
}

/// Maps a uniformly distributed `random` number to a duration in `delay / 2..=delay`, in steps of
/// one millisecond. If `random` is 0, the result is `delay`.
#[must_use]
pub fn equal_jitter(delay: Duration, random: u64) -> Duration {
    let millis = u64::try_from(delay.as_millis()).unwrap_or(u64::MAX);
    delay - Duration::from_millis(random % (millis / 2 + 1))
}

#[cfg(test)]
mod tests {
    use super::*;

    const MS: Duration = Duration::from_millis(1);

    fn next_millis<const N: usize>(backoff: &mut Backoff) -> [u128; N] {
        std::array::from_fn(|_| backoff.next_delay().as_millis())
    }

    #[test]
    fn doubles_up_to_the_maximum_and_restarts_after_a_reset() {
        let mut backoff = Backoff::new(20 * MS, 100 * MS);
        assert_eq!(next_millis(&mut backoff), [20, 40, 80, 100, 100]);
        backoff.reset();
        assert_eq!(next_millis(&mut backoff), [20, 40]);
    }

    #[test]
    fn adds_the_increment_after_each_doubling() {
        let mut backoff = Backoff::new(100 * MS, 8000 * MS).with_increment(100 * MS);
        let expected = [100, 300, 700, 1500, 3100, 6300, 8000, 8000];
        assert_eq!(next_millis(&mut backoff), expected);
    }

    #[test]
    fn caps_the_initial_delay() {
        assert_eq!(Backoff::new(9 * MS, MS).delay(0), MS);
    }

    #[test]
    fn does_not_overflow() {
        assert_eq!(Backoff::new(MS, 50 * MS).delay(u32::MAX), 50 * MS);
        let longest = Backoff::new(Duration::MAX, Duration::MAX).with_increment(Duration::MAX);
        assert_eq!(longest.delay(5), Duration::MAX);
        assert!(full_jitter(Duration::MAX, u64::MAX) < Duration::MAX);
        assert!(equal_jitter(Duration::MAX, u64::MAX) >= Duration::MAX / 2);
    }

    #[test]
    fn full_jitter_covers_everything_below_the_delay() {
        let nanos = [0, 1, 2, 3].map(|n| full_jitter(Duration::from_nanos(3), n).as_nanos());
        assert_eq!(nanos, [0, 1, 2, 0]);
    }

    #[test]
    fn equal_jitter_covers_the_upper_half_of_the_delay() {
        let millis = [0, 1, 2, 3].map(|n| equal_jitter(4 * MS, n).as_millis());
        assert_eq!(millis, [4, 3, 2, 4]);
    }

    #[test]
    fn jitter_keeps_a_zero_delay() {
        assert_eq!(full_jitter(Duration::ZERO, 7), Duration::ZERO);
        assert_eq!(equal_jitter(Duration::ZERO, 7), Duration::ZERO);
    }
}
