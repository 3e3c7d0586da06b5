//! Decides whether a service is in a crash loop, fast or slow.

use std::time::Duration;

use types::Timestamp;

use super::census::ServiceTasks;

/// A crash loop has at least this many failures.
const CRASHES_MIN: usize = 3;

/// In a slow loop, failures that follow each other within this time count as one.
const INCIDENT_TIME: Duration = Duration::from_secs(60);

const FAST_WINDOW: Duration = Duration::from_secs(10 * 60);
const SLOW_WINDOW: Duration = Duration::from_secs(24 * 3_600);

pub(super) fn is_looping(tasks: &ServiceTasks<'_>, now: Timestamp) -> bool {
    let recent = tasks.failed.iter().filter(|task| now.since(task.meta.updated_at) < FAST_WINDOW);
    if recent.count() >= CRASHES_MIN {
        return true;
    }

    // The failures of earlier runs are over once a run succeeds.
    if tasks.service.spec.mode.is_job() {
        return false;
    }

    // An update may be the fix, so only the failures of the current spec count for longer.
    let current = tasks.failed.iter().filter(|task| *task.spec() == tasks.service.spec.task);
    tasks.counts.desired > 0
        && is_slow_loop(current.map(|task| task.meta.updated_at).collect(), now)
}

/// A slow loop is over when the tasks have run for twice the longest pause between its failures.
fn is_slow_loop(mut failures: Vec<Timestamp>, now: Timestamp) -> bool {
    failures.sort();
    let Some(&last) = failures.last() else { return false };
    failures.retain(|time| last.since(*time) < SLOW_WINDOW);

    let pauses: Vec<_> = failures
        .windows(2)
        .map(|pair| pair[1].since(pair[0]))
        .filter(|pause| *pause > INCIDENT_TIME)
        .collect();
    pauses.len() + 1 >= CRASHES_MIN && pauses.iter().any(|pause| now.since(last) < 2 * *pause)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_slow_loop_lasts_between_its_crashes_and_a_burst_does_not() {
        let minute = |minutes: u64| Timestamp::from_secs(60 * minutes);
        for (failures, now, expected) in [
            (&[0, 6, 12][..], 18, true),
            (&[0, 6, 12], 24, false),
            (&[0, 600, 1_200], 1_800, true),
            (&[60, 60, 30, 30, 0, 0], 90, true),
            (&[0, 1_200, 1_200, 1_200], 1_211, false),
            (&[0, 0, 1], 11, false),
            (&[0, 6], 7, false),
            (&[0, 1, 5_000], 5_001, false),
        ] {
            let times = failures.iter().copied().map(minute).collect();
            assert_eq!(is_slow_loop(times, minute(now)), expected, "{failures:?} at {now}");
        }
    }
}
