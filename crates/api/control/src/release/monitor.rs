//! Decides whether a service of a release has converged or failed.
//!
//! A monitor remembers since when its service has been stable, and which tasks it has seen. A new
//! leader starts both again, which delays a verdict but never changes it.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use cluster_state::{Change, State};
use types::service::UpdateState;
use types::{Service, ServiceId, TaskState, Timestamp};
use wire::swarm::v1 as pb;
use wire::swarm::v1::service_progress::Phase;

use crate::service::progress::Progress;

/// The number of exits in one slot that make a crash loop. It is one more than the number of
/// failures after which the scheduler tries another node.
const EXITS_MAX: usize = 6;

/// The number of tasks that are examined, beginning with those that do not run.
const TASKS_MAX: usize = 20;

/// How far a service is.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum Verdict {
    /// Some of its tasks do not run yet.
    Starting,
    /// All its tasks run, and are being monitored.
    Ready,
    Converged,
    Failed(String),
}

/// Follows one service.
#[derive(Debug)]
pub(super) struct Monitor {
    progress: Progress,
    latest: pb::ServiceProgress,
    /// Whether the service was not changed and has run without a failure. It needs no monitoring.
    is_undisturbed: bool,
    stable_since: Option<Timestamp>,
    /// The IDs of the latest tasks of each replica. The task history is too short to count them.
    attempts: BTreeMap<Replica, BTreeSet<String>>,
}

/// Identifies a replica by its slot or, in a global service, by its node.
#[derive(Debug, PartialEq, Eq, PartialOrd, Ord)]
struct Replica {
    slot: u64,
    node_id: String,
}

impl Monitor {
    pub(super) fn new(id: ServiceId, is_unchanged: bool) -> Self {
        Self {
            progress: Progress::new(id),
            latest: pb::ServiceProgress::default(),
            is_undisturbed: is_unchanged,
            stable_since: None,
            attempts: BTreeMap::new(),
        }
    }

    /// Marks what a change invalidates, and returns whether the verdict may differ now.
    pub(super) fn observe(&mut self, change: &Change) -> bool {
        self.progress.observe(change);
        self.progress.has_changes()
    }

    /// Reads the service's progress, and returns the verdict.
    pub(super) fn judge(
        &mut self,
        view: &Arc<State>,
        service: &Service,
        now: Timestamp,
    ) -> Verdict {
        if self.progress.has_changes() {
            let progress = self.progress.message(view, TASKS_MAX);
            self.record_progress(progress, service, now);
        }
        self.progress.release_old_state(view);

        // A release starts no run of a scheduled job, and may restart what a run needs.
        if service.spec.options.schedule.is_some() {
            return Verdict::Converged;
        }

        let latest = &self.latest;
        let update = service.update_status.as_ref().map(|status| status.state);
        // A rolling update monitors its own tasks.
        let was_monitored =
            matches!(update, Some(UpdateState::Completed | UpdateState::RollbackCompleted))
                && latest.tasks_failed == 0;
        let are_all_replaced = latest.tasks_up_to_date >= latest.tasks_desired;
        let is_stable = self.stable_at().is_some_and(|time| time <= now);

        match latest.phase() {
            Phase::Converged if !latest.failure.is_empty() => {
                Verdict::Failed(latest.failure.clone())
            }
            Phase::Converged if was_monitored || self.is_undisturbed || is_stable => {
                Verdict::Converged
            }
            Phase::Converged => Verdict::Ready,
            Phase::Updating if latest.canary_held => Verdict::Converged,
            Phase::Updating if are_all_replaced => Verdict::Ready,
            Phase::Failed | Phase::Paused | Phase::Removed if latest.failure.is_empty() => {
                Verdict::Failed("its tasks failed".to_owned())
            }
            Phase::Failed | Phase::Paused | Phase::Removed => {
                Verdict::Failed(latest.failure.clone())
            }
            Phase::Updating | Phase::RollingBack | Phase::Converging | Phase::Unspecified => {
                Verdict::Starting
            }
        }
    }

    fn record_progress(
        &mut self,
        progress: pb::ServiceProgress,
        service: &Service,
        now: Timestamp,
    ) {
        if !progress.converged || progress.tasks_failed > self.latest.tasks_failed {
            self.stable_since = None;
        }
        if progress.converged {
            self.stable_since.get_or_insert(now);
        }
        self.is_undisturbed &= progress.converged && progress.tasks_failed == 0;

        // A job's tasks succeed each other normally, so only its restarts count.
        let mode = service.spec.mode;
        for task in progress.tasks.iter().filter(|task| !mode.is_job() || task.restarts > 0) {
            let node_id = if mode.is_global() { task.node_id.clone() } else { String::new() };
            let seen = self.attempts.entry(Replica { slot: task.slot, node_id }).or_default();
            if seen.len() <= EXITS_MAX {
                seen.insert(task.task_id.clone());
            }
        }

        self.latest = progress;
    }

    /// Returns when the monitor period ends, if it has begun.
    pub(super) fn stable_at(&self) -> Option<Timestamp> {
        let period = Duration::from_nanos(u64::try_from(self.latest.monitor_ns).unwrap_or(0));
        Some(self.stable_since?.plus(period))
    }

    /// Returns whether the service is in a rolling update, which has its own deadline, or is a job
    /// that runs.
    pub(super) fn is_busy(&self, service: &Service) -> bool {
        matches!(self.latest.phase(), Phase::Updating | Phase::RollingBack)
            || (service.spec.mode.is_job() && self.latest.tasks_running > 0)
    }

    /// Returns whether all tasks have a node and are on their first attempt.
    pub(super) fn is_coming_up(&self) -> bool {
        let assigned = TaskState::Assigned.number();
        self.attempts.values().all(|seen| seen.len() <= 1)
            && self.latest.tasks.iter().all(|task| task.state >= assigned)
    }

    /// Allows each slot a few more attempts.
    pub(super) fn allow_more_attempts(&mut self) {
        for seen in self.attempts.values_mut() {
            while seen.len() > EXITS_MAX / 2 {
                seen.pop_first();
            }
        }
    }

    /// Returns whether tasks keep exiting that are restarted without limit.
    pub(super) fn is_in_crash_loop(&self, service: &Service) -> bool {
        let restart = service.spec.task.restart.as_ref();
        restart.is_none_or(|policy| policy.max_attempts == 0)
            && self.latest.phase() == Phase::Converging
            && self.attempts.values().any(|seen| seen.len() > EXITS_MAX)
    }

    /// Describes how many tasks run, and what blocks the others.
    pub(super) fn describe(&self) -> String {
        let running = self.latest.tasks_running;
        let desired = self.latest.tasks_desired;
        match self.latest.blocked_by.as_str() {
            "" => format!("{running}/{desired} running"),
            why => format!("{running}/{desired} running: {why}"),
        }
    }
}
