//! The delays between sessions. They are random, so that agents do not reconnect all at once.

use std::time::Duration;

use backoff::{Backoff, full_jitter};
use types::Entropy;

const STEP: Duration = Duration::from_millis(100);

/// The upper bounds of the delays.
pub(super) const BACKOFF: Backoff = Backoff::new(STEP, Duration::from_secs(8)).with_increment(STEP);

/// Returns the delay before the next session.
pub(super) fn next(backoff: &mut Backoff, entropy: &mut dyn Entropy) -> Duration {
    full_jitter(backoff.next_delay(), entropy.next_u64())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_bound_doubles_and_adds_100_ms_up_to_8_s() {
        let mut backoff = BACKOFF;
        let bounds: Vec<_> = (0..9).map(|_| backoff.next_delay().as_millis()).collect();
        let expected = [100, 300, 700, 1500, 3100, 6300, 8000, 8000, 8000];
        assert_eq!(bounds, expected);
        backoff.reset();
        assert_eq!(backoff.next_delay().as_millis(), 100);
    }

    #[test]
    fn delays_are_spread_below_the_bound() {
        let mut entropy = types::entropy::SeededEntropy::new(5);
        let delays = (0..200).map(|_| next(&mut BACKOFF.clone(), &mut entropy));
        let below_half = delays.filter(|delay| *delay < STEP / 2).count();
        assert!((50..150).contains(&below_half), "{below_half} of 200");
    }
}
