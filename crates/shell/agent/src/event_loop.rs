//! The event loop, which owns the worker, feeds it all inputs and performs all of its effects.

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
    generation: Option<(u64, mpsc::Sender<Outgoing>)>,
    commands: BTreeMap<TaskId, (Attempt, JoinHandle<()>)>,
    outcomes: mpsc::Sender<(TaskId, Attempt, CommandOutcome)>,
    /// Receives the number of remaining tasks once the node has left its cluster.
    leaving: Option<watch::Sender<usize>>,
    removals: Removals,
}

impl EventLoop {
    /// Runs until the agent stops. Tasks keep running afterwards.
    pub(crate) async fn run(self) {
        let (outcomes, mut done) = mpsc::channel(OUTCOME_QUEUE_MAX);
        let mut running = Running {
            event_loop: self,
            generation: None,
            commands: BTreeMap::new(),
            outcomes,
            leaving: None,
            removals: Removals::default(),
        };
        running.input(Input::Tick);
        loop {
            let wake = running.event_loop.worker.wake_at();
            let wake = wake.map(|at| running.event_loop.clock.instant(at));
            let alarm = async {
                match wake {
                    Some(at) => sleep_until(at).await,
                    None => std::future::pending().await,
                }
            };
            tokio::select! {
                () = running.event_loop.stop.cancelled() => break,
                message = running.event_loop.inbox.recv() => match message {
                    Some(message) => running.message(message),
                    None => break,
                },
                Some((task, attempt, outcome)) = done.recv() => {
                    running.done(task, attempt, outcome);
                }
                () = alarm => running.input(Input::Tick),
            }
        }
        running.finish().await;
    }
}

impl Running {
    fn message(&mut self, message: Message) {
        let is_current =
            |generation: u64| self.generation.as_ref().is_some_and(|(id, _)| *id == generation);
        match message {
            Message::RemoveAllTasks(left) => {
                self.generation = None;
                self.leaving = Some(left);
                // Act as if a manager had sent an empty set of assignments.
                let nothing = Assignments { complete: true, ..Assignments::default() };
                self.input(Input::Assignments(nothing));
            }
            Message::Connected { .. } if self.leaving.is_some() => {}
            Message::Connected { generation, outbox } => {
                self.generation = Some((generation, outbox));
                self.input(Input::Connected);
            }
            Message::Disconnected { generation } if is_current(generation) => {
                self.generation = None;
                self.input(Input::Disconnected);
            }
            Message::Assignments { generation, message } if is_current(generation) => {
                self.removals.record(&message);
                self.input(Input::Assignments(message));
                self.event_loop.tasks_changed.send_replace(());
            }
            Message::Reported { generation, report, accepted } if is_current(generation) => {
                self.input(Input::Reported { report, accepted })
            }
            Message::Found(found) => {
                let runs =
                    |f: &&executor::FoundTask| matches!(f.state, executor::FoundState::Running(_));
                let running = found.iter().filter(runs).map(|f| f.task_id).collect();
                self.input(Input::Adopted(running));
                let all = found.iter().map(|f| f.task_id).collect();
                self.input(Input::Found(all));
            }
            Message::Tasks(answer) => {
                let tasks = self.event_loop.worker.tasks();
                let tasks = tasks.map(|(task, status)| (task.clone(), status.state));
                // The requester may have been dropped.
                let _gone = answer.send(tasks.collect());
            }
            Message::Processes(answer) => {
                let process = |(task, status): (&Arc<Task>, &TaskStatus)| {
                    let keeps_running = status.state == TaskState::Running && task.is_runnable();
                    // A standalone container can be stopped while its task is running.
                    let has_process = keeps_running && !task.is_unmanaged();
                    let container = status.container.as_ref().filter(|_| has_process)?;
                    Some((task.clone(), container.pid))
                };
                let _gone =
                    answer.send(self.event_loop.worker.tasks().filter_map(process).collect());
            }
            Message::Disconnected { .. }
            | Message::Assignments { .. }
            | Message::Reported { .. } => {}
        }
    }

    fn done(&mut self, task: TaskId, attempt: Attempt, outcome: CommandOutcome) {
        if self.commands.get(&task).is_some_and(|(a, _)| *a == attempt) {
            self.commands.remove(&task);
        }
        self.input(Input::Done { task, attempt, outcome });
    }

    fn input(&mut self, input: Input) {
        let facts = &mut self.event_loop.runner.facts;
        let has_changed = facts.has_changed().unwrap_or_default();
        let facts = has_changed.then(|| facts.borrow_and_update().clone());
        if let Some(NodeFacts { hostname, platform, .. }) = facts.flatten() {
            self.feed(Input::Described { hostname, platform });
        }
        self.feed(input);
    }

    fn feed(&mut self, input: Input) {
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
                    self.send(Outgoing::Report { report, statuses });
                }
                Effect::Resync => self.send(Outgoing::Resync),
            }
        }
        if let Some(writer) = self.event_loop.writer.as_ref().filter(|_| !writes.is_empty()) {
            writer.write(writes);
        }
        if let Some(left) = &self.leaving {
            left.send_replace(self.event_loop.worker.len());
        }
    }

    /// Cancels the task's previous command, waits for that, and starts the new one.
    fn execute(&mut self, task: TaskId, attempt: Attempt, command: Command) {
        let older = self.commands.remove(&task).map(|(_, handle)| handle);
        if let Some(older) = &older {
            older.abort();
        }
        let mut runner = self.event_loop.runner.clone();
        runner.keeps_data = self.leaving.is_none() && !self.removals.is_ordered(task);
        let outcomes = self.outcomes.clone();
        let order = self.event_loop.worker.assignment(task);
        let settings = order.map(CommandSettings::of).unwrap_or_default();
        let work = async move {
            if let Some(older) = older {
                let _abandoned = older.await;
            }
            let outcome = runner.execute(task, command, settings).await;
            // The event loop exits only when the agent stops.
            let _gone = outcomes.send((task, attempt, outcome)).await;
        };
        self.commands.insert(task, (attempt, tokio::spawn(work)));
    }

    /// Sends a request to the session. If that fails, the session is about to end, and the worker
    /// reports again in the next one.
    fn send(&mut self, outgoing: Outgoing) {
        if let Some((_, outbox)) = &self.generation
            && outbox.try_send(outgoing).is_err()
        {
            tracing::debug!("the session does not take messages any more");
        }
    }

    async fn finish(mut self) {
        for (_, handle) in self.commands.values() {
            handle.abort();
        }
        for (_, handle) in std::mem::take(&mut self.commands).into_values() {
            let _abandoned = handle.await;
        }
        if let Some(writer) = self.event_loop.writer.take() {
            writer.finish().await;
        }
    }
}
