//! The state machine of a single task.
//!
//! ```text
//!               prepare           desired > READY   start           wait
//! ASSIGNED > ACCEPTED > PREPARING ---> READY > STARTING ---> RUNNING ---> COMPLETE | FAILED
//!     \_________\__________\__________/            |            |
//!          fatal error: REJECTED             fatal error: FAILED
//!
//! a conflicting task is still there: no start, see `interlock`
//! desired >= SHUTDOWN, in any state: stop, then SHUTDOWN
//! its engine or machine went down, or an earlier agent left it and it is lost: SHUTDOWN
//! no longer assigned: stop, remove, forget
//! ```
//!
//! The worker calls [`TaskMachine::advance`], which compares the observed state with the task's
//! [`Goal`] and returns the next command. The result of that command comes back through
//! [`TaskMachine::handle_outcome`]. See "Task states" in `design/agent.md`.

use std::sync::Arc;
use std::time::Duration;

use backoff::Backoff;
use types::assignment::AssignmentOptions;
use types::message::{KEPT_FILES, STARTED_WITH_PROOF, UNHEALTHY, VANISHED};
use types::task::{ContainerStatus, message};
use types::{Task, TaskReason, TaskState, TaskStatus, Timestamp, defaults};

use crate::dependencies::{Dependencies, MissingDependency};
use crate::input::{Attempt, Command, CommandOutcome, Ended, Failure, Run, Started, StoredTask};
use crate::interlock::Presence;
use crate::limits::{RETRY_PAUSE, RETRY_PAUSE_MAX};

/// The state of one task on this node.
#[derive(Debug)]
pub(crate) struct TaskMachine {
    /// The task as a manager last sent it, or `None` for a leftover that no manager knows.
    pub(crate) assignment: Option<Arc<Task>>,
    /// Whether the task is assigned to this node. If not, it is being removed.
    pub(crate) assigned: bool,
    /// The observed status.
    pub(crate) status: TaskStatus,
    /// Counts changes of the status.
    pub(crate) revision: u64,
    /// A new assignment that arrived while the task was being removed.
    pub(crate) reassignment: Option<Arc<Task>>,
    /// The task cannot be prepared until a manager resends its registry credentials.
    pub(crate) incomplete: bool,
    activity: Activity,
    backoff: Backoff,
    /// The task is known to have no running processes.
    stopped: bool,
    /// This agent prepared, started or adopted the task, so a reboot cannot explain its loss.
    watched: bool,
    /// The task is waiting for a secret or config.
    pub(crate) awaits_dependency: bool,
    /// The task was already running when this agent started.
    adopted: bool,
    /// The ID of the prepared container. The status has it from the start on, because managers
    /// take a container as a sign that the task may have run.
    prepared_container: Option<String>,
    /// This agent's last start command for the task.
    last_start: Option<Attempt>,
    /// The task was killed, and the executor could not confirm that it ended.
    pub(crate) survived_kill: bool,
}

/// Whether a task that is due to start may do so.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Clearance {
    /// No other task conflicts with it.
    Granted,
    /// The executor has yet to list what runs on the node.
    Pending,
    /// The task must wait, for this reason.
    Denied(String),
}

/// The state of a task's current command.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Activity {
    Idle,
    /// A command is in flight.
    Busy {
        attempt: Attempt,
        operation: Operation,
    },
    /// A command failed. It is retried at `until`, unless the goal changes first.
    BackingOff {
        until: Timestamp,
        goal: Goal,
    },
}

/// The kind of command in flight.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Operation {
    Prepare,
    Start,
    Wait,
    /// The task is killed if it has not stopped by `until`.
    Stop {
        until: Timestamp,
    },
    Kill,
    Remove,
}

/// A command to issue, and what the machine remembers about it while it is in flight.
struct NextCommand {
    operation: Operation,
    command: Command,
}

/// The end state that the machine drives a task towards.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Goal {
    Run,
    Stop,
    Remove,
}

impl TaskMachine {
    /// Creates the machine for a new assignment, starting from the status that the manager knows.
    pub(crate) fn new(task: Arc<Task>) -> Self {
        let status = task.status.clone();
        Self::with_status(Some(task), status)
    }

    /// Restores the machine for a stored task.
    pub(crate) fn restored(stored: StoredTask) -> Self {
        let StoredTask { task, status, assigned, incomplete } = stored;
        let known = task.status.clone();
        let status = status.filter(|stored| stored.state >= known.state).unwrap_or(known);

        // A terminal task is stopped again, in case someone restarted its container.
        Self { assigned, incomplete, ..Self::with_status(Some(task), status) }
    }

    /// Creates the machine for a task that was found on the node but is unknown to the managers.
    pub(crate) fn leftover() -> Self {
        Self { assigned: false, ..Self::with_status(None, TaskStatus::default()) }
    }

    fn with_status(assignment: Option<Arc<Task>>, status: TaskStatus) -> Self {
        Self {
            assignment,
            assigned: true,
            status,
            revision: 0,
            reassignment: None,
            incomplete: false,
            activity: Activity::Idle,
            backoff: Backoff::new(RETRY_PAUSE, RETRY_PAUSE_MAX),
            stopped: false,
            watched: false,
            awaits_dependency: false,
            adopted: false,
            prepared_container: None,
            last_start: None,
            survived_kill: false,
        }
    }

    /// Records that the task was already running when the agent started.
    pub(crate) fn adopt(&mut self) {
        self.watched = true;
        self.adopted = true;
    }

    /// Applies an updated assignment. Returns whether it differs from the previous one.
    pub(crate) fn update(&mut self, task: Arc<Task>) -> bool {
        debug_assert!(
            self.assignment.as_ref().is_none_or(|old| old.id == task.id),
            "a machine serves one task"
        );
        self.incomplete = false;

        // The manager's state is ahead if this node reported it before a crash, or if the manager
        // has orphaned the task.
        if task.status.state > self.status.state {
            self.status = task.status.clone();
            self.revision += 1;
        }

        let is_new = self.assignment.as_ref().is_none_or(|old| {
            old.desired_state != task.desired_state || !equal_ignoring_status(old, &task)
        });
        // The change may have removed the cause of the last failure.
        if is_new && matches!(self.activity, Activity::BackingOff { goal: Goal::Run, .. }) {
            self.activity = Activity::Idle;
        }

        self.assignment = Some(task);
        is_new
    }

    /// Returns whether the manager's copy of the status matches the observed one.
    pub(crate) fn status_matches(&self, known: &TaskStatus) -> bool {
        let observed = &self.status;
        observed.state == known.state
            && observed.message == known.message
            && observed.err == known.err
            && observed.container == known.container
            && observed.ports == known.ports
    }

    /// Returns when the current backoff or stop timeout expires.
    pub(crate) fn deadline(&self) -> Option<Timestamp> {
        match self.activity {
            Activity::BackingOff { until, .. } => Some(until),
            Activity::Busy { operation: Operation::Stop { until }, .. } => Some(until),
            _ => None,
        }
    }

    pub(crate) fn presence(&self) -> Presence {
        if self.stopped {
            Presence::Absent
        } else if self.goal() != Goal::Run {
            Presence::Stopping
        } else if self.adopted || self.status.state >= TaskState::Running {
            Presence::Running
        } else if self.status.state == TaskState::Starting {
            Presence::Starting(self.last_start)
        } else {
            Presence::Absent
        }
    }

    /// Whether the task's next step is to start, for which it needs a [`Clearance`].
    pub(crate) fn is_due_to_start(&self, now: Timestamp) -> bool {
        matches!(self.status.state, TaskState::Ready | TaskState::Starting)
            && self.desired_state() > TaskState::Ready
            && self.goal() == Goal::Run
            && self.may_act(Goal::Run, now)
    }

    /// Advances the task as far as possible, and returns the next executor command, if any.
    pub(crate) fn advance(
        &mut self,
        now: Timestamp,
        dependencies: &Dependencies,
        clearance: Clearance,
        attempt: Attempt,
    ) -> Option<Command> {
        self.awaits_dependency = false;
        let goal = self.goal();
        if !self.may_act(goal, now) {
            return None;
        }

        // End the backoff even if no command follows. Otherwise its timer would keep firing.
        if matches!(self.activity, Activity::BackingOff { .. }) {
            self.activity = Activity::Idle;
        }

        let NextCommand { operation, command } = match goal {
            // The stop has timed out. Finish it, even if a restored cluster state wants the task
            // again.
            Goal::Run if self.is_stopping() => self.next_stop_command(now),
            Goal::Run => match self.next_run_command(now, dependencies, clearance) {
                // The task has just failed, but it may already have processes.
                None if self.goal() == Goal::Stop => self.next_stop_command(now),
                next => next?,
            },
            Goal::Stop | Goal::Remove if !self.stopped => self.next_stop_command(now),
            Goal::Remove => NextCommand { operation: Operation::Remove, command: Command::Remove },
            Goal::Stop => return None,
        };

        debug_assert!(
            operation != Operation::Remove || self.stopped,
            "nothing is removed that may run"
        );
        debug_assert!(
            operation != Operation::Start || self.desired_state() > TaskState::Ready,
            "what is held back does not start"
        );
        debug_assert!(
            !self.status.state.is_terminal()
                || !matches!(operation, Operation::Prepare | Operation::Start),
            "what has ended never runs again"
        );

        if operation == Operation::Start {
            self.last_start = Some(attempt);
        }
        self.activity = Activity::Busy { attempt, operation };
        Some(command)
    }

    fn goal(&self) -> Goal {
        if !self.assigned {
            Goal::Remove
        } else if self.desired_state() >= TaskState::Shutdown || self.status.state.is_terminal() {
            Goal::Stop
        } else {
            Goal::Run
        }
    }

    fn desired_state(&self) -> TaskState {
        self.assignment.as_ref().map_or(TaskState::Remove, |task| task.desired_state)
    }

    /// Returns whether a new command may be issued to reach `goal`.
    fn may_act(&self, goal: Goal, now: Timestamp) -> bool {
        match self.activity {
            Activity::Idle => true,
            Activity::BackingOff { until, goal: failed_goal } => {
                now >= until || goal != failed_goal
            }
            Activity::Busy { operation, .. } => match operation {
                Operation::Prepare | Operation::Start | Operation::Wait => goal != Goal::Run,
                Operation::Stop { until } => now >= until,
                Operation::Kill | Operation::Remove => false,
            },
        }
    }

    /// Returns the next command on the path to `RUNNING`.
    fn next_run_command(
        &mut self,
        now: Timestamp,
        dependencies: &Dependencies,
        clearance: Clearance,
    ) -> Option<NextCommand> {
        if self.status.state < TaskState::Accepted {
            self.move_to(TaskState::Accepted, "accepted", now);
        }

        match self.status.state {
            TaskState::Accepted if self.desired_state() <= TaskState::Accepted => None,
            TaskState::Accepted | TaskState::Preparing => {
                let run = self.resolve_dependencies(now, dependencies)?;
                if self.status.state < TaskState::Preparing {
                    self.move_to(TaskState::Preparing, "preparing", now);
                }
                Some(NextCommand { operation: Operation::Prepare, command: Command::Prepare(run) })
            }
            // A restored cluster state may hold back a task whose start is being retried.
            TaskState::Ready | TaskState::Starting if self.desired_state() <= TaskState::Ready => {
                None
            }
            TaskState::Ready | TaskState::Starting => {
                let run = self.resolve_dependencies(now, dependencies)?;
                match clearance {
                    Clearance::Granted => {}
                    Clearance::Pending => return None,
                    Clearance::Denied(reason) => {
                        self.set_wait_reason(reason, now);
                        return None;
                    }
                }

                if self.status.state < TaskState::Starting {
                    self.status.container = self.prepared_container.take().map(|container_id| {
                        Box::new(ContainerStatus { container_id, ..ContainerStatus::default() })
                    });
                    self.move_to(TaskState::Starting, "starting", now);
                }
                Some(NextCommand { operation: Operation::Start, command: Command::Start(run) })
            }
            _ => Some(NextCommand { operation: Operation::Wait, command: Command::Wait }),
        }
    }

    /// Returns the task with its secrets and configs, or `None` while one is missing. Fails the
    /// task if one was removed from the cluster.
    fn resolve_dependencies(&mut self, now: Timestamp, dependencies: &Dependencies) -> Option<Run> {
        let assignment = self.assignment.clone()?;
        if self.incomplete && self.status.state < TaskState::Ready {
            return None;
        }

        match dependencies.resolve(&assignment) {
            Ok(run) => Some(run),
            Err(MissingDependency::Pending(why)) => {
                self.awaits_dependency = true;
                self.set_wait_reason(why, now);
                None
            }
            Err(MissingDependency::Gone(why)) => {
                let was_started = self.status.state >= TaskState::Starting;
                let reason = if was_started { TaskReason::Failed } else { TaskReason::Rejected };
                self.fail(reason, why, now);
                None
            }
        }
    }

    fn stop_grace_period(&self) -> Option<Duration> {
        Some(self.assignment.as_ref()?.spec().stop_grace_period())
    }

    fn is_stopping(&self) -> bool {
        matches!(self.activity, Activity::Busy { operation: Operation::Stop { .. }, .. })
    }

    /// Returns a graceful stop, or a kill if the stop has timed out.
    fn next_stop_command(&self, now: Timestamp) -> NextCommand {
        if self.is_stopping() {
            return NextCommand { operation: Operation::Kill, command: Command::Kill };
        }

        let grace = self.stop_grace_period();
        let drain = self.assignment.as_ref().and_then(|task| task.service_spec.options.drain());
        let until = now
            .plus(drain.unwrap_or_default())
            .plus(grace.unwrap_or(defaults::STOP_GRACE_PERIOD))
            .plus(defaults::STOP_SLACK);
        NextCommand { operation: Operation::Stop { until }, command: Command::Stop }
    }

    /// Handles the result of a command, unless it was abandoned. Returns whether the task has been
    /// removed.
    pub(crate) fn handle_outcome(
        &mut self,
        attempt: Attempt,
        outcome: CommandOutcome,
        now: Timestamp,
    ) -> bool {
        let operation = match self.activity {
            Activity::Busy { attempt: in_flight, operation } if in_flight == attempt => operation,
            _ => return false,
        };

        self.activity = Activity::Idle;
        let CommandOutcome::Compared { has_kept_files, result } = outcome else {
            return self.apply_outcome(operation, outcome, now);
        };

        // Managers accept no change to the status of a task that has ended.
        let had_ended = self.status.state.is_terminal();
        let is_removed = result.is_some_and(|result| self.apply_outcome(operation, *result, now));
        if !had_ended {
            self.record_comparison(has_kept_files);
        }
        is_removed
    }

    /// Says in the status whether the task has kept its files. The time stays, because it tells
    /// users for how long the task has been running.
    fn record_comparison(&mut self, has_kept_files: bool) {
        let step = self.status.message.trim_end_matches(KEPT_FILES);
        let text = if has_kept_files { format!("{step}{KEPT_FILES}") } else { step.to_owned() };
        if text != *self.status.message {
            self.status.message = message(text);
            self.revision += 1;
        }
    }

    /// Applies the result of an operation. Returns whether the task has been removed.
    fn apply_outcome(
        &mut self,
        operation: Operation,
        outcome: CommandOutcome,
        now: Timestamp,
    ) -> bool {
        if !matches!(outcome, CommandOutcome::Failed(_)) {
            self.backoff.reset();
        }
        self.watched |= matches!(outcome, CommandOutcome::Prepared | CommandOutcome::Started(_));

        match (operation, outcome) {
            (Operation::Remove, CommandOutcome::Failed(Failure::Missing(_))) => return true,
            (_, CommandOutcome::Failed(failure)) => self.handle_failure(operation, failure, now),
            (Operation::Prepare, CommandOutcome::Prepared) => {
                self.move_to(TaskState::Ready, "prepared", now)
            }
            (Operation::Prepare, CommandOutcome::Created(container_id)) => {
                self.watched = true;
                self.prepared_container = Some(container_id);
                self.move_to(TaskState::Ready, "prepared", now)
            }
            (Operation::Start, CommandOutcome::Started(started)) => {
                self.handle_started(started, now)
            }
            // The interrupted command is issued again.
            (Operation::Start | Operation::Wait, CommandOutcome::Unhealthy(output)) => {
                let separator = if output.is_empty() { "" } else { ": " };
                self.set_wait_reason(format!("{UNHEALTHY}{separator}{output}"), now);
            }
            (Operation::Start | Operation::Wait, CommandOutcome::Recovered) => {
                self.set_wait_reason(String::new(), now);
            }
            (Operation::Start | Operation::Wait, CommandOutcome::Ended(ended)) => {
                self.handle_exit(ended, now)
            }
            (Operation::Start | Operation::Wait, CommandOutcome::Killed(reason, ended)) => {
                self.exit_with_error(reason, ended, now);
            }
            (Operation::Start | Operation::Wait, CommandOutcome::Lost(ended)) if self.watched => {
                self.exit_with_error(TaskReason::Lost, ended, now);
            }
            (
                Operation::Start | Operation::Wait,
                CommandOutcome::Interrupted(ended) | CommandOutcome::Lost(ended),
            ) => {
                // As with a lost node, this counts as neither a completion nor a restart attempt.
                self.exit_with_error(TaskReason::Interrupted, ended, now);
            }
            (Operation::Stop { .. } | Operation::Kill, _) => self.handle_stopped(now),
            (Operation::Remove, _) => return true,
            // The result does not match the command, so retry after a delay.
            _ => self.back_off(now),
        }
        false
    }

    fn handle_started(&mut self, started: Started, now: Timestamp) {
        self.stopped = false;
        self.status.container = Some(Box::new(started.container));
        self.status.ports = started.ports;
        let text = if started.has_proof { STARTED_WITH_PROOF } else { "started" };
        self.move_to(TaskState::Running, text, now);
    }

    fn record_exit(&mut self, container: ContainerStatus) {
        self.stopped = true;
        if container != ContainerStatus::default() {
            self.status.container = Some(Box::new(container));
        }
    }

    fn handle_exit(&mut self, ended: Ended, now: Timestamp) {
        if !ended.success {
            return self.exit_with_error(TaskReason::Failed, ended, now);
        }
        self.record_exit(ended.container);
        self.end(TaskReason::Finished, "finished", now);
    }

    fn exit_with_error(&mut self, reason: TaskReason, ended: Ended, now: Timestamp) {
        self.record_exit(ended.container);
        self.fail(reason, ended.reason, now);
    }

    fn handle_stopped(&mut self, now: Timestamp) {
        self.stopped = true;
        if !self.assigned || self.status.state.is_terminal() {
            return;
        }

        if self.is_kept_unhealthy() {
            self.fail(TaskReason::Unhealthy, self.status.err.to_string(), now);
        } else {
            self.end(TaskReason::Ordered, "shutdown", now);
        }
    }

    /// Whether the task fails its check, and runs only because the leader decides when it stops.
    fn is_kept_unhealthy(&self) -> bool {
        let options = self.assignment.as_deref().map(AssignmentOptions::of);
        self.status.fails_health_check() && options.is_some_and(|options| options.keeps_unhealthy)
    }

    fn handle_failure(&mut self, operation: Operation, failure: Failure, now: Timestamp) {
        self.survived_kill |= operation == Operation::Kill;

        match (operation, failure) {
            (Operation::Stop { .. } | Operation::Kill, Failure::Missing(_)) => {
                self.handle_stopped(now)
            }
            (Operation::Start | Operation::Wait, Failure::Missing(text)) => {
                if self.watched {
                    self.fail(TaskReason::Lost, text, now);
                } else {
                    // A prune or a reboot removed it, which does not count as a restart attempt.
                    let error = format!("{VANISHED} while swarmd was not running");
                    self.fail(TaskReason::Interrupted, error, now);
                }
            }
            (Operation::Prepare, Failure::Fatal(text)) => {
                self.fail(TaskReason::Rejected, text, now)
            }
            (Operation::Start | Operation::Wait, Failure::Fatal(text)) => {
                self.fail(TaskReason::Failed, text, now)
            }
            // The task keeps running. An unresponsive engine is reported in the node's status.
            (Operation::Wait, Failure::Retry(_)) => self.back_off(now),
            // Everything else is retried. Stopping and removing never give up.
            (_, Failure::Retry(text) | Failure::Fatal(text) | Failure::Missing(text)) => {
                if self.assigned && !self.status.state.is_terminal() {
                    self.set_wait_reason(text, now);
                }
                self.back_off(now);
            }
        }
    }

    fn back_off(&mut self, now: Timestamp) {
        let pause = self.backoff.next_delay();
        self.activity = Activity::BackingOff { until: now.plus(pause), goal: self.goal() };
    }

    fn move_to(&mut self, state: TaskState, text: &'static str, now: Timestamp) {
        if state <= self.status.state {
            return; // The manager reported a later state than the database had.
        }
        self.status.state = state;
        self.status.message = message(text);
        self.status.err = Box::default();
        self.mark_status_changed(now);
    }

    /// Moves to a terminal state without an error.
    fn end(&mut self, reason: TaskReason, text: &'static str, now: Timestamp) {
        if reason.state() > self.status.state {
            self.status.stated_reason = Some(reason);
            self.move_to(reason.state(), text, now);
        }
    }

    /// Moves to a terminal state with an error. The message is kept, to show which step failed.
    fn fail(&mut self, reason: TaskReason, text: String, now: Timestamp) {
        let state = reason.state();
        debug_assert!(state.is_terminal(), "a failure is an end");
        if state <= self.status.state {
            return; // A manager has already orphaned the task.
        }
        self.status.state = state;
        self.status.stated_reason = Some(reason);
        self.status.err = text.into();
        self.mark_status_changed(now);
    }

    /// Records why the task is blocked, unless the status already says so.
    fn set_wait_reason(&mut self, reason: String, now: Timestamp) {
        if *self.status.err != *reason {
            self.status.err = reason.into();
            self.mark_status_changed(now);
        }
    }

    fn mark_status_changed(&mut self, now: Timestamp) {
        self.status.timestamp = now;
        self.status.applied_by = None;
        self.status.applied_at = Timestamp::ZERO;
        self.revision += 1;
    }
}

/// Returns whether two assignments are equal, ignoring their states and metadata.
fn equal_ignoring_status(a: &Task, b: &Task) -> bool {
    let same_spec =
        Arc::ptr_eq(&a.service_spec, &b.service_spec) || a.service_spec == b.service_spec;
    same_spec
        && a.annotations == b.annotations
        && a.networks == b.networks
        && a.endpoint == b.endpoint
        && a.log_driver == b.log_driver
        && a.assigned_generic_resources == b.assigned_generic_resources
        && a.volumes == b.volumes
}
