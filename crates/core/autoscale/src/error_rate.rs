//! Detects whether the new tasks of an update have a significantly higher error rate than the old.

use std::collections::VecDeque;
use std::time::Duration;

use types::Timestamp;

/// The period over which responses are compared, even if a canary is held for much longer.
const WINDOW: Duration = Duration::from_secs(5 * 60);

/// Fewer errors than this never roll an update back.
const ERRORS_MIN: u64 = 5;

/// The minimum size of the baseline, which is the responses of the old tasks. A smaller baseline is
/// padded with successful responses.
const BASELINE_MIN: u64 = 20;

/// The z-score from which a difference in error rates is significant. The test runs every second,
/// so the usual threshold of 2 would soon be reached by chance.
const SCORE_MIN: f64 = 4.5;

/// Responses, and the errors among them.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct ResponseCounts {
    /// All responses.
    pub responses: u64,
    /// The number of responses with a status of 500 or above.
    pub errors: u64,
}

impl ResponseCounts {
    /// Adds `other`, whose errors are capped at its number of responses.
    pub(crate) fn plus(self, other: Self) -> Self {
        Self {
            responses: self.responses.saturating_add(other.responses),
            errors: self.errors.saturating_add(other.errors.min(other.responses)),
        }
    }

    fn rate(self) -> f64 {
        self.errors as f64 / self.responses.max(1) as f64
    }
}

/// Response counts by the second in which they were reported.
#[derive(Debug, Default)]
pub(crate) struct Series(VecDeque<(u64, ResponseCounts)>);

impl Series {
    /// Adds counts. Only new responses expire old ones, so the rate of removed tasks stays known.
    pub(crate) fn add(&mut self, now: Timestamp, outcomes: ResponseCounts, window: Duration) {
        if outcomes.responses == 0 {
            return;
        }
        match self.0.back_mut() {
            Some((second, sum)) if *second == now.secs() => *sum = sum.plus(outcomes),
            _ => self.0.push_back((now.secs(), outcomes)),
        }
        let oldest = now.minus(window).secs();
        while self.0.front().is_some_and(|(second, _)| *second < oldest) {
            self.0.pop_front();
        }
    }

    pub(crate) fn since(&self, start: Timestamp) -> ResponseCounts {
        let recent = self.0.iter().filter(|(second, _)| *second >= start.secs());
        recent.fold(ResponseCounts::default(), |sum, (_, one)| sum.plus(*one))
    }
}

/// The responses of one service. Between updates, all of them count as those of old tasks.
#[derive(Debug, Default)]
pub(crate) struct ErrorRates {
    /// When the update began that `new` belongs to.
    update: Option<Timestamp>,
    old: Series,
    new: Series,
}

impl ErrorRates {
    /// Records the start time of the update in progress. If that changes, the responses of the new
    /// tasks are discarded.
    pub(crate) fn set_update(&mut self, update: Option<Timestamp>) {
        if std::mem::replace(&mut self.update, update) != update {
            self.new = Series::default();
        }
    }

    pub(crate) fn add(&mut self, now: Timestamp, is_new: bool, outcomes: ResponseCounts) {
        let series = if is_new { &mut self.new } else { &mut self.old };
        series.add(now, outcomes, WINDOW);
    }

    /// Why the update is to be rolled back, if it is. `margin` is in percentage points.
    pub(crate) fn rollback_reason(&self, margin: u8) -> Option<String> {
        let new = self.new.since(Timestamp::ZERO);
        let old_overall = self.old.since(Timestamp::ZERO);

        // Also compute the old tasks' error rate for just the time in which the new tasks
        // responded, and use the higher rate. A recent outage that hits both versions would
        // otherwise look smaller for the old tasks, whose series is longer.
        let old_recently = self.old.since(Timestamp::from_secs(self.new.0.front()?.0));
        let old = if old_recently.rate() > old_overall.rate() { old_recently } else { old_overall };

        // A two-proportion z-test keeps a few unlucky requests from causing a rollback.
        let baseline = ResponseCounts { responses: old.responses.max(BASELINE_MIN), ..old };
        let gap = new.rate() - baseline.rate();
        let pooled = new.plus(baseline).rate();
        let inverse_sizes = 1.0 / new.responses.max(1) as f64 + 1.0 / baseline.responses as f64;
        let standard_error = (pooled * (1.0 - pooled) * inverse_sizes).sqrt();
        let is_worse = new.errors >= ERRORS_MIN
            && gap * 100.0 >= f64::from(margin)
            && gap >= SCORE_MIN * standard_error;

        is_worse.then(|| {
            format!(
                "because the new tasks failed {} of {} requests, and the old ones {} of {}",
                new.errors, new.responses, old.errors, old.responses
            )
        })
    }
}

#[cfg(test)]
mod tests {
    use types::Entropy;
    use types::entropy::SeededEntropy;

    use super::*;

    /// The second in which a canary with a fifth of the requests is rolled back, within an hour.
    fn rolled_back_at(seed: u64, old_percent: u64, new_percent: u64) -> Option<u64> {
        let (mut entropy, mut rates) = (SeededEntropy::new(seed), ErrorRates::default());
        (0..3_600).find(|second| {
            for (is_new, responses, percent) in [(false, 8, old_percent), (true, 2, new_percent)] {
                let errors = (0..responses).filter(|_| entropy.below(100) < percent);
                let errors = errors.count() as u64;
                let now = Timestamp::from_secs(*second);
                rates.add(now, is_new, ResponseCounts { responses, errors });
            }
            rates.rollback_reason(5).is_some()
        })
    }

    #[test]
    fn an_outage_that_hits_both_versions_rolls_nothing_back() {
        let mut rates = ErrorRates::default();
        for second in 0..900 {
            let outcomes = |responses| ResponseCounts {
                responses,
                errors: if second >= 310 { responses } else { 0 },
            };
            rates.add(Timestamp::from_secs(second), false, outcomes(80));
            if second >= 300 {
                rates.add(Timestamp::from_secs(second), true, outcomes(20));
            }
            assert_eq!(rates.rollback_reason(5), None, "{second}");
        }
    }

    #[test]
    fn a_worse_canary_is_rolled_back_and_one_that_fails_like_the_old_tasks_is_not() {
        for seed in 0..5 {
            assert!(rolled_back_at(seed, 0, 100).unwrap() <= 3);
            assert!(rolled_back_at(seed, 2, 20).unwrap() <= 90);
            for (old, new) in [(0, 0), (30, 30), (100, 100), (20, 0), (0, 1)] {
                assert_eq!(rolled_back_at(seed, old, new), None, "{seed} {old} {new}");
            }
        }
    }
}
