//! The delays between attempts to reach a peer.

use std::time::Duration;

use backoff::{Backoff, equal_jitter};

/// Returns the backoff for one peer. It is capped at a second, so that a healed partition recovers
/// within one or two election timeouts.
pub(super) fn backoff() -> Backoff {
    Backoff::new(Duration::from_millis(20), Duration::from_secs(1))
}

/// Returns the next delay with jitter, so that members do not all reconnect at the same time.
pub(super) fn next_delay(backoff: &mut Backoff) -> Duration {
    // Without randomness, the full delay is used.
    equal_jitter(backoff.next_delay(), getrandom::u64().unwrap_or(0))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn delays_grow_to_the_bound_and_start_over() {
        let mut backoff = backoff();
        for bound in [20, 40, 80, 160, 320, 640].into_iter().chain([1_000; 994]) {
            let delay = next_delay(&mut backoff).as_millis();
            assert!((bound / 2..=bound).contains(&delay), "{delay} of {bound}");
        }
        assert_eq!(backoff.next_delay(), Duration::from_secs(1));
        backoff.reset();
        assert!(next_delay(&mut backoff).as_millis() <= 20);
    }
}
