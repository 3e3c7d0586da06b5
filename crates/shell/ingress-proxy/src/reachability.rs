//! Decides when an entry proxy checks another proxy, and when it reports that as unreachable.
//!
//! A check opens a connection and closes it again. It runs when the proxy first learns of the other
//! one, after a request has failed to reach it, and once a minute. A failed check is repeated until
//! one succeeds.

use std::time::Duration;

use tokio::time::Instant;

/// The pause after a successful check.
const CHECK_PERIOD: Duration = Duration::from_secs(60);

/// The pause after a failed check.
const RETRY_PAUSE: Duration = Duration::from_secs(2);

/// The number of failed checks in a row that a report needs.
const FAILURES_MIN: u32 = 3;

/// How long a proxy that has never answered must fail. It may not have its table yet.
const FIRST_PATIENCE: Duration = Duration::from_secs(10);

/// How long any other proxy must fail. By then, a node that has lost power counts as down.
const PATIENCE: Duration = Duration::from_secs(30);

/// What the checks of one proxy have found.
#[derive(Debug, Default)]
pub(crate) struct Reachability {
    is_checking: bool,
    /// `None` if a check is due at once.
    next_check: Option<Instant>,
    has_answered: bool,
    outage: Option<Outage>,
}

/// A series of failed checks.
#[derive(Debug)]
struct Outage {
    began_at: Instant,
    last_failure_at: Instant,
    failures: u32,
}

impl Reachability {
    /// Returns whether a check is due. The caller must then [record](Self::record) its outcome.
    pub(crate) fn begin_check(&mut self, now: Instant) -> bool {
        let is_due = !self.is_checking && self.next_check.is_none_or(|time| time <= now);
        self.is_checking |= is_due;
        is_due
    }

    /// Records the outcome of the check that began at `began_at`.
    pub(crate) fn record(&mut self, has_answered: bool, began_at: Instant, now: Instant) {
        self.is_checking = false;
        self.has_answered |= has_answered;
        self.next_check = Some(now + if has_answered { CHECK_PERIOD } else { RETRY_PAUSE });

        let earlier = self.outage.take();
        if !has_answered {
            self.outage = Some(Outage {
                began_at: earlier.as_ref().map_or(began_at, |outage| outage.began_at),
                last_failure_at: now,
                failures: earlier.map_or(1, |outage| outage.failures.saturating_add(1)),
            });
        }
    }

    /// Forgets the failures, and makes a check due as soon as the node is expected to answer.
    pub(crate) fn reset(&mut self) {
        self.outage = None;
        self.next_check = None;
    }

    /// Makes a check due, unless failed checks are being repeated anyway.
    pub(crate) fn doubt(&mut self) {
        if self.outage.is_none() {
            self.next_check = None;
        }
    }

    /// Returns whether the checks have failed often enough and for long enough. Time alone
    /// proves nothing, because this process may have been paused.
    pub(crate) fn is_unreached(&self) -> bool {
        let patience = if self.has_answered { PATIENCE } else { FIRST_PATIENCE };
        self.outage.as_ref().is_some_and(|outage| {
            outage.failures >= FAILURES_MIN && outage.last_failure_at - outage.began_at >= patience
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const SECOND: Duration = Duration::from_secs(1);

    /// Runs the checks of ten minutes, and returns the seconds in which the proxy was unreached.
    fn reported(answers_at: impl Fn(u32) -> bool) -> Vec<u32> {
        let start = Instant::now();
        let mut reachability = Reachability::default();

        let mut seconds = Vec::new();
        for second in 0..600 {
            let now = start + second * SECOND;
            if reachability.begin_check(now) {
                reachability.record(answers_at(second), now, now);
            }
            if reachability.is_unreached() {
                seconds.push(second);
            }
        }
        seconds
    }

    #[test]
    fn a_proxy_is_reported_sooner_if_it_has_never_answered_and_until_it_answers() {
        assert_eq!(reported(|second| second >= 100), Vec::from_iter(10..100));
        assert_eq!(reported(|second| !(60..100).contains(&second)), Vec::from_iter(90..100));
    }

    #[test]
    fn an_address_that_flaps_is_not_reported() {
        assert!(reported(|second| second % 25 < 4).is_empty());
    }

    #[test]
    fn one_check_that_fails_after_a_long_pause_is_not_reported() {
        let now = Instant::now();
        let mut reachability = Reachability::default();
        reachability.record(false, now, now + 600 * SECOND);

        assert!(!reachability.is_unreached());
    }
}
