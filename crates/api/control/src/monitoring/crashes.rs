//! Decides whether a service is in a crash loop, fast or slow.

use std::time::Duration;

use types::Timestamp;

use super::census::ServiceTasks;

/// A crash loop has at least this many failures.
const CRASHES_MIN: usize = 3;

const FAST_WINDOW: Duration = Duration::from_secs(10 * 60);
const SLOW_WINDOW: Duration = Duration::from_secs(24 * 3_600);

pub(super) fn is_looping(tasks: &ServiceTasks<'_>, now: Timestamp) -> bool {
    let recent = tasks.failed.iter().filter(|task| now.since(task.meta.updated_at) < FAST_WINDOW);
    if recent.count() >= CRASHES_MIN {
        return true;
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

    let longest_pause = failures.windows(2).map(|pair| pair[1].since(pair[0])).max();
    failures.len() >= CRASHES_MIN && now.since(last) < 2 * longest_pause.unwrap_or_default()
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
            (&[30, 30, 30, 0, 0, 0], 60, true),
            (&[0, 0, 1], 11, false),
            (&[0, 6], 7, false),
            (&[0, 1, 5_000], 5_001, false),
        ] {
            let times = failures.iter().copied().map(minute).collect();
            assert_eq!(is_slow_loop(times, minute(now)), expected, "{failures:?} at {now}");
        }
    }
}
