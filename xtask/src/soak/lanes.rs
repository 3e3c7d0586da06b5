//! Runs areas in parallel lanes.

use std::sync::atomic::{AtomicUsize, Ordering};

use super::areas::Area;

/// Calls `work` with each area and its lane, counted from 1 because the gate uses lane 0. Areas
/// that need an idle machine run last, one at a time.
pub(super) fn run<T: Send>(
    areas: &[&Area],
    lanes: usize,
    work: impl Fn(&Area, usize) -> T + Sync,
) -> Vec<T> {
    let (alone, shared): (Vec<&Area>, Vec<&Area>) =
        areas.iter().partition(|area| area.runs_alone());
    let next = AtomicUsize::new(0);
    let run_lane = &|lane| {
        let queue = std::iter::from_fn(|| shared.get(next.fetch_add(1, Ordering::Relaxed)));
        queue.map(|area| work(area, lane)).collect::<Vec<_>>()
    };
    let mut results = Vec::new();
    std::thread::scope(|scope| {
        let threads: Vec<_> = (1..=lanes).map(|lane| scope.spawn(move || run_lane(lane))).collect();
        for thread in threads {
            results.extend(thread.join().unwrap_or_else(|panic| std::panic::resume_unwind(panic)));
        }
    });
    results.extend(alone.iter().map(|area| work(area, 1)));
    results
}

#[cfg(test)]
mod tests {
    use std::sync::{Condvar, Mutex};
    use std::time::Duration;

    use super::super::areas::named;
    use super::*;

    #[test]
    fn areas_overlap_in_different_lanes_unless_they_run_alone() {
        let areas = ["machines", "rig", "rig-data"].map(|name| named(name).unwrap());
        let (started, changed) = (Mutex::new(0), Condvar::new());
        let results = run(&areas, 2, |area, lane| {
            let mut count = started.lock().unwrap();
            *count += 1;
            changed.notify_all();
            let waited = changed.wait_timeout_while(count, Duration::from_secs(60), |n| *n < 2);
            (area.runs_alone(), lane, *waited.unwrap().0)
        });
        assert_eq!(results, [(false, 1, 2), (false, 2, 2), (true, 1, 3)]);
    }
}
