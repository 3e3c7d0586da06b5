//! Restart policies: whether and when an ended task is replaced. The only history is the slot's
//! retained records, so it survives a leader change.
//!
//! [`may_restart`] decides whether there is a replacement. The replacement is created at once, and
//! held at `Ready` until [`start_at`], which allows for the restart [`delay`] and for the old task
//! to stop. See "Replacing a task" in `design/orchestration.md`.

use std::sync::Arc;
use std::time::Duration;

use backoff::Backoff;
use cluster_state::State;
use types::defaults::{OLD_TASK_WAIT_MAX, RESTART_DELAY, STOP_WAIT_SLACK};
use types::task::{RestartCondition, RestartPolicy};
use types::{
    NodeId, Service, ServiceSpec, SlotKey, Task, TaskId, TaskReason, TaskState, Timestamp,
};

use crate::impaired_nodes::is_left_behind;
use crate::policies::retention;
use crate::service_view::ServiceView;
use crate::slot::{Slot, ended_by_itself, reached_at};

/// Failures in a row after which the delay starts to double.
const CRASH_LOOP_MIN: usize = 3;

/// The maximum backoff factor. The default task history is too short to show a longer loop.
const BACKOFF_FACTOR_MAX: u32 = 8;

/// The minimum restart delay. It limits the restart rate if the task history is too short to reveal
/// a crash loop.
const DELAY_MIN: Duration = Duration::from_millis(100);

/// The minimum delay in a crash loop.
const LOOP_DELAY_MIN: Duration = Duration::from_secs(1);

/// The backoff limit. A longer configured delay serves as a schedule and is left unchanged.
const BACKOFF_DELAY_MAX: Duration = Duration::from_secs(60);

/// An exit counts towards a crash loop if the task lived no longer than its largest possible
/// restart delay plus this margin.
const EARLY_EXIT: Duration = Duration::from_secs(10);

/// How long a task without a configured delay must have lived to be restarted at once.
const SETTLED_AFTER: Duration = Duration::from_secs(10);

/// How many consecutive rejections are retried on another node immediately. The default task
/// history keeps one more rejection than this, which is enough to detect that the limit is passed.
const QUICK_REJECTIONS_MAX: usize = 3;

/// An existing or planned task whose start time is to be computed.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Candidate<'a> {
    pub(crate) id: Option<TaskId>,
    pub(crate) node: Option<NodeId>,
    pub(crate) created_at: Timestamp,
    pub(crate) spec: &'a Arc<ServiceSpec>,
}

impl<'a> Candidate<'a> {
    pub(crate) fn task(task: &'a Task) -> Self {
        Self {
            id: Some(task.id),
            node: task.node_id,
            created_at: task.meta.created_at,
            spec: &task.service_spec,
        }
    }
}

pub(crate) fn restart_policy(spec: &ServiceSpec) -> RestartPolicy {
    spec.task.restart.clone().unwrap_or_default()
}

/// Whether the restart policy allows replacing a task that no longer runs. Losing a node does not
/// count as an attempt.
pub(crate) fn may_restart(task: &Task, slot: &Slot<'_>) -> bool {
    allows_restart(task, slot, ended_by_itself(task))
}

/// Whether the restart policy would allow replacing a running task if it failed now.
pub(crate) fn may_restart_after_failure(task: &Task, slot: &Slot<'_>) -> bool {
    allows_restart(task, slot, true)
}

fn allows_restart(task: &Task, slot: &Slot<'_>, has_exited: bool) -> bool {
    if task.has_unknown_outcome() {
        return false;
    }

    let policy = restart_policy(&task.service_spec);
    let is_job = task.service_spec.mode.is_job();
    let condition = match policy.condition {
        RestartCondition::Any if is_job => RestartCondition::OnFailure,
        other => other,
    };

    let allowed = match condition {
        RestartCondition::None => crate::shared_networks::was_interrupted(task) && !has_exited,
        RestartCondition::OnFailure => !task.status.has_finished(),
        RestartCondition::Any => true,
    };

    if !allowed || policy.max_attempts == 0 || !has_exited {
        return allowed;
    }
    count_exits(task, slot, policy.window) <= policy.max_attempts
}

/// Whether a task completed and its policy does not restart it.
pub(crate) fn is_done(task: &Task) -> bool {
    task.status.has_finished()
        && restart_policy(&task.service_spec).condition != RestartCondition::Any
}

/// Counts the exits of this spec version in the window that ends with the latest exit. With
/// start-first, that need not be the newest task's. The first exit is not an attempt, so `n` exits
/// mean `n - 1` attempts.
fn count_exits(last: &Task, slot: &Slot<'_>, window: Option<Duration>) -> u64 {
    let window = window.filter(|window| !window.is_zero()).unwrap_or(Duration::MAX);
    let is_counted = |task: &&Arc<Task>| {
        task.id == last.id || (task.spec_version == last.spec_version && ended_by_itself(task))
    };
    let exit_times = || slot.tasks().filter(is_counted).map(|task| reached_at(task));
    let window_end = exit_times().max().unwrap_or(Timestamp::ZERO);
    exit_times().filter(|exit| window_end.since(*exit) < window).count() as u64
}

/// Returns the restart delay. It is usually zero if the predecessor was stopped, lost its node or
/// had a different spec.
pub(crate) fn delay(
    service_view: &ServiceView<'_>,
    candidate: &Candidate<'_>,
    slot: &Slot<'_>,
) -> Duration {
    let is_earlier = |task: &&Arc<Task>| {
        Some(task.id) != candidate.id && task.meta.created_at <= candidate.created_at
    };
    let has_same_spec = |task: &Task| {
        Arc::ptr_eq(&task.service_spec, candidate.spec)
            || task.service_spec.task == candidate.spec.task
    };
    let is_rejected = |task: &&Arc<Task>| {
        task.status.reason() == Some(TaskReason::Rejected) && has_same_spec(task)
    };
    let mut earlier = slot.tasks().filter(is_earlier).rev();
    let predecessor = earlier.next();

    // A retry can be evicted when it is placed, because its volume has a newer copy elsewhere.
    // That would start the quick retries over, again and again.
    let was_evicted_at_once = predecessor.is_some_and(|task| {
        task.eviction.is_some() && candidate.created_at.since(task.meta.created_at) < LOOP_DELAY_MIN
    });
    if was_evicted_at_once && earlier.next().as_ref().is_some_and(is_rejected) {
        return RESTART_DELAY;
    }
    if !predecessor.is_some_and(|task| ended_by_itself(task) && has_same_spec(task)) {
        return Duration::ZERO;
    }

    let base = restart_policy(candidate.spec).delay.unwrap_or(RESTART_DELAY).max(DELAY_MIN);
    let rejected = slot.tasks().filter(is_earlier).rev().take_while(is_rejected);
    if let Some(delay) = delay_on_another_node(service_view, candidate, rejected, base) {
        return delay;
    }

    // Back off if the latest tasks form a crash loop.
    let early_exit_max = base.saturating_mul(BACKOFF_FACTOR_MAX) + EARLY_EXIT;
    let ended_quickly = |task: &&Arc<Task>| {
        let lived = reached_at(task).since(task.meta.created_at);
        ended_by_itself(task) && has_same_spec(task) && lived <= early_exit_max
    };
    let failed = |task: &&Arc<Task>| task.status.has_failed();
    let early_exits = || slot.tasks().filter(is_earlier).rev().take_while(ended_quickly);
    let ends = early_exits().count();
    if ends <= 1 && predecessor.is_some_and(|task| is_restarted_at_once(task)) {
        return DELAY_MIN;
    }
    backoff_delay(base, ends, early_exits().take_while(failed).count())
}

/// Whether the crash of a task needs no delay, unless it follows another. Waiting only helps a task
/// that cannot start, and Docker Compose does not wait either.
fn is_restarted_at_once(task: &Task) -> bool {
    let has_delay = task.spec().restart.as_ref().is_some_and(|policy| policy.delay.is_some());
    let has_settled = reached_at(task).since(task.meta.created_at) >= SETTLED_AFTER;
    task.status.state == TaskState::Failed && has_settled && !has_delay
}

/// Returns when the next attempt may start alongside a running task, after `last` has ended.
pub(crate) fn retry_at(
    service_view: &ServiceView<'_>,
    slot: &Slot<'_>,
    last: &Task,
    version: u64,
) -> Timestamp {
    let service = service_view.service;
    let revision = service_view.view.revision(service.id, version);
    let next = Candidate {
        id: None,
        node: None,
        created_at: service_view.now,
        spec: revision.map_or(&service.spec, |revision| &revision.spec),
    };
    reached_at(last).plus(delay(service_view, &next, slot))
}

/// Returns the delay after rejections, if the candidate is on a node that has not rejected it. An
/// image or directory that is missing on one node may exist on the next.
fn delay_on_another_node<'t>(
    service_view: &ServiceView<'_>,
    candidate: &Candidate<'_>,
    rejected: impl Iterator<Item = &'t Arc<Task>>,
    base: Duration,
) -> Option<Duration> {
    let nodes: Vec<_> = rejected.map(|task| task.node_id).collect();
    if nodes.is_empty() || candidate.node.is_none() || nodes.contains(&candidate.node) {
        return None;
    }

    // The candidate's own record counts towards the history limit.
    let history_length =
        retention(service_view.view).map_or(usize::MAX, |limit| limit.saturating_sub(1));
    let is_quick = nodes.len() <= QUICK_REJECTIONS_MAX && nodes.len() < history_length;
    Some(if is_quick { DELAY_MIN } else { base.max(LOOP_DELAY_MIN) })
}

/// Returns the delay after `ends` consecutive early exits, of which `failures` were failures.
fn backoff_delay(base: Duration, ends: usize, failures: usize) -> Duration {
    debug_assert!(failures <= ends, "failures are among the ends");
    if ends < CRASH_LOOP_MIN {
        return base;
    }

    let base = base.max(LOOP_DELAY_MIN);
    let doublings_max = BACKOFF_FACTOR_MAX.ilog2() as usize;
    let doublings = (failures + 1).saturating_sub(CRASH_LOOP_MIN).min(doublings_max);
    Backoff::new(base, BACKOFF_DELAY_MAX.max(base)).delay(doublings as u32)
}

/// Returns when the restart delay of a task that is held at `Ready` ends, or `None` if it is not
/// held. The task may have to wait longer for its predecessor.
pub fn delayed_until(view: &State, task: &Task, now: Timestamp) -> Option<Timestamp> {
    let is_held = task.desired_state == TaskState::Ready && !task.status.state.is_terminal();
    if !is_held {
        return None;
    }

    let service = view.services().get(task.service_id?)?;
    let service_view = ServiceView::new(view, service, now);
    let slot = Slot::read(&service_view, SlotKey::of(task));
    let delay = delay(&service_view, &Candidate::task(task), &slot);
    Some(task.meta.created_at.plus(delay))
}

/// Returns when a candidate may start: after its delay, and after every other task in the slot has
/// ended or timed out. Returns `None` while another task may still write to its volumes.
pub(crate) fn start_at(
    service_view: &ServiceView<'_>,
    slot: &Slot<'_>,
    candidate: &Candidate<'_>,
) -> Option<Timestamp> {
    let others = || slot.records.iter().filter(|task| Some(task.id) != candidate.id);
    if others().any(|task| volume_claims::blocks_successor(service_view.view, task, candidate.spec))
    {
        return None;
    }
    let after_delay = candidate.created_at.plus(delay(service_view, candidate, slot));

    // A standby is created long before its predecessor is asked to stop, so its wait counts from
    // the predecessor's last change instead.
    let wait_start = |old: &Task| {
        if crate::in_place::pulls_first(&old.service_spec, candidate.spec) {
            candidate.created_at.max(old.meta.updated_at)
        } else {
            candidate.created_at
        }
    };
    let stop_deadlines = others()
        .filter(|task| service_view.occupies(task) && !is_left_behind(service_view.view, task))
        .map(|task| wait_start(task).plus(wait_max(task, service_view.service)));
    stop_deadlines.chain([after_delay]).max()
}

/// Returns how long a replacement waits for a task to end. SwarmKit waits one minute. A longer stop
/// grace period extends the wait, or two tasks would run in one slot.
pub(crate) fn wait_max(task: &Task, service: &Service) -> Duration {
    // A stop in progress keeps its grace period if the change that set it is rolled back.
    let previous_spec = service.previous_spec.as_ref().unwrap_or(&service.spec);
    wait_under(task, &service.spec).max(wait_under(task, previous_spec))
}

fn wait_under(task: &Task, spec: &ServiceSpec) -> Duration {
    let grace = task.stop_grace_period(spec);
    OLD_TASK_WAIT_MAX.max(grace.saturating_add(STOP_WAIT_SLACK))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_delay_doubles_from_the_third_failure_in_a_row_up_to_eight_times() {
        let secs = |n| backoff_delay(Duration::from_secs(5), n, n).as_secs();
        assert_eq!([1, 2, 3, 4, 5, 6, 60].map(secs), [5, 5, 10, 20, 40, 40, 40]);
        assert_eq!(backoff_delay(Duration::ZERO, 2, 2), Duration::ZERO);
        assert_eq!(backoff_delay(Duration::ZERO, 3, 3), Duration::from_secs(2));
    }

    #[test]
    fn tasks_that_succeed_and_delays_used_as_a_schedule_are_not_slowed_down() {
        let (second, hour) = (Duration::from_secs(1), Duration::from_secs(3600));
        assert_eq!(backoff_delay(Duration::ZERO, 9, 0), second);
        assert_eq!(backoff_delay(5 * second, 9, 0), 5 * second);
        assert_eq!(backoff_delay(hour, 9, 9), hour);
    }

    #[test]
    fn replacement_wait_covers_kill_and_report() {
        let waits = |grace: Option<u64>| {
            let container = types::ContainerSpec {
                stop_grace_period: grace.map(Duration::from_secs),
                ..types::ContainerSpec::default()
            };
            let mut spec = types::ServiceSpec::default();
            spec.task.runtime = types::Runtime::Container(Box::new(container));
            let raised = wait_under(&Task::new(TaskId::MIN, ServiceSpec::default()), &spec);
            let own = wait_under(&Task::new(TaskId::MIN, spec), &ServiceSpec::default());
            assert_eq!(raised, own, "the longer of the two periods counts");
            own
        };
        for grace in [None, Some(0), Some(70), Some(3_600)] {
            let by_itself = grace.map_or(types::defaults::STOP_GRACE_PERIOD, Duration::from_secs);
            let killed = by_itself + types::defaults::STOP_SLACK;
            assert!(waits(grace) >= killed + Duration::from_secs(5), "{grace:?}");
        }
        assert_eq!(waits(Some(10)), OLD_TASK_WAIT_MAX);
    }
}
