//! How far a service has come, in one message: what the waiting command line shows.
//!
//! A pure function of the tables; it never waits and never guesses.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use orchestrator::Judge;
use store::State;
use types::node::{Availability, Membership};
use types::service::{UpdateState, UpdateStatus};
use types::task::RestartCondition;
use types::{Node, NodeState, Service, ServiceMode, SlotKey, Task, TaskState, defaults};
use wire::{api, swarm::v1 as pb};

use crate::service::Counts;

/// Rows sent when the client does not say how many it wants.
const ROWS_DEFAULT: usize = 50;

/// The progress of a service, or its removal.
pub fn of(state: &State, id: types::ServiceId, rows_max: usize) -> pb::ServiceProgress {
    let version = Some(api::Version {
        index: state.version(),
    });
    let Some(service) = state.services().get(id) else {
        return pb::ServiceProgress {
            service_id: id.to_string(),
            phase: pb::service_progress::Phase::Removed.into(),
            failure: "the service was removed".into(),
            version,
            ..Default::default()
        };
    };
    let rows = Rows::new(state, service);
    let phase = phase(service, &rows);
    let origin = service
        .update_status
        .as_ref()
        .and_then(UpdateStatus::origin);
    let limit = if rows_max == 0 {
        ROWS_DEFAULT
    } else {
        rows_max
    };
    pb::ServiceProgress {
        service_id: id.to_string(),
        service_name: service.spec.annotations.name.clone(),
        phase: phase.into(),
        converged: phase == pb::service_progress::Phase::Converged,
        failure: failure(service, phase, &rows),
        blocked_by: rows.blocked_by(),
        tasks_desired: rows.desired,
        tasks_running: rows.running,
        tasks_completed: rows.completed,
        tasks_failed: rows.failed,
        tasks_up_to_date: rows.up_to_date,
        truncated: rows.live.len() > limit,
        tasks: rows
            .live
            .iter()
            .take(limit)
            .map(|task| rows.row(state, task))
            .collect(),
        update_status: service.update_status.as_ref().map(Into::into),
        version,
        spec_version: Some(api::Version {
            index: service.spec_version,
        }),
        monitor_ns: monitor(service),
        update_origin: origin.map(wire::reason::origin).unwrap_or_default().into(),
    }
}

fn monitor(service: &Service) -> i64 {
    if service.spec.mode.is_job() {
        return 0;
    }
    let own = service.spec.update.and_then(|u| u.monitor);
    i64::try_from(own.unwrap_or(defaults::UPDATE_MONITOR).as_nanos()).unwrap_or(i64::MAX)
}

fn phase(service: &Service, rows: &Rows<'_>) -> pb::service_progress::Phase {
    use pb::service_progress::Phase;
    let update = service
        .update_status
        .as_ref()
        .map(|u| u.state)
        .unwrap_or_default();
    match update {
        UpdateState::Updating => Phase::Updating,
        UpdateState::RollbackStarted => Phase::RollingBack,
        UpdateState::Paused | UpdateState::RollbackPaused => Phase::Paused,
        _ if rows.is_done(service) => Phase::Converged,
        _ if rows.cannot_finish(service) => Phase::Failed,
        _ => Phase::Converging,
    }
}

fn failure(service: &Service, phase: pb::service_progress::Phase, rows: &Rows<'_>) -> String {
    use pb::service_progress::Phase;
    match (phase, &service.update_status) {
        (Phase::Paused, Some(update)) => update.message.clone(),
        (Phase::Failed, _) => rows.why_given_up(),
        (Phase::Converged, Some(update)) if update.state == UpdateState::RollbackCompleted => {
            // One that somebody asked for keeps the spec it came from; one that failed forgets it.
            match service.previous_spec {
                None => match update.message.split_once("; update rolled back ") {
                    Some((_, reason)) => format!("the update was rolled back {reason}"),
                    None => "the update failed and was rolled back".into(),
                },
                Some(_) => String::new(),
            }
        }
        _ => String::new(),
    }
}

/// Tasks of a slot that failed with the present spec.
#[derive(Default)]
struct Failures<'a> {
    count: u32,
    last: Option<&'a Task>,
}

/// The tasks of a service, sorted by what a user wants to see first.
struct Rows<'a> {
    service: &'a Service,
    judge: Judge<'a>,
    live: Vec<&'a Task>,
    /// What failed in each slot and is still on record.
    failures: BTreeMap<SlotKey, Failures<'a>>,
    desired: u64,
    running: u64,
    completed: u64,
    failed: u64,
    up_to_date: u64,
    /// Tasks that run and that no update is going to replace.
    settled: u64,
    /// Tasks that have ended and were not dealt with yet: they may be replaced at once.
    undecided: u64,
    /// Slots that stay empty because their last task did what it had to. Not those of jobs.
    finished: u64,
    /// The last tasks of slots that stay empty for lack of attempts.
    given_up: Vec<&'a Arc<Task>>,
}

impl<'a> Rows<'a> {
    fn new(state: &'a State, service: &'a Arc<Service>) -> Self {
        let counts = Counts::of(state, service);
        let tasks: Vec<_> = state.tasks().of_service(service.id).collect();
        let mut rows = Self {
            service,
            judge: Judge::new(state, service, &tasks),
            live: Vec::new(),
            failures: BTreeMap::new(),
            desired: counts.desired,
            running: 0,
            completed: counts.completed,
            failed: 0,
            up_to_date: 0,
            settled: 0,
            undecided: 0,
            finished: 0,
            given_up: Vec::new(),
        };
        let is_global = service.spec.mode.is_global();
        if is_global {
            let placed = state.nodes().iter().filter(|n| takes_global(n, service));
            rows.desired = rows.desired.max(placed.count() as u64);
        }
        if let ServiceMode::ReplicatedJob {
            total_completions, ..
        } = service.spec.mode
        {
            rows.desired = total_completions;
        }
        let iteration = service.job_status.map(|j| j.iteration);
        for &task in &tasks {
            if !service.spec.mode.is_job() || task.job_iteration == iteration {
                rows.count(task);
            }
        }
        if is_global || (rows.live.len() as u64) < rows.desired {
            rows.count_ends(&tasks);
        }
        if is_global {
            // A node that does not answer at present may have had its task.
            rows.desired = rows.desired.max(rows.taken());
        }
        rows.live
            .sort_by_key(|t| (t.status.state == TaskState::Running, t.slot, t.id));
        rows
    }

    fn count(&mut self, task: &'a Task) {
        let ended = task.status.state.is_terminal();
        self.undecided += u64::from(ended && task.desired_state <= TaskState::Complete);
        if task.desired_state <= TaskState::Complete && !task.status.state.is_terminal() {
            self.live.push(task);
            let running = task.status.state == TaskState::Running;
            self.running += u64::from(running);
            self.up_to_date += u64::from(running && !self.judge.is_outdated(task));
            self.settled += u64::from(running && !self.judge.awaits_update(task));
        } else if task.status.has_failed() && Self::ran_present_spec(self.service, task) {
            self.failed += 1;
            self.failures
                .entry(SlotKey::of(task))
                .or_default()
                .add(task);
        }
    }

    /// Counts the slots that stay empty. Few have to be looked at: where something lives, or a job
    /// has a completion, nothing was given up.
    fn count_ends(&mut self, tasks: &[&Arc<Task>]) {
        let is_job = self.service.spec.mode.is_job();
        let counted = |t: &Task| is_job && t.status.has_finished();
        let ended = tasks.iter().filter(|t| !t.is_runnable() && !counted(t));
        let mut slots: BTreeSet<SlotKey> = ended.map(|t| SlotKey::of(t)).collect();
        for task in &self.live {
            slots.remove(&SlotKey::of(task));
        }
        let slots = slots.into_iter();
        let last = slots.filter_map(|slot| self.judge.last_of_ended(slot));
        let (finished, given_up): (Vec<&Arc<Task>>, Vec<_>) = last.partition(|t| is_finished(t));
        self.finished = finished.len() as u64;
        self.given_up = given_up;
    }

    /// Whether a task that ended was made from what the service asks for now. A change of the
    /// number of replicas makes a new spec version and leaves tasks as they are.
    fn ran_present_spec(service: &Service, task: &Task) -> bool {
        task.spec_version == Some(service.spec_version)
            || task.service_spec.task == service.spec.task
    }

    fn is_done(&self, service: &Service) -> bool {
        let scheduled = orchestrator::runs_only_when_due(service);
        if scheduled && self.live.is_empty() && self.undecided == 0 && self.failed == 0 {
            // Nobody waits for the next time that it is due.
            return true;
        }
        match service.spec.mode {
            ServiceMode::ReplicatedJob {
                total_completions, ..
            } => self.completed >= total_completions,
            ServiceMode::GlobalJob => {
                self.live.is_empty() && self.given_up.is_empty() && self.completed >= self.desired
            }
            ServiceMode::Replicated { .. } | ServiceMode::Global => {
                let live = self.live.len() as u64;
                self.settled == live && live + self.finished == self.desired
            }
        }
    }

    /// The restart policy has given up slots, and nothing is on its way in the others.
    fn cannot_finish(&self, service: &Service) -> bool {
        let is_job = service.spec.mode.is_job();
        let settled = if is_job { 0 } else { self.settled };
        let is_settled = self.live.len() as u64 == settled;
        is_settled && !self.given_up.is_empty() && self.taken() == self.desired
    }

    /// Slots that have a task, or had one that nothing follows.
    fn taken(&self) -> u64 {
        let (live, given_up) = (self.live.len() as u64, self.given_up.len() as u64);
        live + self.completed + self.finished + given_up
    }

    fn why_given_up(&self) -> String {
        let (count, desired) = (self.given_up.len(), self.desired);
        let what = format!("{count} of {desired} tasks ended and may not be tried again");
        let mut reasons = self.given_up.iter().map(|t| &*t.status.err);
        match reasons.find(|err| !err.is_empty()) {
            Some(why) => format!("{what}: {why}"),
            None => what,
        }
    }

    fn blocked_by(&self) -> String {
        let mut reasons: BTreeMap<String, usize> = BTreeMap::new();
        for task in self
            .live
            .iter()
            .filter(|t| t.status.state != TaskState::Running)
        {
            let reason = self.reason(task);
            if !reason.is_empty() {
                *reasons.entry(reason).or_default() += 1;
            }
        }
        let most = reasons.into_iter().max_by_key(|(_, count)| *count);
        most.map(|(reason, _)| reason).unwrap_or_default()
    }

    fn row(&self, state: &State, task: &Task) -> pb::TaskProgress {
        let node = task.node_id.and_then(|id| state.nodes().get(id));
        pb::TaskProgress {
            task_id: task.id.to_string(),
            slot: task.slot,
            node_id: task.node_id.map(|id| id.to_string()).unwrap_or_default(),
            node_hostname: node.map(|n| n.hostname().to_owned()).unwrap_or_default(),
            state: task.status.state.number(),
            desired_state: task.desired_state.number(),
            blocked_by: self.reason(task),
            err: task.status.err.to_string(),
            reason: wire::reason::number(task.status.reason()),
            since_ns: i64::try_from(task.status.timestamp.0).unwrap_or(i64::MAX),
            up_to_date: !self.judge.is_outdated(task),
            restarts: self.failures.get(&SlotKey::of(task)).map_or(0, |f| f.count),
        }
    }

    /// Why a task is not further. Where the one before it failed, that is what the user has to
    /// know: the task itself only waits for its turn to fail again.
    fn reason(&self, task: &Task) -> String {
        let failed = self.failures.get(&SlotKey::of(task)).and_then(|f| f.last);
        match failed {
            Some(failed)
                if task.status.err.is_empty() && task.status.state != TaskState::Running =>
            {
                let why = match failed.status.err.as_ref() {
                    "" => failed.status.message.as_ref(),
                    err => err,
                };
                format!("trying again after a failure: {why}")
            }
            _ => reason(task),
        }
    }
}

impl<'a> Failures<'a> {
    fn add(&mut self, task: &'a Task) {
        self.count += 1;
        let newer = |last: &Task| last.status.timestamp < task.status.timestamp;
        if self.last.is_none_or(newer) {
            self.last = Some(task);
        }
    }
}

/// Whether a task that nothing follows did what it had to. One that is to be restarted whatever
/// happens never has: its attempts are used up.
fn is_finished(task: &Task) -> bool {
    let restart = task.spec().restart.as_ref();
    let may_end = restart.is_some_and(|r| r.condition != RestartCondition::Any);
    may_end && task.status.has_finished()
}

/// Whether a service with one task on every node puts one on this node, as far as its record says:
/// it is ready, takes tasks and satisfies the constraints.
fn takes_global(node: &Node, service: &Service) -> bool {
    let placement = service.spec.task.placement.as_ref();
    node.status.state == NodeState::Ready
        && node.spec.availability == Availability::Active
        && node.spec.membership == Membership::Accepted
        && placement.is_none_or(|p| scheduler::constraint::check_all(&p.constraints, node))
}

/// Why a task is not further, in words; empty when nothing is in its way.
pub fn reason(task: &Task) -> String {
    if !task.status.err.is_empty() {
        return task.status.err.to_string();
    }
    match task.status.state {
        TaskState::Ready if task.desired_state <= TaskState::Ready => {
            "waiting for the restart delay, or for the task it replaces to stop".into()
        }
        TaskState::Assigned => "waiting for its node to accept it".into(),
        _ => String::new(),
    }
}

#[cfg(test)]
mod tests {
    use store::Object;
    use types::container::PullOptions;
    use types::service::{EndpointSpec, JobStatus, PortConfig};
    use types::task::{Placement, RestartPolicy};
    use types::{NodeId, NodeSpec, ServiceSpec, Timestamp};
    use wire::swarm::v1::service_progress::Phase;

    use super::*;
    use crate::testing::tables;

    fn task(state: TaskState, desired: TaskState, err: &str) -> Task {
        let mut task = executor::testing::task("web", |_| {});
        task.desired_state = desired;
        task.status.state = state;
        task.status.err = err.into();
        task
    }

    /// A service of one slot with these tasks, one after the other.
    fn shown(tasks: &[(TaskState, TaskState, &str)]) -> pb::ServiceProgress {
        let tasks = tasks.iter();
        let tasks = tasks.map(|(state, desired, err)| task(*state, *desired, err));
        shown_of(tasks.collect(), |_| {})
    }

    fn shown_of(tasks: Vec<Task>, edit: impl FnOnce(&mut Service)) -> pb::ServiceProgress {
        let model = executor::testing::task("web", |_| {});
        let id = model.service_id.unwrap();
        let mut service = Service {
            spec_version: 1,
            ..Service::new(id, ServiceSpec::clone(&model.service_spec))
        };
        edit(&mut service);
        let node = Node::new(NodeId::from_u128(7).unwrap(), NodeSpec::default());
        let mut objects: Vec<Object> = vec![service.into(), node.into()];
        for (at, mut task) in tasks.into_iter().enumerate() {
            task.service_id = Some(id);
            task.status.timestamp = Timestamp::from_secs(at as u64);
            objects.push(task.into());
        }
        of(&tables(Timestamp::ZERO, objects), id, 0)
    }

    /// A service that allows one more attempt, and the states of the tasks of each slot. All that
    /// ended were dealt with.
    fn shown_slots(
        condition: RestartCondition,
        mode: ServiceMode,
        slots: &[&[TaskState]],
    ) -> pb::ServiceProgress {
        let edit = |spec: &mut Arc<ServiceSpec>| {
            let spec = Arc::make_mut(spec);
            spec.mode = mode;
            spec.task.restart = Some(RestartPolicy {
                condition,
                max_attempts: 1,
                ..RestartPolicy::default()
            });
        };
        let mut tasks = Vec::new();
        for (slot, states) in (u64::from(!mode.is_job())..).zip(slots) {
            for state in *states {
                let desired = match state {
                    TaskState::Complete if mode.is_job() => TaskState::Complete,
                    state if state.is_terminal() => TaskState::Shutdown,
                    _ => TaskState::Running,
                };
                let mut task = task(*state, desired, "");
                edit(&mut task.service_spec);
                task.slot = slot;
                task.node_id = NodeId::from_u128(7).filter(|_| mode.is_global());
                task.job_iteration = mode.is_job().then_some(0);
                tasks.push(task);
            }
        }
        shown_of(tasks, |service| {
            edit(&mut service.spec);
            service.job_status = mode.is_job().then(JobStatus::default);
        })
    }

    /// One completion is wanted of the service, once.
    fn make_job(service: &mut Service) {
        Arc::make_mut(&mut service.spec).mode = ServiceMode::ReplicatedJob {
            max_concurrent: 1,
            total_completions: 1,
        };
        service.job_status = Some(types::service::JobStatus::default());
    }

    #[test]
    fn a_rollback_that_nobody_asked_for_is_told_whatever_the_old_spec_does_on_failure() {
        let back = |asked: bool| {
            let runs = task(TaskState::Running, TaskState::Running, "");
            shown_of(vec![runs], |s| {
                s.previous_spec = asked.then(|| s.spec.clone());
                s.update_status = Some(types::service::UpdateStatus {
                    state: UpdateState::RollbackCompleted,
                    message: "rollback completed; update rolled back due to failure".into(),
                    ..Default::default()
                });
            })
        };
        assert_eq!(back(true).failure, "");
        assert_eq!(
            back(false).failure,
            "the update was rolled back due to failure"
        );
    }

    /// Whether a service whose only task runs has converged after something else was asked of it,
    /// and whether that task is up to date.
    fn asked_anew(edit: impl FnOnce(&mut ServiceSpec)) -> (bool, bool) {
        let mut runs = task(TaskState::Running, TaskState::Running, "");
        runs.node_id = NodeId::from_u128(7);
        let progress = shown_of(vec![runs], |s| {
            edit(Arc::make_mut(&mut s.spec));
            s.spec_version = 2;
        });
        (progress.converged, progress.tasks[0].up_to_date)
    }

    #[test]
    fn a_service_has_converged_when_its_tasks_may_stay_and_not_when_they_are_to_be_replaced() {
        let credentials = |s: &mut ServiceSpec| {
            s.task.container_mut().unwrap().pull_options = Some(PullOptions::default());
        };
        assert_eq!(asked_anew(credentials), (true, true));
        let placed = |role: &str| {
            Some(Placement {
                constraints: vec![format!("node.role == {role}")],
                ..Placement::default()
            })
        };
        let stays = asked_anew(|s| s.task.placement = placed("worker"));
        assert_eq!(stays, (true, true));
        let goes = asked_anew(|s| s.task.placement = placed("manager"));
        assert_eq!(goes, (false, false));
        let endpoint = EndpointSpec {
            ports: vec![PortConfig::default()],
            ..EndpointSpec::default()
        };
        let publishes = asked_anew(|s| s.endpoint = Some(endpoint));
        assert_eq!(publishes, (false, false));
    }

    #[test]
    fn a_service_has_converged_when_its_tasks_did_what_they_had_to() {
        use RestartCondition::{Any, None, OnFailure};
        let phase = |condition, slots: &[&[TaskState]]| {
            let replicas = slots.len() as u64;
            shown_slots(condition, ServiceMode::Replicated { replicas }, slots).phase()
        };
        let (done, runs) = (TaskState::Complete, TaskState::Running);
        assert_eq!(phase(None, &[&[done]]), Phase::Converged);
        assert_eq!(phase(OnFailure, &[&[done], &[runs]]), Phase::Converged);
        assert_eq!(phase(Any, &[&[done]]), Phase::Converging);
        assert_eq!(phase(Any, &[&[done, done]]), Phase::Failed);
    }

    #[test]
    fn a_service_has_failed_when_a_slot_is_given_up_and_nothing_else_is_on_its_way() {
        let shown = |slots: &[&[TaskState]]| {
            let mode = ServiceMode::Replicated { replicas: 2 };
            shown_slots(RestartCondition::OnFailure, mode, slots)
        };
        let (fails, runs) = (TaskState::Failed, TaskState::Running);
        let failed = shown(&[&[runs], &[fails, fails]]);
        assert_eq!(failed.phase(), Phase::Failed);
        let words = "1 of 2 tasks ended and may not be tried again";
        assert_eq!(failed.failure, words);
        let tried_again = shown(&[&[runs], &[fails]]);
        assert_eq!(tried_again.phase(), Phase::Converging);
        let starts = shown(&[&[TaskState::Starting], &[fails, fails]]);
        assert_eq!(starts.phase(), Phase::Converging);
    }

    #[test]
    fn a_job_has_failed_when_what_is_left_of_it_may_not_be_tried_again() {
        let phase = |mode, slots: &[&[TaskState]]| {
            shown_slots(RestartCondition::OnFailure, mode, slots).phase()
        };
        let twice = ServiceMode::ReplicatedJob {
            max_concurrent: 1,
            total_completions: 2,
        };
        let (fails, done) = (TaskState::Failed, TaskState::Complete);
        assert_eq!(phase(twice, &[&[done], &[fails, fails]]), Phase::Failed);
        assert_eq!(phase(twice, &[&[fails, fails]]), Phase::Converging);
        assert_eq!(phase(twice, &[&[done], &[fails, done]]), Phase::Converged);
        let everywhere = ServiceMode::GlobalJob;
        assert_eq!(phase(everywhere, &[&[fails, done]]), Phase::Converged);
        assert_eq!(phase(everywhere, &[&[fails, fails]]), Phase::Failed);
    }

    #[test]
    fn a_task_that_waits_for_its_next_try_shows_what_failed_last() {
        let progress = shown(&[
            (TaskState::Failed, TaskState::Shutdown, "exit code 3"),
            (TaskState::Rejected, TaskState::Shutdown, "no such image"),
            (TaskState::Ready, TaskState::Ready, ""),
        ]);
        let words = "trying again after a failure: no such image";
        assert_eq!(progress.blocked_by, words);
        assert_eq!(progress.tasks[0].blocked_by, words);
        assert_eq!(progress.tasks[0].restarts, 2);
    }

    #[test]
    fn the_first_slot_of_a_job_counts_its_failures_whichever_nodes_they_were_on() {
        let mut tasks = [
            task(TaskState::Failed, TaskState::Shutdown, "exit code 3"),
            task(TaskState::Pending, TaskState::Complete, ""),
        ];
        tasks[0].node_id = types::NodeId::from_u128(7);
        for task in &mut tasks {
            task.slot = 0;
            task.job_iteration = Some(0);
        }
        let progress = shown_of(tasks.into(), make_job);
        assert_eq!(progress.tasks[0].restarts, 1);
        assert_eq!(
            progress.blocked_by,
            "trying again after a failure: exit code 3"
        );
    }

    #[test]
    fn what_blocks_a_task_now_goes_before_what_failed_then() {
        let progress = shown(&[
            (TaskState::Failed, TaskState::Shutdown, "exit code 3"),
            (TaskState::Pending, TaskState::Running, "no node fits"),
        ]);
        assert_eq!(progress.blocked_by, "no node fits");
        assert_eq!(progress.tasks[0].reason(), pb::TaskReason::Unplaceable);
    }

    #[test]
    fn a_running_task_is_not_held_up_by_old_failures() {
        let progress = shown(&[
            (TaskState::Failed, TaskState::Shutdown, "exit code 3"),
            (TaskState::Running, TaskState::Running, ""),
        ]);
        assert_eq!(progress.blocked_by, "");
        assert_eq!(progress.tasks[0].blocked_by, "");
    }

    #[test]
    fn a_job_that_waits_for_its_schedule_has_converged_and_one_that_runs_has_not() {
        let scheduled = |s: &mut Service| {
            make_job(s);
            let schedule = types::options::Schedule::of("@daily");
            Arc::make_mut(&mut s.spec).options.schedule = Some(schedule);
        };
        assert!(shown_of(Vec::new(), scheduled).converged);
        assert!(!shown_of(Vec::new(), make_job).converged);
    }
}
