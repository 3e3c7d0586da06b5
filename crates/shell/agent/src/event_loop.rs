//! The event loop, which owns the worker, feeds it all inputs and performs all of its effects.
//!
//! ```text
//! session ── Message ──┐            ┌─> executor command, one at a time for each task
//! finished commands ───┼─> Worker ──┼─> database write
//! timer ───────────────┘            └─> session (Outgoing)
//! ```
//!
//! The loop never waits for an effect: commands run in tokio tasks, and the rest is queued. See
//! `design/agent.md`.

use std::collections::BTreeMap;
use std::sync::Arc;

use executor::NodeFacts;
use task_lifecycle::{Assignments, Attempt, Command, CommandOutcome, Effect, Input, Worker};
use tokio::sync::{mpsc, oneshot, watch};
use tokio::task::JoinHandle;
use tokio::time::sleep_until;
use tokio_util::sync::CancellationToken;
use types::{Task, TaskId, TaskState, TaskStatus};

use crate::clock::Clock;
use crate::commands::{CommandRunner, CommandSettings};
use crate::database::Writer;
use crate::kept_files::Comparison;
use crate::limits::OUTCOME_QUEUE_MAX;
use crate::removals::Removals;

/// A message to the event loop. `generation` numbers the sessions, and messages from older ones are
/// ignored.
pub(crate) enum Message {
    /// A session is up.
    Connected { generation: u64, outbox: mpsc::Sender<Outgoing> },
    /// The session has ended.
    Disconnected { generation: u64 },
    /// Assignments have arrived.
    Assignments { generation: u64, message: Assignments },
    /// A report was answered.
    Reported { generation: u64, report: u64, accepted: bool },
    /// The tasks that the executor found at startup.
    Found(Vec<executor::FoundTask>),
    /// The node has left its cluster, so all tasks must be stopped and removed, including unknown
    /// ones. The sender receives the number of remaining tasks.
    RemoveAllTasks(watch::Sender<usize>),
    /// Requests the node's tasks with their states.
    Tasks(oneshot::Sender<Vec<(Arc<Task>, TaskState)>>),
    /// Requests the tasks that are running and should keep running, with their process IDs.
    Processes(oneshot::Sender<Vec<(Arc<Task>, i32)>>),
}

/// A request from the event loop to the session.
pub(crate) enum Outgoing {
    /// Report statuses.
    Report { report: u64, statuses: Vec<(TaskId, TaskStatus)> },
    /// Reopen the assignments stream.
    Resync,
}

/// Owns the worker.
pub(crate) struct EventLoop {
    pub(crate) worker: Worker,
    pub(crate) clock: Clock,
    pub(crate) runner: CommandRunner,
    pub(crate) writer: Option<Writer>,
    pub(crate) inbox: mpsc::Receiver<Message>,
    /// Notified whenever assignments arrive.
    pub(crate) tasks_changed: watch::Sender<()>,
    pub(crate) stop: CancellationToken,
}

/// The state of the running event loop.
struct Running {
    event_loop: EventLoop,
    session: Option<CurrentSession>,
    commands: BTreeMap<TaskId, CommandInFlight>,
    outcomes: mpsc::Sender<FinishedCommand>,
    /// Receives the number of remaining tasks once the node has left its cluster.
    leaving: Option<watch::Sender<usize>>,
    removals: Removals,
}

struct CurrentSession {
    generation: u64,
    outbox: mpsc::Sender<Outgoing>,
}

struct CommandInFlight {
    attempt: Attempt,
    handle: JoinHandle<()>,
}

struct FinishedCommand {
    task: TaskId,
    attempt: Attempt,
    outcome: CommandOutcome,
}

impl EventLoop {
    /// Runs until the agent stops. Tasks keep running afterwards.
    pub(crate) async fn run(self) {
        let (outcomes, mut finished_commands) = mpsc::channel(OUTCOME_QUEUE_MAX);
        let mut running = Running {
            event_loop: self,
            session: None,
            commands: BTreeMap::new(),
            outcomes,
            leaving: None,
            removals: Removals::default(),
        };
        running.handle_input(Input::Tick);

        loop {
            let due = running.event_loop.worker.wake_at();
            let wake_at = due.map(|time| running.event_loop.clock.instant(time));
            let alarm = async {
                match wake_at {
                    Some(instant) => sleep_until(instant).await,
                    None => std::future::pending().await,
                }
            };

            tokio::select! {
                () = running.event_loop.stop.cancelled() => break,
                message = running.event_loop.inbox.recv() => match message {
                    Some(message) => running.handle_message(message),
                    None => break,
                },
                Some(finished) = finished_commands.recv() => running.handle_outcome(finished),
                () = alarm => running.handle_input(Input::Tick),
            }
        }

        running.finish().await;
    }
}

impl Running {
    fn handle_message(&mut self, message: Message) {
        let current_generation = self.session.as_ref().map(|session| session.generation);
        let is_current = |generation: u64| current_generation == Some(generation);

        match message {
            Message::RemoveAllTasks(remaining) => {
                self.session = None;
                self.leaving = Some(remaining);
                // Act as if a manager had sent an empty set of assignments.
                let nothing = Assignments { complete: true, ..Assignments::default() };
                self.handle_input(Input::Assignments(nothing));
            }
            Message::Connected { .. } if self.leaving.is_some() => {}
            Message::Connected { generation, outbox } => {
                self.session = Some(CurrentSession { generation, outbox });
                self.handle_input(Input::Connected);
            }
            Message::Disconnected { generation } if is_current(generation) => {
                self.session = None;
                self.handle_input(Input::Disconnected);
            }
            Message::Assignments { generation, message } if is_current(generation) => {
                self.removals.record(&message);
                self.handle_input(Input::Assignments(message));
                self.event_loop.tasks_changed.send_replace(());
            }
            Message::Reported { generation, report, accepted } if is_current(generation) => {
                self.handle_input(Input::Reported { report, accepted })
            }
            Message::Found(found) => self.adopt(&found),
            Message::Tasks(reply) => {
                let tasks = self.event_loop.worker.tasks();
                let states = tasks.map(|(task, status)| (task.clone(), status.state)).collect();
                // The requester may have been dropped.
                let _gone = reply.send(states);
            }
            Message::Processes(reply) => {
                let _gone = reply.send(self.running_processes());
            }
            // These come from an earlier session.
            Message::Disconnected { .. }
            | Message::Assignments { .. }
            | Message::Reported { .. } => {}
        }
    }

    /// Tells the worker about the tasks that the executor found at startup.
    fn adopt(&mut self, found: &[executor::FoundTask]) {
        let running_ids = found
            .iter()
            .filter(|task| matches!(task.state, executor::FoundState::Running(_)))
            .map(|task| task.task_id)
            .collect();
        self.handle_input(Input::Adopted(running_ids));

        let found_ids = found.iter().map(|task| task.task_id).collect();
        self.handle_input(Input::Found(found_ids));
    }

    fn running_processes(&self) -> Vec<(Arc<Task>, i32)> {
        let mut processes = Vec::new();
        for (task, status) in self.event_loop.worker.tasks() {
            let keeps_running = status.state == TaskState::Running && task.is_runnable();
            // A standalone container can be stopped while its task is running.
            let has_process = keeps_running && !task.is_unmanaged();
            if has_process && let Some(container) = &status.container {
                processes.push((task.clone(), container.pid));
            }
        }
        processes
    }

    fn handle_outcome(&mut self, finished: FinishedCommand) {
        let FinishedCommand { task, attempt, outcome } = finished;
        if self.commands.get(&task).is_some_and(|command| command.attempt == attempt) {
            self.commands.remove(&task);
        }
        self.handle_input(Input::Done { task, attempt, outcome });
    }

    /// Gives the worker an input, preceded by the node's description if that has changed.
    fn handle_input(&mut self, input: Input) {
        let facts = &mut self.event_loop.runner.facts;
        if facts.has_changed().unwrap_or_default() {
            let latest = facts.borrow_and_update().clone();
            if let Some(NodeFacts { hostname, platform, .. }) = latest {
                self.step_worker(Input::Described { hostname, platform });
            }
        }

        self.step_worker(input);
    }

    /// Gives the worker one input, and performs the resulting effects.
    fn step_worker(&mut self, input: Input) {
        let now = self.event_loop.clock.now();
        let mut writes = Vec::new();
        for effect in self.event_loop.worker.handle(input, now) {
            self.removals.follow(&effect);
            match effect {
                Effect::Execute { task, attempt, command } => self.execute(task, attempt, command),
                Effect::Persist(write) => writes.push(write),
                Effect::Report { report, mut statuses } => {
                    for (_, status) in &mut statuses {
                        status.timestamp = self.event_loop.clock.corrected(status.timestamp);
                    }
                    self.send_to_session(Outgoing::Report { report, statuses });
                }
                Effect::Resync => self.send_to_session(Outgoing::Resync),
            }
        }

        if !writes.is_empty()
            && let Some(writer) = &self.event_loop.writer
        {
            writer.write(writes);
        }

        if let Some(remaining) = &self.leaving {
            remaining.send_replace(self.event_loop.worker.len());
        }
    }

    /// Cancels the task's previous command, waits for that, and starts the new one.
    fn execute(&mut self, task: TaskId, attempt: Attempt, command: Command) {
        let previous = self.commands.remove(&task).map(|command| command.handle);
        if let Some(previous) = &previous {
            previous.abort();
        }

        let mut runner = self.event_loop.runner.clone();
        runner.keeps_data = self.leaving.is_none() && !self.removals.is_ordered(task);
        let outcomes = self.outcomes.clone();
        let assignment = self.event_loop.worker.assignment(task);
        let mut settings = assignment.map(CommandSettings::of).unwrap_or_default();
        settings.is_unhealthy = self.event_loop.worker.is_unhealthy(task);
        if self.event_loop.worker.has_kept_files(task) {
            settings.comparison = Comparison::Reported;
        }

        let work = async move {
            if let Some(previous) = previous {
                let _abandoned = previous.await;
            }
            let outcome = if settings.comparison == Comparison::Unwanted {
                runner.execute(task, command, settings).await
            } else {
                Box::pin(runner.execute_and_compare(task, command, settings)).await
            };
            // The event loop exits only when the agent stops.
            let _gone = outcomes.send(FinishedCommand { task, attempt, outcome }).await;
        };
        self.commands.insert(task, CommandInFlight { attempt, handle: tokio::spawn(work) });
    }

    /// Sends a request to the session. If that fails, the session is about to end, and the worker
    /// reports again in the next one.
    fn send_to_session(&mut self, outgoing: Outgoing) {
        if let Some(session) = &self.session
            && session.outbox.try_send(outgoing).is_err()
        {
            tracing::debug!("the session does not take messages any more");
        }
    }

    /// Cancels all commands, and waits until the database is written.
    async fn finish(mut self) {
        for command in self.commands.values() {
            command.handle.abort();
        }
        for command in std::mem::take(&mut self.commands).into_values() {
            let _abandoned = command.handle.await;
        }

        if let Some(writer) = self.event_loop.writer.take() {
            writer.finish().await;
        }
    }
}
