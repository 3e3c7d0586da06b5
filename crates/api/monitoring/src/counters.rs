//! Task counters since the start of a manager, for its metrics.

use std::collections::BTreeMap;
use std::time::Duration;

use cluster_state::{Change, State};
use types::TaskState;

/// Upper bounds of the time that a task takes to start, in seconds.
const START_BOUNDS: [u64; 8] = [1, 2, 5, 10, 30, 60, 120, 600];

/// Monotonic counters of task starts and failures.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Counters {
    /// Failed tasks of each service that exists.
    pub failures: BTreeMap<String, u64>,
    /// Tasks that have started.
    pub starts: u64,
    /// The total time that the started tasks took from creation to running.
    pub start_time: Duration,
    /// For each of [`START_BOUNDS`], the number of tasks that started within it.
    within: [u64; START_BOUNDS.len()],
}

impl Counters {
    /// Gives every service a failure counter, and drops the counters of removed services. A counter
    /// must exist at zero, or monitoring would not see the first failure as an increase.
    pub fn follow_services(&mut self, state: &State) {
        let names = state.services().iter().map(|s| &s.spec.annotations.name);
        let counted =
            names.map(|name| (name.clone(), self.failures.get(name).copied().unwrap_or(0)));
        self.failures = counted.collect();
    }

    /// Counts a change.
    pub fn observe(&mut self, change: &Change) {
        match change {
            Change::Service(diff) if diff.new.is_none() => {
                _ = self.failures.remove(&diff.latest().spec.annotations.name)
            }
            Change::Service(diff) if diff.old.is_none() => {
                _ = self.failures.entry(diff.latest().spec.annotations.name.clone()).or_default()
            }
            Change::Task(diff) => {
                let Some((old, new)) = diff.old.as_ref().zip(diff.new.as_ref()) else {
                    return;
                };
                if new.status.has_failed()
                    && !old.status.has_failed()
                    && let Some(count) = self.failures.get_mut(&new.service_annotations().name)
                {
                    *count += 1;
                }
                if new.status.state == TaskState::Running && old.status.state < TaskState::Running {
                    self.started(new.meta.updated_at.since(new.meta.created_at));
                }
            }
            _ => {}
        }
    }

    fn started(&mut self, took: Duration) {
        self.starts += 1;
        self.start_time = self.start_time.saturating_add(took);
        for (count, bound) in self.within.iter_mut().zip(START_BOUNDS) {
            *count += u64::from(took <= Duration::from_secs(bound));
        }
    }

    /// Each bound in seconds, with the number of tasks that started within it.
    pub fn start_buckets(&self) -> impl Iterator<Item = (u64, u64)> {
        START_BOUNDS.into_iter().zip(self.within)
    }
}
