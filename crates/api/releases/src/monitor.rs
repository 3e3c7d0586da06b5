//! Decides whether a service of a release has converged or failed.
//!
//! A monitor remembers since when its service has been stable, and which tasks it has seen. A new
//! leader starts both again, so it does not count the exits that only its predecessor has seen.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use cluster_state::{Change, State};
use control::service::progress::Progress;
use types::service::UpdateState;
use types::task::RestartCondition;
use types::{Service, ServiceId, SlotKey, Task, TaskState, Timestamp};
use wire::swarm::v1 as pb;
use wire::swarm::v1::service_progress::Phase;

use super::checks::CheckDeadlines;
use super::reachability::Reachability;

/// The opening of the error of a service whose tasks are restarted again and again.
pub const CRASH_LOOP: &str = "its tasks keep ending";

/// The number of exits in one slot that make a crash loop. It is one more than the number of
/// failures after which the scheduler tries another node.
const EXITS_MAX: usize = 6;

/// The number of exits in one slot that fail a service after it has converged. A single exit may be
/// due to the restart of another service.
const RELAPSES_MAX: usize = 2;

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
    /// It had converged, and has failed since.
    Relapsed(String),
}

/// Follows one service.
#[derive(Debug)]
pub(super) struct Monitor {
    service_id: ServiceId,
    progress: Progress,
    latest: pb::ServiceProgress,
    /// Whether the service was not changed and has run without a failure. It needs no monitoring.
    is_undisturbed: bool,
    stable_since: Option<Timestamp>,
    /// The IDs of the latest tasks of each replica. The task history is too short to count them.
    attempts: BTreeMap<Replica, BTreeSet<String>>,
    /// How often a task of each slot has exited or turned unhealthy since the service converged.
    relapses: BTreeMap<SlotKey, usize>,
    pub check_deadlines: CheckDeadlines,
    pub reachability: Reachability,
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
            service_id: id,
            progress: Progress::new(id),
            latest: pb::ServiceProgress::default(),
            is_undisturbed: is_unchanged,
            stable_since: None,
            attempts: BTreeMap::new(),
            relapses: BTreeMap::new(),
            check_deadlines: CheckDeadlines::default(),
            reachability: Reachability::default(),
        }
    }

    /// Marks what a change invalidates, and returns whether the verdict may differ now.
    pub(super) fn observe(&mut self, change: &Change) -> bool {
        if let Change::Task(diff) = change
            && let (Some(old), Some(new)) = (&diff.old, &diff.new)
            && new.service_id == Some(self.service_id)
            && old.is_runnable()
            && !old.is_unhealthy_replica()
            && (has_crashed(new) || new.is_unhealthy_replica())
        {
            *self.relapses.entry(SlotKey::of(new)).or_default() += 1;
        }

        self.progress.observe(change);
        self.progress.has_changes()
    }

    /// Returns the verdict on a service that has not converged yet.
    pub(super) fn judge(
        &mut self,
        view: &Arc<State>,
        service: &Service,
        now: Timestamp,
    ) -> Verdict {
        self.relapses.clear();
        self.read_progress(view, service, now)
    }

    /// Returns the verdict on a service that has converged before. After an exit, it must converge
    /// again. `is_excused` says that something it may need is still starting, so exits do not add
    /// up.
    pub(super) fn judge_again(
        &mut self,
        view: &Arc<State>,
        service: &Service,
        now: Timestamp,
        is_excused: bool,
    ) -> Verdict {
        let verdict = self.read_progress(view, service, now);
        self.attempts.clear();
        if self.relapses.is_empty() {
            return Verdict::Converged;
        }

        // Reset the counts but keep the entries, so that the service still has to converge again.
        if is_excused {
            self.relapses.values_mut().for_each(|count| *count = 0);
        }
        if self.relapses.values().any(|count| *count >= RELAPSES_MAX) {
            return Verdict::Relapsed(format!("{CRASH_LOOP} ({})", self.describe_exit(view)));
        }
        match verdict {
            Verdict::Failed(why) => Verdict::Relapsed(why),
            verdict => verdict,
        }
    }

    /// Describes the latest exit. Its task may not have been replaced yet.
    fn describe_exit(&self, view: &State) -> String {
        let failed =
            view.tasks().of_service(self.service_id).filter(|task| task.status.has_failed());
        match failed.max_by_key(|task| task.meta.created_at) {
            Some(task) => task.status.err.to_string(),
            None => self.describe(),
        }
    }

    fn read_progress(&mut self, view: &Arc<State>, service: &Service, now: Timestamp) -> Verdict {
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
        self.relapses.is_empty()
            && self.attempts.values().all(|seen| seen.len() <= 1)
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

/// Returns whether a task has ended by itself, although it was meant to keep running.
fn has_crashed(task: &Task) -> bool {
    let restart = task.spec().restart.as_ref();
    let may_complete = restart.is_some_and(|policy| policy.condition != RestartCondition::Any);
    task.status.has_failed() || (task.status.has_finished() && !may_complete)
}
