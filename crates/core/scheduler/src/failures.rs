//! Recent failures of a service's spec version on a node.
//!
//! A node where the same spec keeps failing is ranked last (it has a *penalty*). Otherwise a node
//! with a broken disk or a missing driver would stay the least loaded, and attract every restart.
//! One rejected task is enough for a penalty, because the node reported that it cannot run the
//! spec.

use std::collections::BTreeMap;
use std::time::Duration;

use cluster_state::{Change, State};
use types::{NodeId, ServiceId, Task, TaskReason, Timestamp};

/// How long a failure counts (SwarmKit's monitor period).
const FAILURE_AGE_MAX: Duration = Duration::from_secs(5 * 60);

/// The number of failures at which a node is penalized, as in SwarmKit.
pub(crate) const FAILURES_MIN: u32 = 5;

/// The maximum number of recorded failures. Beyond it, the oldest are dropped before they expire.
/// It allows for 333 failures per second, far more than a working cluster reports.
const FAILURES_MAX: usize = 100_000;

/// A service's spec version.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct SpecKey {
    pub(crate) service: Option<ServiceId>,
    pub(crate) version: Option<u64>,
}

impl SpecKey {
    /// Returns the spec version that a task's failures count for.
    pub(crate) fn of(task: &Task) -> Self {
        Self { service: task.service_id, version: task.spec_version }
    }
}

#[derive(Debug)]
struct Failure {
    spec: SpecKey,
    node: NodeId,
    is_rejection: bool,
}

/// The failures of one spec version on one node.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(crate) struct Tally {
    failures: u32,
    /// The number of failures that are rejections.
    rejections: u32,
}

impl Tally {
    fn is_penalized(self) -> bool {
        self.rejections > 0 || self.failures >= FAILURES_MIN
    }

    fn forget(&mut self, is_rejection: bool) {
        self.failures -= 1;
        self.rejections -= u32::from(is_rejection);
        debug_assert!(self.rejections <= self.failures);
    }
}

/// Recent task failures. A failure counts until it expires, even if its task is deleted earlier.
/// Code that predicts the scheduler's choices must therefore keep its own instance.
#[derive(Debug, Default)]
pub struct Failures {
    /// Failures by time, and then by the order in which they were recorded.
    log: BTreeMap<(Timestamp, u64), Failure>,
    counts: BTreeMap<SpecKey, BTreeMap<NodeId, Tally>>,
    recorded: u64,
}

impl Failures {
    /// Collects the failures of the tasks in the cluster state.
    pub fn new(view: &State, now: Timestamp) -> Self {
        let mut failures = Self::default();
        for task in view.tasks().iter() {
            failures.record(task);
        }
        failures.expire(now);
        failures
    }

    /// Applies a change.
    pub fn observe(&mut self, change: &Change) {
        if let Change::Task(diff) = change {
            self.task_changed(diff.old.as_deref(), diff.new.as_deref());
        }
    }

    /// Counts a task that has just failed.
    pub(crate) fn task_changed(&mut self, old: Option<&Task>, new: Option<&Task>) {
        let has_failed = |task: &Task| task.status.has_failed();
        if let Some(new) = new
            && new.node_id.is_some()
            && has_failed(new)
            && !old.is_some_and(has_failed)
        {
            self.record(new);
        }
    }

    /// Counts a task that failed or was rejected; others are ignored.
    pub(crate) fn record(&mut self, task: &Task) {
        let Some(node) = task.node_id else {
            return;
        };
        if !task.status.has_failed() {
            return;
        }

        let spec = SpecKey::of(task);
        let is_rejection = task.status.reason() == Some(TaskReason::Rejected);
        self.recorded += 1;
        self.log.insert((failure_time(task), self.recorded), Failure { spec, node, is_rejection });

        let tally = self.counts.entry(spec).or_default().entry(node).or_default();
        tally.failures += 1;
        tally.rejections += u32::from(is_rejection);

        if self.log.len() > FAILURES_MAX {
            self.forget_oldest();
        }
    }

    /// Forgets failures that are too old at `now`.
    pub fn expire(&mut self, now: Timestamp) {
        debug_assert_eq!(
            self.log.is_empty(),
            self.counts.is_empty(),
            "the counts are those of the log"
        );

        let is_old = |time: Timestamp| time.plus(FAILURE_AGE_MAX) <= now;
        while self.log.first_key_value().is_some_and(|((time, _), _)| is_old(*time)) {
            self.forget_oldest();
        }
    }

    /// Returns when the first penalty for a spec expires, or `None` if no node is penalized.
    pub(crate) fn penalty_expiry(&self, spec: SpecKey) -> Option<Timestamp> {
        let mut penalized = self.of(spec)?.clone();
        penalized.retain(|_, tally| tally.is_penalized());
        if penalized.is_empty() {
            return None;
        }

        // Let the failures expire in order, until one of them ends a penalty.
        for ((time, _), failure) in &self.log {
            if failure.spec == spec
                && let Some(tally) = penalized.get_mut(&failure.node)
            {
                tally.forget(failure.is_rejection);
                if !tally.is_penalized() {
                    return Some(time.plus(FAILURE_AGE_MAX));
                }
            }
        }
        None
    }

    /// Nodes with failures of a spec version.
    pub(crate) fn of(&self, spec: SpecKey) -> Option<&BTreeMap<NodeId, Tally>> {
        self.counts.get(&spec)
    }

    fn forget_oldest(&mut self) {
        let Some((_, Failure { spec, node, is_rejection })) = self.log.pop_first() else {
            return;
        };
        debug_assert!(
            self.of(spec).is_some_and(|nodes| nodes.contains_key(&node)),
            "a failure counts until it is forgotten"
        );

        let Some(nodes) = self.counts.get_mut(&spec) else {
            return;
        };
        if let Some(tally) = nodes.get_mut(&node) {
            tally.forget(is_rejection);
            if tally.failures == 0 {
                nodes.remove(&node);
            }
        }
        if nodes.is_empty() {
            self.counts.remove(&spec);
        }
    }
}

/// Returns the number of failures on a node, or 0 below the threshold.
pub(crate) fn penalty(failed: Option<&BTreeMap<NodeId, Tally>>, node: NodeId) -> u32 {
    let tally = failed.and_then(|tallies| tallies.get(&node));
    tally.filter(|tally| tally.is_penalized()).map_or(0, |tally| tally.failures)
}

/// Returns the time of a failure, preferring the manager's clock to the agent's.
fn failure_time(task: &Task) -> Timestamp {
    if task.status.applied_at.is_set() { task.status.applied_at } else { task.status.timestamp }
}
