//! Detects a route that keeps failing.

use std::time::Duration;

use types::{ServiceId, Timestamp};

use crate::error_rate::ResponseCounts;

/// Fewer errors than this are never an outage.
const ERRORS_MIN: u64 = 5;

/// Errors count as an outage only once they have continued for this long. A restart or an
/// update that stops its only task first is usually shorter.
const LENGTH_MIN: Duration = Duration::from_secs(30);

/// How long an outage is remembered without a request. It covers an uptime check that is the only
/// client and calls every five minutes.
const SILENCE_MAX: Duration = Duration::from_secs(10 * 60);

/// A route that keeps failing.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct FailingRoute {
    /// The service.
    pub service: ServiceId,
    /// Host and path.
    pub route: String,
    /// The responses since it began to fail.
    pub counts: ResponseCounts,
    /// The code of the cause if the proxy failed the last request; empty if the service did.
    pub cause: String,
}

/// A period during which at least half of the responses were errors, over a sliding minute.
#[derive(Debug)]
pub(crate) struct Outage {
    began: Timestamp,
    last_error: Timestamp,
    pub(crate) counts: ResponseCounts,
    pub(crate) cause: String,
}

impl Outage {
    /// Returns the outage after a report with responses. `last_minute` includes those responses.
    pub(crate) fn after(
        previous: Option<Self>,
        now: Timestamp,
        reported: ResponseCounts,
        cause: &str,
        last_minute: ResponseCounts,
    ) -> Option<Self> {
        if last_minute.errors.saturating_mul(2) < last_minute.responses {
            return None;
        }

        let mut outage = match previous.filter(|outage| !outage.is_forgotten(now)) {
            Some(outage) => outage,
            None if reported.errors == 0 => return None,
            None => Self {
                began: now,
                last_error: now,
                counts: ResponseCounts::default(),
                cause: String::new(),
            },
        };

        outage.counts = outage.counts.plus(reported);
        if reported.errors > 0 {
            outage.last_error = now;
            cause.clone_into(&mut outage.cause);
        }
        Some(outage)
    }

    fn is_forgotten(&self, now: Timestamp) -> bool {
        now.since(self.last_error) > SILENCE_MAX
    }

    /// Returns whether the outage is long and large enough to be reported.
    pub(crate) fn is_problem(&self, now: Timestamp) -> bool {
        self.counts.errors >= ERRORS_MIN
            && self.last_error.since(self.began) >= LENGTH_MIN
            && !self.is_forgotten(now)
    }
}

#[cfg(test)]
mod tests {
    use std::ops::Range;

    use super::*;
    use crate::error_rate::Series;

    /// Returns the seconds of an hour from the first to the last in which a route is reported.
    /// `traffic` gives the responses and errors of a second.
    fn reported(traffic: impl Fn(u64) -> (u64, u64)) -> Option<Range<u64>> {
        let minute = Duration::from_secs(60);
        let (mut series, mut outage, mut seconds) = (Series::default(), None, Vec::new());
        for second in 0..3_600 {
            let (now, (responses, errors)) =
                (Timestamp::from_secs(1_000 + second), traffic(second));
            let counts = ResponseCounts { responses, errors };
            if responses > 0 {
                series.add(now, counts, minute);
                let recent = series.since(now.minus(minute));
                outage = Outage::after(outage, now, counts, "", recent);
            }
            if outage.as_ref().is_some_and(|outage| outage.is_problem(now)) {
                seconds.push(second);
            }
        }
        Some(*seconds.first()?..*seconds.last()?)
    }

    #[test]
    fn a_busy_route_is_reported_after_a_minute_and_until_it_has_recovered() {
        let down = |seconds: Range<u64>| reported(|at| (10, 10 * u64::from(seconds.contains(&at))));
        assert_eq!(down(100..400), Some(160..429));
        assert_eq!(down(100..150), None);
    }

    #[test]
    fn occasional_errors_are_not_reported() {
        assert_eq!(reported(|_| (10, 4)), None);
        assert_eq!(reported(|at| (u64::from(at == 5) * 900, 900)), None);
        let rare = |at: u64| u64::from(at.is_multiple_of(700));
        assert_eq!(reported(|at| (rare(at), rare(at))), None);
    }

    #[test]
    fn a_quiet_route_stays_reported_between_its_requests() {
        let check = |at: u64| u64::from(at.is_multiple_of(300));
        let fixed = reported(|at| (check(at), check(at) * u64::from(at < 2_000)));
        assert_eq!(fixed, Some(1_200..2_099));
        let abandoned = reported(|at| (check(at) * u64::from(at < 2_000), 1));
        assert_eq!(abandoned, Some(1_200..2_400));
    }
}
