//! Decides whether a service that runs too few tasks is a problem.
//!
//! A slot without a running task is expected if its work is done, or if somebody has asked for a
//! change and the new task is on its way. A slot that a failure has emptied never is. See
//! `design/decisions/0500-report-what-needs-action.md`.

use std::collections::BTreeSet;
use std::time::Duration;

use cluster_state::State;
use types::options::{Dependency, DependencyCondition};
use types::service::UpdateState;
use types::task::RestartCondition;
use types::{Service, ServiceId, SlotKey, Task, TaskReason, TaskState, Timestamp};

use super::census::ServiceTasks;

/// The longest time for one step of a start, such as the pull or the first health check.
const STEP_TIME_MAX: Duration = Duration::from_secs(10 * 60);

/// The longest wait for a dependency that is still at work, such as a migration.
const DEPENDENCY_TIME_MAX: Duration = Duration::from_secs(30 * 60);

/// A task that is created this soon after a change of its service or a join belongs to that event.
const REACTION_TIME_MAX: Duration = Duration::from_secs(60);

/// Counts the slots of a service that are expected to lack a running task.
pub(super) fn expected(state: &State, census: &ServiceTasks<'_>, now: Timestamp) -> u64 {
    let service = census.service;

    // No other slot can have an expected gap.
    let mut candidates = census.starting_or_finished.clone();
    for node in state.nodes().iter().filter(|node| reboots::is_rebooting(state, node.id)) {
        let tasks = state.tasks().of_service_on_node(service.id, node.id);
        candidates.extend(tasks.into_iter().map(|task| SlotKey::of(task)));
    }

    let mut count = 0;
    for key in candidates {
        let mut tasks: Vec<&Task> = orchestrator::records(state, service.id, key)
            .into_iter()
            .map(|task| &**task)
            .filter(|task| SlotKey::of(task) == key && task.desired_state != TaskState::Remove)
            .collect();
        tasks.sort_by_key(|task| std::cmp::Reverse(task.meta.created_at));

        if let [newest, older @ ..] = &tasks[..] {
            let slot = Slot { state, service, newest, older };
            count += u64::from(slot.is_counted_as_missing() && slot.is_expected(now));
        }
    }
    count
}

/// Returns when an update last brought up a task, unless a task of that update has failed.
pub(super) fn last_progress(state: &State, service: &Service) -> Option<Timestamp> {
    let updated =
        || state.tasks().of_service(service.id).filter(|task| *task.spec() == service.spec.task);
    if updated().any(|task| task.status.has_failed()) {
        return None;
    }
    updated().filter(|task| task.status.is_healthy()).map(|task| task.meta.created_at).max()
}

struct Slot<'a> {
    state: &'a State,
    service: &'a Service,
    newest: &'a Task,
    /// The other tasks, newest first.
    older: &'a [&'a Task],
}

impl Slot<'_> {
    fn previous(&self) -> Option<&Task> {
        self.older.first().copied()
    }

    /// Whether the slot adds more to the desired tasks than to the running ones.
    fn is_counted_as_missing(&self) -> bool {
        let is_wanted = |task: &Task| task.desired_state < TaskState::Shutdown;
        let runs = |task: &Task| {
            is_wanted(task) && task.status.is_healthy() && !self.state.is_stranded(task)
        };

        if self.service.spec.mode.is_global() {
            is_wanted(self.newest)
                && !self.state.is_absent_global(self.newest)
                && !runs(self.newest)
        } else {
            !runs(self.newest) && !self.previous().is_some_and(runs)
        }
    }

    fn is_expected(&self, now: Timestamp) -> bool {
        (is_done(self.newest) && !is_server(self.state, self.service))
            || self.waits_for_reboot()
            || (self.was_asked_for() && !self.follows_failure() && self.is_on_its_way(now))
    }

    /// Whether the slot's node is in a planned reboot, which has its own deadline.
    fn waits_for_reboot(&self) -> bool {
        let node = self.newest.node_id.or_else(|| self.previous()?.node_id);
        node.is_some_and(|node| reboots::is_rebooting(self.state, node))
            && !is_broken(self.newest)
            && !self.previous().is_some_and(is_broken)
    }

    /// Whether the newest task follows from a deploy, a scaling or a drain, and not from a failure.
    fn was_asked_for(&self) -> bool {
        let Some(previous) = self.previous() else {
            // The task history may be too short to show a failure, so the change must be evident.
            let follows = |at: Timestamp| self.newest.meta.created_at.since(at) < REACTION_TIME_MAX;
            let node = self.newest.node_id.and_then(|id| self.state.nodes().get(id));
            let mut updates = self.service.update_status.iter();
            return follows(self.service.meta.updated_at)
                || updates.any(|update| update.state == UpdateState::Updating)
                || node.is_some_and(|node| follows(node.meta.created_at));
        };

        if previous.eviction.is_some() || previous.status.is_lost_with_node() {
            return false;
        }
        if previous.status.state.is_terminal() {
            return previous.status.reason() == Some(TaskReason::Ordered) || is_done(previous);
        }
        previous.status.is_healthy()
            && !previous.node_id.is_some_and(|node| self.state.is_node_lost(node))
    }

    /// Whether a task failed shortly before the newest was created. A deploy that is meant to end
    /// an outage must not be reported as its end.
    fn follows_failure(&self) -> bool {
        let created_at = self.newest.meta.created_at;
        let is_recent = |task: &Task| created_at < task.meta.updated_at.plus(STEP_TIME_MAX);
        self.older.iter().any(|task| is_broken(task) && is_recent(task))
    }

    fn is_on_its_way(&self, now: Timestamp) -> bool {
        let task = self.newest;
        if !task.is_runnable()
            || task.status.state >= TaskState::Running
            || is_broken(task)
            || self.state.is_stranded(task)
        {
            return false;
        }

        let age = now.since(task.meta.created_at);
        if task.is_active() {
            return now.since(task.meta.updated_at) < STEP_TIME_MAX
                && age < DEPENDENCY_TIME_MAX * 2;
        }

        // It has no node yet. The previous task may still hold its port or its resources.
        (self.previous().is_some_and(Task::is_active) && age < STEP_TIME_MAX)
            || (age < DEPENDENCY_TIME_MAX
                && task.status.state == TaskState::New
                && has_working_dependency(self.state, self.service, &mut BTreeSet::new()))
    }
}

/// Whether a task has a fault of its own, as opposed to one of its node.
fn is_broken(task: &Task) -> bool {
    use TaskReason::{Failed, OutOfMemory, Rejected, Unhealthy};
    task.status.fails_health_check()
        || matches!(task.status.reason(), Some(Failed | OutOfMemory | Rejected | Unhealthy))
}

/// Whether a task has succeeded, and its policy does not restart it.
fn is_done(task: &Task) -> bool {
    let restart = task.spec().restart.as_ref();
    task.status.has_finished()
        && restart.is_some_and(|policy| policy.condition != RestartCondition::Any)
}

/// Whether clients expect the service to answer, so that its work is never done.
fn is_server(state: &State, service: &Service) -> bool {
    let mut dependencies = state.services().iter().flat_map(|other| &other.spec.options.depends_on);
    let needs_it = |dependency: &Dependency| {
        dependency.condition == DependencyCondition::Healthy
            && dependency.service == service.spec.annotations.name
    };

    !service.spec.options.routes.is_empty()
        || service.spec.endpoint.as_ref().is_some_and(|endpoint| !endpoint.ports.is_empty())
        || dependencies.any(needs_it)
}

/// Whether a direct or indirect dependency is still starting or running to completion, without a
/// failure. `seen` ends a cycle.
fn has_working_dependency(
    state: &State,
    service: &Service,
    seen: &mut BTreeSet<ServiceId>,
) -> bool {
    service.spec.options.depends_on.iter().any(|dependency| {
        let Some(other) = state.services().by_name(&dependency.service).next() else {
            return false;
        };
        let tasks = || state.tasks().of_service(other.id);
        let has_failed =
            |task: &Task| task.status.has_failed() && task.meta.created_at >= other.meta.updated_at;
        if !seen.insert(other.id) || tasks().any(|task| has_failed(task)) {
            return false;
        }

        let must_complete = dependency.condition == DependencyCondition::Completed;
        tasks().filter(|task| task.is_runnable()).any(|task| match task.status.state {
            TaskState::New => has_working_dependency(state, other, seen),
            TaskState::Running => must_complete && !state.is_stranded(task),
            _ => task.is_active() && !is_broken(task) && !state.is_stranded(task),
        })
    })
}

#[cfg(test)]
mod tests {
    use types::message::UNHEALTHY;
    use types::task::RestartPolicy;
    use types::{NodeId, ServiceSpec, TaskId};

    use super::*;

    const NOW: Timestamp = Timestamp(3_600 * 1_000_000_000);

    fn task(state: TaskState, at: Timestamp) -> Task {
        let mut spec = ServiceSpec::default();
        spec.task.restart =
            Some(RestartPolicy { condition: RestartCondition::None, ..RestartPolicy::default() });

        let mut task = Task::new(TaskId::MIN, spec);
        task.node_id = Some(NodeId::MIN);
        task.status.state = state;
        task.meta.created_at = at;
        task.meta.updated_at = at;
        task
    }

    fn is_expected(state: &State, newest: &Task, older: &[&Task]) -> bool {
        let mut spec = ServiceSpec::default();
        spec.annotations.name = "db".into();
        let service = Service::new(ServiceId::MIN, spec);
        Slot { state, service: &service, newest, older }.is_expected(NOW)
    }

    #[test]
    fn a_deploy_does_not_end_an_outage_before_its_task_runs() {
        let (new, stopped) = (task(TaskState::Preparing, NOW), task(TaskState::Shutdown, NOW));
        for (failed_at, expected) in [(Timestamp::ZERO, true), (NOW, false)] {
            let failed = task(TaskState::Failed, failed_at);
            assert_eq!(is_expected(&State::default(), &new, &[&stopped, &failed]), expected);
        }
    }

    #[test]
    fn a_failed_health_check_ends_the_allowance_of_a_start() {
        let state = State::default();
        let (mut new, stopped) = (task(TaskState::Starting, NOW), task(TaskState::Shutdown, NOW));
        assert!(is_expected(&state, &new, &[&stopped]));

        new.status.err = UNHEALTHY.into();
        assert!(!is_expected(&state, &new, &[&stopped]));
    }

    #[test]
    fn the_repair_of_an_unhealthy_task_has_no_allowance() {
        let new = task(TaskState::Preparing, NOW);
        for state in [TaskState::Running, TaskState::Failed] {
            let mut unhealthy = task(state, Timestamp::ZERO);
            unhealthy.status.err = UNHEALTHY.into();
            assert!(!is_expected(&State::default(), &new, &[&unhealthy]));
        }
    }

    #[test]
    fn a_service_that_must_be_healthy_for_another_is_never_done() {
        for (condition, expected) in
            [(DependencyCondition::Started, true), (DependencyCondition::Healthy, false)]
        {
            let mut web = ServiceSpec::default();
            web.annotations.name = "web".into();
            web.options.depends_on.push(Dependency { service: "db".to_owned(), condition });
            let state = test_state::state_with(NOW, [Service::new(ServiceId::MAX, web).into()]);
            assert_eq!(is_expected(&state, &task(TaskState::Complete, NOW), &[]), expected);
        }
    }
}
