//! The progress of a service, which the command line shows while it waits for convergence.
//!
//! A watcher passes each change of the cluster to [`Progress::observe`], which only notes the
//! affected slots. [`Progress::message`] then updates the task counts: it subtracts those slots as
//! they were at the last count, and adds them as they are now. A change that can affect any task,
//! such as one of the service or of a node, makes it count all tasks again.

mod tally;
mod wait_limit;

use std::collections::BTreeSet;
use std::sync::Arc;

use cluster_state::{Change, State};
use orchestrator::TaskInspector;
use types::message::{WAITS_FOR_NODE, WAITS_FOR_RESTART, parse_rollback_reason};
use types::node::{Availability, Membership};
use types::service::{UpdateState, UpdateStatus};
use types::{Node, NodeState, Service, ServiceId, ServiceMode, SlotKey, Task, TaskState, defaults};
use wire::{api, swarm::v1 as pb};

use tally::{Sign, Slot, Tally};

/// Rows sent when the client does not say how many it wants.
const ROWS_DEFAULT: usize = 50;

/// How many tasks are asked for the limit of their wait. Those that do not run come first.
const WAITING_TASKS_MAX: usize = 4;

/// Tracks the progress of a service incrementally.
#[derive(Debug)]
pub struct Progress {
    id: ServiceId,
    /// `None` if a full recount is needed.
    counted: Option<Counted>,
    /// The slots that have changed since the last count.
    changed: BTreeSet<SlotKey>,
    has_changes: bool,
}

/// The task counts, and the state that they are from.
#[derive(Debug, PartialEq)]
struct Counted {
    tally: Tally,
    state: Arc<State>,
}

impl Progress {
    /// Creates a tracker. Its first message counts all tasks.
    pub fn new(id: ServiceId) -> Self {
        Self { id, counted: None, changed: BTreeSet::new(), has_changes: true }
    }

    /// Marks what a change invalidates.
    pub fn observe(&mut self, change: &Change) {
        match change {
            Change::Task(diff) if diff.latest().service_id == Some(self.id) => {
                let versions = diff.old.iter().chain(&diff.new);
                self.changed.extend(versions.map(|task| SlotKey::of(task)));
                self.has_changes = true;
            }
            Change::Service(diff) if diff.latest().id == self.id => *self = Self::new(self.id),
            // An update may be waiting for a member that belongs to another service.
            Change::Task(diff) if types::members::is_member(&diff.latest().service_spec) => {
                self.has_changes = true;
            }
            // Whether a task is up to date depends on its node.
            Change::Node(diff) => {
                self.counted = None;
                // When a node goes down or returns, the progress can change without any change to
                // the records of its tasks.
                let is_down = |node: &Arc<Node>| node.status.state == NodeState::Down;
                self.has_changes |= diff.old.iter().any(is_down) != diff.new.iter().any(is_down);
            }
            Change::Operation(diff) => {
                self.has_changes |=
                    diff.latest().as_snapshot().is_some_and(|work| work.is_outside_release);
            }
            Change::Cluster(_) | Change::Claim(_) | Change::Inventory(_) => self.counted = None,
            _ => {}
        }
    }

    /// Whether the service or its tasks have changed since the last message.
    pub fn has_changes(&self) -> bool {
        self.has_changes
    }

    /// Returns whether the next message recounts every task of the service.
    pub fn needs_recount(&self) -> bool {
        self.counted.is_none()
    }

    /// Replaces the state of the last count with `state` if no slot has changed, so that the older
    /// state's memory can be freed. All changes up to `state` must have been observed.
    pub fn release_old_state(&mut self, state: &Arc<State>) {
        if self.changed.is_empty()
            && let Some(counted) = &mut self.counted
        {
            counted.state = state.clone();
        }
    }

    /// Returns the progress of the service, or reports its removal. All changes up to `state` must
    /// have been observed.
    pub fn message(&mut self, state: &Arc<State>, rows_max: usize) -> pb::ServiceProgress {
        self.has_changes = false;
        let Some(service) = state.services().get(self.id) else {
            return pb::ServiceProgress {
                service_id: self.id.to_string(),
                phase: pb::service_progress::Phase::Removed.into(),
                failure: "the service was removed".into(),
                version: Some(version(state)),
                ..Default::default()
            };
        };

        let tally = self.count(state, service);
        let counted = self.counted.insert(Counted { tally, state: state.clone() });
        message(&Summary::new(state, service, &counted.tally), rows_max)
    }

    fn count(&mut self, state: &State, service: &Arc<Service>) -> Tally {
        let changed = std::mem::take(&mut self.changed);
        let Some(Counted { mut tally, state: before }) = self.counted.take() else {
            let mut tally = Tally::default();
            tally.count(Sign::Plus, state, service, state.tasks().of_service(self.id).collect());
            return tally;
        };

        for (sign, state) in [(Sign::Minus, &*before), (Sign::Plus, state)] {
            let tasks = changed.iter().flat_map(|key| slot_tasks(state, service, *key));
            tally.count(sign, state, service, tasks.collect());
        }
        tally
    }
}

fn slot_tasks<'a>(state: &'a State, service: &Service, key: SlotKey) -> Vec<&'a Arc<Task>> {
    let mut records = orchestrator::records(state, service.id, key);
    // All tasks of a global service have the same slot number.
    records.retain(|task| SlotKey::of(task) == key);
    records
}

fn version(state: &State) -> api::Version {
    api::Version { index: state.version() }
}

fn message(summary: &Summary<'_>, rows_max: usize) -> pb::ServiceProgress {
    let Summary { state, service, tally, .. } = *summary;
    let phase = phase(service, summary);
    let origin = service.update_status.as_ref().and_then(UpdateStatus::origin);
    let limit = if rows_max == 0 { ROWS_DEFAULT } else { rows_max };

    pb::ServiceProgress {
        service_id: service.id.to_string(),
        service_name: service.spec.annotations.name.clone(),
        phase: phase.into(),
        converged: phase == pb::service_progress::Phase::Converged,
        failure: failure_message(service, phase, summary),
        blocked_by: summary.blocked_by(),
        wait_limit: summary.wait_limit(),
        port_notes: crate::network::port_notes::of(state, service),
        tasks_desired: summary.desired,
        tasks_running: tally.running,
        tasks_completed: tally.completed,
        tasks_failed: tally.failed,
        tasks_up_to_date: tally.up_to_date,
        truncated: tally.live.len() > limit,
        tasks: summary.first_rows(limit),
        update_status: service.update_status.as_ref().map(Into::into),
        version: Some(version(state)),
        spec_version: Some(api::Version { index: service.spec_version }),
        canary_held: service.is_canary_held(),
        monitor_ns: monitor_period_ns(summary, phase),
        update_origin: origin.map(wire::reason::origin).unwrap_or_default().into(),
    }
}

/// Returns how long a client must watch the tasks. The period belongs to a task, so it is zero if a
/// change has left only tasks that have already passed it.
fn monitor_period_ns(summary: &Summary<'_>, phase: pb::service_progress::Phase) -> i64 {
    let Summary { state, service, tally, .. } = *summary;
    let configured = service.spec.update.and_then(|update| update.monitor);
    let period = configured.unwrap_or(defaults::UPDATE_MONITOR);

    // The highest slots usually have the newest tasks.
    let mut tasks = tally.live.iter().rev().filter_map(|live| state.tasks().get(live.id));
    let is_stable = phase == pb::service_progress::Phase::Converged
        && tasks.all(|task| task.status.applied_at.plus(period) <= state.time());
    if is_stable || service.spec.mode.is_job() {
        return 0;
    }
    i64::try_from(period.as_nanos()).unwrap_or(i64::MAX)
}

fn phase(service: &Service, summary: &Summary<'_>) -> pb::service_progress::Phase {
    use pb::service_progress::Phase;
    if summary.why_held_for_good().is_some() {
        return Phase::Failed;
    }

    let update = service.update_status.as_ref().map(|u| u.state).unwrap_or_default();
    match update {
        UpdateState::Updating => return Phase::Updating,
        UpdateState::RollbackStarted => return Phase::RollingBack,
        UpdateState::Paused | UpdateState::RollbackPaused => return Phase::Paused,
        UpdateState::Unknown | UpdateState::Completed | UpdateState::RollbackCompleted => {}
    }

    if summary.is_done(service) {
        Phase::Converged
    } else if summary.cannot_finish(service) || summary.why_cut_short().is_some() {
        Phase::Failed
    } else {
        Phase::Converging
    }
}

fn failure_message(
    service: &Service,
    phase: pb::service_progress::Phase,
    summary: &Summary<'_>,
) -> String {
    use pb::service_progress::Phase;
    match (phase, &service.update_status) {
        (Phase::Paused, Some(update)) => update.message.clone(),
        (Phase::Failed, _) => summary
            .why_held_for_good()
            .or_else(|| summary.why_cut_short())
            .unwrap_or_else(|| summary.why_given_up()),
        (Phase::Converged, Some(update)) if update.state == UpdateState::RollbackCompleted => {
            // A manual rollback keeps the spec that it replaced, and an automatic one drops it.
            if service.previous_spec.is_some() {
                return String::new();
            }
            match parse_rollback_reason(&update.message) {
                Some(reason) => format!("the update was rolled back {reason}"),
                None => "the update failed and was rolled back".into(),
            }
        }
        _ => String::new(),
    }
}

fn desired_tasks(state: &State, service: &Service, tally: &Tally) -> u64 {
    if service.spec.options.stopped.is_some() {
        return 0;
    }

    match service.spec.mode {
        ServiceMode::Replicated { replicas } => replicas,
        ServiceMode::ReplicatedJob { total_completions, .. } => total_completions,
        ServiceMode::Global | ServiceMode::GlobalJob => {
            let nodes = state.nodes().iter().filter(|node| is_eligible_for_global(node, service));
            tally.wanted.max(nodes.count() as u64)
        }
    }
}

/// Interprets the task counts of a service.
struct Summary<'a> {
    state: &'a State,
    service: &'a Arc<Service>,
    tally: &'a Tally,
    live: u64,
    desired: u64,
    /// The slots that stay empty because their last task completed. Like `given_up`, this is zero
    /// while a service that is not global has its desired number of live tasks.
    finished: u64,
    given_up: u64,
}

impl<'a> Summary<'a> {
    fn new(state: &'a State, service: &'a Arc<Service>, tally: &'a Tally) -> Self {
        let desired = desired_tasks(state, service, tally);
        let live = tally.live.len() as u64;
        let is_global = service.spec.mode.is_global();

        let mut summary = Self { state, service, tally, live, desired, finished: 0, given_up: 0 };
        if is_global || live < desired {
            summary.finished = tally.finished;
            summary.given_up = tally.given_up.len() as u64;
        }

        if is_global {
            // A node that is unavailable now may already have run its task.
            summary.desired = summary.desired.max(summary.occupied_slots());
        }
        summary
    }

    /// Returns whether a run has begun, but the orchestrator has not created its first task yet.
    fn is_run_starting(&self) -> bool {
        let run = self.service.job_status.map(|job| job.iteration);
        let mut tasks = self.state.tasks().of_service(self.service.id);
        run > Some(0) && !tasks.any(|task| task.job_iteration == run)
    }

    fn is_done(&self, service: &Service) -> bool {
        let tally = self.tally;
        if service.spec.options.stopped.is_some() {
            return self.live == 0;
        }

        let scheduled = orchestrator::runs_only_when_due(service);
        let is_idle = self.live == 0 && tally.undecided == 0 && tally.failed == 0;
        if scheduled && is_idle && !self.is_run_starting() {
            // Clients do not wait for the next scheduled run.
            return true;
        }

        match service.spec.mode {
            ServiceMode::ReplicatedJob { total_completions, .. } => {
                tally.completed >= total_completions
            }
            ServiceMode::GlobalJob => {
                self.live == 0 && self.given_up == 0 && tally.completed >= self.desired
            }
            ServiceMode::Replicated { .. } | ServiceMode::Global => {
                tally.settled == self.live && self.live + self.finished == self.desired
            }
        }
    }

    /// Returns whether some slots have used up their restarts and all others have settled.
    fn cannot_finish(&self, service: &Service) -> bool {
        let is_job = service.spec.mode.is_job();
        let settled = if is_job { 0 } else { self.tally.settled };
        self.live == settled && self.given_up > 0 && self.occupied_slots() == self.desired
    }

    /// Returns why the service has stopped short although restarts remain: a job exceeded its
    /// deadline, or an update continued past failures that left old tasks running.
    fn why_cut_short(&self) -> Option<String> {
        if let Some(failed) = self.tally.left_behind.values().next() {
            let count = self.tally.left_behind.len() as u64;
            if self.tally.settled + count != self.live {
                return None;
            }
            let desired = self.desired;
            let why = &failed.status.err;
            return Some(format!("{count} of {desired} tasks keep the previous version: {why}"));
        }

        let reason = orchestrator::exceeded_deadline(self.state, self.service)?;
        if self.live > 0 {
            return None;
        }

        // If the job had already used up its restarts, the deadline is not the cause.
        let gave_up_before = self.cannot_finish(self.service)
            && self.tally.given_up.values().any(|task| task.status.has_failed());
        if gave_up_before { None } else { Some(reason) }
    }

    /// Returns why an update by hand cannot continue, if its required snapshot has failed. A later
    /// update gets another snapshot, so only a task of the current spec that has been told counts.
    fn why_held_for_good(&self) -> Option<String> {
        let first_tasks = self.tally.live.iter().take(WAITING_TASKS_MAX);
        first_tasks
            .filter_map(|live| self.state.tasks().get(live.id))
            .filter(|task| task.status.state == TaskState::New && !task.status.err.is_empty())
            .filter(|task| task.spec_version == Some(self.service.spec_version))
            .filter_map(|task| volume_claims::writers::gate(self.state, task))
            .find(|gate| gate.is_outside_release && gate.failure.is_some())
            .map(|gate| gate.reason())
    }

    /// Counts the slots that have a task, or whose last task will not be replaced.
    fn occupied_slots(&self) -> u64 {
        self.live + self.tally.completed + self.finished + self.given_up
    }

    fn why_given_up(&self) -> String {
        let Self { given_up, desired, .. } = self;
        let are_unhealthy = self.tally.given_up.values().all(|task| task.is_unhealthy_replica());
        let fate = if are_unhealthy { "are unhealthy" } else { "ended" };
        let what = format!("{given_up} of {desired} tasks {fate} and may not be tried again");
        let mut reasons = self.tally.given_up.values().map(|t| &*t.status.err);
        match reasons.find(|err| !err.is_empty()) {
            Some(why) => format!("{what}: {why}"),
            None => what,
        }
    }

    fn blocked_by(&self) -> String {
        let most_common = self.tally.reasons.iter().max_by_key(|(_, count)| **count);
        let own_reason = most_common.map(|(reason, _)| reason.clone());
        let wait = orchestrator::update_wait(self.state, self.service, self.state.time());
        wait.or(own_reason).unwrap_or_default()
    }

    fn wait_limit(&self) -> String {
        let first_tasks = self.tally.live.iter().take(WAITING_TASKS_MAX);
        first_tasks
            .filter_map(|live| self.state.tasks().get(live.id))
            .find_map(|task| wait_limit::describe(self.state, self.service, task))
            .unwrap_or_default()
    }

    /// Returns the first rows, beginning with the tasks that are not running.
    fn first_rows(&self, limit: usize) -> Vec<pb::TaskProgress> {
        let tasks: Vec<_> = self
            .tally
            .live
            .iter()
            .take(limit)
            .filter_map(|live| self.state.tasks().get(live.id))
            .collect();

        let inspector = TaskInspector::new(self.state, self.service, &tasks);
        tasks.iter().map(|task| self.row(&inspector, task)).collect()
    }

    fn row(&self, inspector: &TaskInspector<'_>, task: &Task) -> pb::TaskProgress {
        let node = task.node_id.and_then(|id| self.state.nodes().get(id));
        let slot = Slot {
            state: self.state,
            service: self.service,
            records: &slot_tasks(self.state, self.service, SlotKey::of(task)),
        };

        pb::TaskProgress {
            task_id: task.id.to_string(),
            slot: task.slot,
            node_id: task.node_id.map(|id| id.to_string()).unwrap_or_default(),
            node_hostname: node.map(|n| n.hostname().to_owned()).unwrap_or_default(),
            state: task.status.state.number(),
            desired_state: task.desired_state.number(),
            blocked_by: slot.reason(task),
            err: task.status.err.to_string(),
            reason: wire::reason::number(task.status.reason()),
            since_ns: i64::try_from(task.status.timestamp.0).unwrap_or(i64::MAX),
            up_to_date: !inspector.is_outdated(task),
            restarts: u32::try_from(slot.failures().count()).unwrap_or(u32::MAX),
        }
    }
}

/// Returns whether a node is eligible for a task of a global service.
fn is_eligible_for_global(node: &Node, service: &Service) -> bool {
    node.status.state == NodeState::Ready
        && node.effective_availability() == Availability::Active
        && node.spec.membership == Membership::Accepted
        && constraint::constraints_hold(node, &service.spec.task)
}

/// Returns what blocks a task, or an empty string.
pub fn reason(task: &Task) -> String {
    if !task.status.err.is_empty() {
        return task.status.err.to_string();
    }
    match task.status.state {
        TaskState::Ready if task.desired_state <= TaskState::Ready => {
            format!("{WAITS_FOR_RESTART}, or for the task it replaces to stop")
        }
        TaskState::Assigned => format!("{WAITS_FOR_NODE} it"),
        _ => String::new(),
    }
}

#[cfg(test)]
mod tests {
    use cluster_state::{Action, Draft, Key, Object, Step};
    use types::container::PullOptions;
    use types::entropy::SeededEntropy;
    use types::service::{EndpointSpec, JobStatus, PortConfig};
    use types::task::{Placement, RestartCondition, RestartPolicy};
    use types::{Entropy, NodeId, NodeSpec, ServiceSpec, Timestamp};
    use wire::swarm::v1::service_progress::Phase;

    use super::*;
    use test_state::state_with;

    fn of(state: &State, id: ServiceId, rows_max: usize) -> pb::ServiceProgress {
        Progress::new(id).message(&Arc::new(state.clone()), rows_max)
    }

    fn task(state: TaskState, desired: TaskState, err: &str) -> Task {
        let mut task = executor::testing::task("web", |_| {});
        task.desired_state = desired;
        task.status.state = state;
        task.status.err = err.into();
        task
    }

    /// Returns the progress of a service whose only slot has had these tasks.
    fn progress_of(tasks: &[(TaskState, TaskState, &str)]) -> pb::ServiceProgress {
        let tasks = tasks.iter();
        let tasks = tasks.map(|(state, desired, err)| task(*state, *desired, err));
        progress_with(tasks.collect(), |_| {})
    }

    fn progress_with(tasks: Vec<Task>, edit: impl FnOnce(&mut Service)) -> pb::ServiceProgress {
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
        of(&state_with(Timestamp::ZERO, objects), id, 0)
    }

    /// Returns the progress of a service that allows one restart, given the task states of each
    /// slot. The orchestrator has handled all terminated tasks.
    fn progress_of_slots(
        condition: RestartCondition,
        mode: ServiceMode,
        slots: &[&[TaskState]],
    ) -> pb::ServiceProgress {
        let edit = |spec: &mut Arc<ServiceSpec>| {
            let spec = Arc::make_mut(spec);
            spec.mode = mode;
            spec.task.restart =
                Some(RestartPolicy { condition, max_attempts: 1, ..RestartPolicy::default() });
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
        progress_with(tasks, |service| {
            edit(&mut service.spec);
            service.job_status = mode.is_job().then(JobStatus::default);
        })
    }

    #[test]
    fn the_monitor_period_is_awaited_only_while_a_task_has_not_passed_it() {
        let mut world = test_state::World::with_nodes(1);
        let mut spec = test_state::specs::service("web");
        spec.mode = ServiceMode::Replicated { replicas: 2 };
        let id = world.deploy(spec);
        world.start_task("web", 2, 1);
        world.wait(defaults::UPDATE_MONITOR);
        world.start_task("web", 1, 1);
        let young = of(&world.state, id, 0);

        world.wait(defaults::UPDATE_MONITOR);
        world.edit_cluster(|_| {});
        let old = of(&world.state, id, 0);

        assert!(young.converged && old.converged);
        assert_eq!([young.monitor_ns, old.monitor_ns], [5_000_000_000, 0]);
    }

    /// Turns the service into a job with one completion.
    fn make_job(service: &mut Service) {
        Arc::make_mut(&mut service.spec).mode =
            ServiceMode::ReplicatedJob { max_concurrent: 1, total_completions: 1 };
        service.job_status = Some(types::service::JobStatus::default());
    }

    /// Returns a random change to a task in one of four slots, or to the first node's availability.
    fn any_change(state: &State, service: &Service, entropy: &mut SeededEntropy) -> Action {
        use TaskState::{Assigned, Complete, Failed, Ready, Running, Shutdown};
        let mut draw = |bound: usize| entropy.below(bound as u64) as usize;
        let (id, slot) = (draw(12) as u128 + 1, draw(4) as u64 + 1);
        if draw(20) == 0 {
            let mut node = Node::clone(state.nodes().iter().next().unwrap());
            node.spec.availability = [Availability::Pause, Availability::Active][draw(2)];
            return Action::Update(node.into());
        }
        let observed = [Assigned, Ready, Running, Running, Complete, Failed][draw(6)];
        let desired = [Ready, Running, Running, Shutdown][draw(4)];
        let mut new = task(observed, desired, ["", "", "no image", "no disk"][draw(4)]);
        new.id = types::TaskId::from_u128(id).unwrap();
        (new.service_id, new.service_spec) = (Some(service.id), service.spec.clone());
        new.slot = if service.spec.mode.is_global() { 0 } else { slot };
        new.node_id = NodeId::from_u128(slot.into());
        new.job_iteration = service.spec.mode.is_job().then_some(0);
        match state.tasks().get(new.id) {
            None => Action::Create(new.into()),
            Some(old) if draw(3) == 0 => Action::Remove(Key::Task(old.id)),
            Some(old) => {
                new.meta = old.meta;
                Action::Update(new.into())
            }
        }
    }

    #[test]
    fn incremental_counts_equal_a_full_recount() {
        let job = ServiceMode::ReplicatedJob { max_concurrent: 4, total_completions: 4 };
        let replicated = ServiceMode::Replicated { replicas: 4 };
        for mode in [replicated, job, ServiceMode::Global, ServiceMode::GlobalJob] {
            let model = executor::testing::task("web", |_| {});
            let mut spec = ServiceSpec::clone(&model.service_spec);
            spec.mode = mode;
            spec.task.restart = Some(RestartPolicy {
                condition: RestartCondition::None,
                ..RestartPolicy::default()
            });
            let mut service = Service::new(model.service_id.unwrap(), spec);
            service.spec_version = 1;
            service.job_status = mode.is_job().then(JobStatus::default);
            let node = |n| Node::new(NodeId::from_u128(n).unwrap(), NodeSpec::default()).into();
            let objects = (1..=4).map(node).chain([service.clone().into()]);
            let mut state = Arc::new(state_with(Timestamp::ZERO, objects));
            let (mut progress, mut entropy) = (Progress::new(service.id), SeededEntropy::new(1));
            let mut followed = 0;
            for _ in 0..600 {
                let mut draft = Draft::new(&state, Timestamp::ZERO);
                let change = any_change(&state, &service, &mut entropy);
                draft.add(Step::unguarded(change)).unwrap();
                let (_, commit, next) = draft.finish();
                state = Arc::new(next);
                commit.changes.iter().for_each(|c| progress.observe(c));
                progress.release_old_state(&state);
                if entropy.below(2) == 0 {
                    followed += u32::from(!progress.needs_recount());
                    let mut fresh = Progress::new(service.id);
                    assert_eq!(progress.message(&state, 3), fresh.message(&state, 3));
                    assert_eq!(progress.counted, fresh.counted);
                }
            }
            assert!(followed > 200, "{followed}");
        }
    }

    #[test]
    fn only_an_automatic_rollback_is_reported_as_a_failure() {
        let back = |asked: bool| {
            let runs = task(TaskState::Running, TaskState::Running, "");
            progress_with(vec![runs], |s| {
                s.previous_spec = asked.then(|| s.spec.clone());
                s.update_status = Some(types::service::UpdateStatus {
                    state: UpdateState::RollbackCompleted,
                    message: "rollback completed; update rolled back due to failure".into(),
                    ..Default::default()
                });
            })
        };
        assert_eq!(back(true).failure, "");
        assert_eq!(back(false).failure, "the update was rolled back due to failure");
    }

    /// Updates a service with one running task. Returns whether it has converged, and whether the
    /// task is up to date.
    fn after_update(edit: impl FnOnce(&mut ServiceSpec)) -> (bool, bool) {
        let mut runs = task(TaskState::Running, TaskState::Running, "");
        runs.node_id = NodeId::from_u128(7);
        let progress = progress_with(vec![runs], |s| {
            edit(Arc::make_mut(&mut s.spec));
            s.spec_version = 2;
        });
        (progress.converged, progress.tasks[0].up_to_date)
    }

    #[test]
    fn updated_service_has_converged_only_if_no_task_needs_replacing() {
        let credentials = |s: &mut ServiceSpec| {
            s.task.container_mut().unwrap().pull_options = Some(PullOptions::default());
        };
        assert_eq!(after_update(credentials), (true, true));
        let placed = |role: &str| {
            Some(Placement {
                constraints: vec![format!("node.role == {role}")],
                ..Placement::default()
            })
        };
        let stays = after_update(|s| s.task.placement = placed("worker"));
        assert_eq!(stays, (true, true));
        let goes = after_update(|s| s.task.placement = placed("manager"));
        assert_eq!(goes, (false, false));
        let endpoint =
            EndpointSpec { ports: vec![PortConfig::default()], ..EndpointSpec::default() };
        let publishes = after_update(|s| s.endpoint = Some(endpoint));
        assert_eq!(publishes, (false, false));
    }

    #[test]
    fn a_service_has_converged_when_its_tasks_complete_without_restart() {
        use RestartCondition::{Any, None, OnFailure};
        let phase = |condition, slots: &[&[TaskState]]| {
            let replicas = slots.len() as u64;
            progress_of_slots(condition, ServiceMode::Replicated { replicas }, slots).phase()
        };
        let (done, runs) = (TaskState::Complete, TaskState::Running);
        assert_eq!(phase(None, &[&[done]]), Phase::Converged);
        assert_eq!(phase(OnFailure, &[&[done], &[runs]]), Phase::Converged);
        assert_eq!(phase(Any, &[&[done]]), Phase::Converging);
        assert_eq!(phase(Any, &[&[done, done]]), Phase::Failed);
    }

    #[test]
    fn a_service_has_failed_when_a_slot_is_out_of_restarts_and_the_rest_have_settled() {
        let progress_of = |slots: &[&[TaskState]]| {
            let mode = ServiceMode::Replicated { replicas: 2 };
            progress_of_slots(RestartCondition::OnFailure, mode, slots)
        };
        let (fails, runs) = (TaskState::Failed, TaskState::Running);
        let failed = progress_of(&[&[runs], &[fails, fails]]);
        assert_eq!(failed.phase(), Phase::Failed);
        let words = "1 of 2 tasks ended and may not be tried again";
        assert_eq!(failed.failure, words);
        let tried_again = progress_of(&[&[runs], &[fails]]);
        assert_eq!(tried_again.phase(), Phase::Converging);
        let starts = progress_of(&[&[TaskState::Starting], &[fails, fails]]);
        assert_eq!(starts.phase(), Phase::Converging);
    }

    #[test]
    fn a_service_has_failed_when_an_unhealthy_task_gets_no_replacement() {
        let progress_under = |condition| {
            let edit = |spec: &mut Arc<ServiceSpec>| {
                let spec = Arc::make_mut(spec);
                spec.mode = ServiceMode::Replicated { replicas: 1 };
                spec.task.restart = Some(RestartPolicy { condition, ..RestartPolicy::default() });
            };
            let mut task = task(TaskState::Running, TaskState::Running, types::message::UNHEALTHY);
            edit(&mut task.service_spec);
            (task.slot, task.node_id) = (1, None);
            progress_with(vec![task], |service| edit(&mut service.spec))
        };

        let failed = progress_under(RestartCondition::None);
        assert_eq!(failed.phase(), Phase::Failed);
        assert!(failed.failure.starts_with("1 of 1 tasks are unhealthy"), "{}", failed.failure);
        assert_eq!(progress_under(RestartCondition::Any).phase(), Phase::Converging);
    }

    #[test]
    fn job_has_failed_when_all_incomplete_slots_are_out_of_restarts() {
        let phase = |mode, slots: &[&[TaskState]]| {
            progress_of_slots(RestartCondition::OnFailure, mode, slots).phase()
        };
        let twice = ServiceMode::ReplicatedJob { max_concurrent: 1, total_completions: 2 };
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
        let progress = progress_of(&[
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
        let progress = progress_with(tasks.into(), make_job);
        assert_eq!(progress.tasks[0].restarts, 1);
        assert_eq!(progress.blocked_by, "trying again after a failure: exit code 3");
    }

    #[test]
    fn the_current_error_takes_precedence_over_earlier_failures() {
        let progress = progress_of(&[
            (TaskState::Failed, TaskState::Shutdown, "exit code 3"),
            (TaskState::Pending, TaskState::Running, "no node fits"),
        ]);
        assert_eq!(progress.blocked_by, "no node fits");
        assert_eq!(progress.tasks[0].reason(), pb::TaskReason::Unplaceable);
    }

    #[test]
    fn a_running_task_is_not_held_up_by_old_failures() {
        let progress = progress_of(&[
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
        assert!(progress_with(Vec::new(), scheduled).converged);
        assert!(!progress_with(Vec::new(), make_job).converged);
        let forced = |s: &mut Service| {
            scheduled(s);
            s.job_status.as_mut().unwrap().iteration = 2;
        };
        assert!(!progress_with(Vec::new(), forced).converged);
        for (run, is_converged) in [(1, false), (2, true)] {
            let mut done = task(TaskState::Complete, TaskState::Shutdown, "");
            done.job_iteration = Some(run);
            assert_eq!(progress_with(vec![done], forced).converged, is_converged);
        }
    }
}
