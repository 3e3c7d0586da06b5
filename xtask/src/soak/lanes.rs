//! Works through one queue in parallel lanes.

use std::sync::atomic::{AtomicUsize, Ordering};

/// Calls `work` with each item and its lane, counted from 1 because the gate uses lane 0. A lane
/// that is free takes the next item. Items that run alone come last, one at a time.
pub(super) fn run<I: Sync, T: Send>(
    queue: &[I],
    lanes: usize,
    runs_alone: impl Fn(&I) -> bool,
    work: impl Fn(&I, usize) -> T + Sync,
) -> Vec<T> {
    let (alone, shared): (Vec<&I>, Vec<&I>) = queue.iter().partition(|item| runs_alone(item));

    let next = AtomicUsize::new(0);
    let run_lane = &|lane| {
        let items = std::iter::from_fn(|| shared.get(next.fetch_add(1, Ordering::Relaxed)));
        items.map(|item| work(item, lane)).collect::<Vec<_>>()
    };

    let mut results = Vec::new();
    std::thread::scope(|scope| {
        let threads: Vec<_> = (1..=lanes).map(|lane| scope.spawn(move || run_lane(lane))).collect();
        for thread in threads {
            results.extend(thread.join().unwrap_or_else(|panic| std::panic::resume_unwind(panic)));
        }
    });

    results.extend(alone.iter().map(|item| work(item, 1)));
    results
}

#[cfg(test)]
mod tests {
    use std::sync::{Condvar, Mutex};
    use std::time::Duration;

    use super::*;

    #[test]
    fn items_overlap_in_different_lanes_unless_they_run_alone() {
        let (started, changed) = (Mutex::new(0), Condvar::new());
        let work = |is_alone: &bool, lane| {
            let mut count = started.lock().unwrap();
            *count += 1;
            changed.notify_all();
            let waited = changed.wait_timeout_while(count, Duration::from_secs(60), |n| *n < 2);
            (*is_alone, lane, *waited.unwrap().0)
        };

        let results = run(&[true, false, false], 2, |is_alone| *is_alone, work);
        assert_eq!(results, [(false, 1, 2), (false, 2, 2), (true, 1, 3)]);
    }
}
