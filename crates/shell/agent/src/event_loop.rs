//! The event loop, which owns the worker, feeds it all inputs and performs all of its effects.

use std::collections::BTreeMap;
use std::sync::Arc;

use executor::NodeFacts;
use tokio::sync::{mpsc, oneshot, watch};
use tokio::task::JoinHandle;
use tokio::time::sleep_until;
use tokio_util::sync::CancellationToken;
use types::{Task, TaskId, TaskState, TaskStatus};
use worker::{Assignments, Attempt, Command, CommandOutcome, Effect, Input, Worker};

use crate::clock::Clock;
use crate::commands::{CommandRunner, Terms};
use crate::database::Writer;
use crate::limits::OUTCOME_QUEUE_MAX;
use crate::removals::Removals;

/// A message to the event loop. `generation` numbers the sessions, and messages from older ones are
/// ignored.
pub(crate) enum Message {
    /// A session is up.
    Connected {
        link: u64,
        outbox: mpsc::Sender<Outgoing>,
    },
    /// The session has ended.
    Disconnected { link: u64 },
    /// Assignments have arrived.
    Assignments { link: u64, message: Assignments },
    /// A report was answered.
    Reported {
        link: u64,
        report: u64,
        accepted: bool,
    },
    /// The tasks that the executor found at startup.
    Found(Vec<executor::Found>),
    /// The node has left its cluster, so all tasks must be stopped and removed, including unknown
    /// ones. The sender receives the number of remaining tasks.
    Vacate(watch::Sender<usize>),
    /// Requests the node's tasks with their states.
    Tasks(oneshot::Sender<Vec<(Arc<Task>, TaskState)>>),
    /// Requests the tasks that are running and should keep running, with their process IDs.
    Processes(oneshot::Sender<Vec<(Arc<Task>, i32)>>),
}

/// A request from the event loop to the session.
pub(crate) enum Outgoing {
    /// Report statuses.
    Report {
        report: u64,
        statuses: Vec<(TaskId, TaskStatus)>,
    },
    /// Reopen the assignments stream.
    Resync,
}

/// Owns the worker.
pub(crate) struct Owner {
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
    owner: Owner,
    link: Option<(u64, mpsc::Sender<Outgoing>)>,
    commands: BTreeMap<TaskId, (Attempt, JoinHandle<()>)>,
    outcomes: mpsc::Sender<(TaskId, Attempt, CommandOutcome)>,
    /// Receives the number of remaining tasks once the node has left its cluster.
    vacating: Option<watch::Sender<usize>>,
    removals: Removals,
}

impl Owner {
    /// Runs until the agent stops. Tasks keep running afterwards.
    pub(crate) async fn run(self) {
        let (outcomes, mut done) = mpsc::channel(OUTCOME_QUEUE_MAX);
        let mut running = Running {
            owner: self,
            link: None,
            commands: BTreeMap::new(),
            outcomes,
            vacating: None,
            removals: Removals::default(),
        };
        running.input(Input::Tick);
        loop {
            let wake = running.owner.worker.wake_at();
            let wake = wake.map(|at| running.owner.clock.instant(at));
            let alarm = async {
                match wake {
                    Some(at) => sleep_until(at).await,
                    None => std::future::pending().await,
                }
            };
            tokio::select! {
                () = running.owner.stop.cancelled() => break,
                message = running.owner.inbox.recv() => match message {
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
        let is_current = |link: u64| self.link.as_ref().is_some_and(|(id, _)| *id == link);
        match message {
            Message::Vacate(left) => {
                self.link = None;
                self.vacating = Some(left);
                // Act as if a manager had sent an empty set of assignments.
                let nothing = Assignments {
                    complete: true,
                    ..Assignments::default()
                };
                self.input(Input::Assignments(nothing));
            }
            Message::Connected { .. } if self.vacating.is_some() => {}
            Message::Connected { link, outbox } => {
                self.link = Some((link, outbox));
                self.input(Input::Connected);
            }
            Message::Disconnected { link } if is_current(link) => {
                self.link = None;
                self.input(Input::Disconnected);
            }
            Message::Assignments { link, message } if is_current(link) => {
                self.removals.hear(&message);
                self.input(Input::Assignments(message));
                self.owner.tasks_changed.send_replace(());
            }
            Message::Reported {
                link,
                report,
                accepted,
            } if is_current(link) => self.input(Input::Reported { report, accepted }),
            Message::Found(found) => {
                let runs =
                    |f: &&executor::Found| matches!(f.state, executor::FoundState::Running(_));
                let running = found.iter().filter(runs).map(|f| f.task_id).collect();
                self.input(Input::Adopted(running));
                let all = found.iter().map(|f| f.task_id).collect();
                self.input(Input::Found(all));
            }
            Message::Tasks(answer) => {
                let tasks = self.owner.worker.tasks();
                let tasks = tasks.map(|(task, status)| (task.clone(), status.state));
                // The requester may have been dropped.
                let _gone = answer.send(tasks.collect());
            }
            Message::Processes(answer) => {
                let process = |(task, status): (&Arc<Task>, &TaskStatus)| {
                    let goes_on = status.state == TaskState::Running && task.is_runnable();
                    // A standalone container can be stopped while its task is running.
                    let has_process = goes_on && !task.is_unmanaged();
                    let container = status.container.as_ref().filter(|_| has_process)?;
                    Some((task.clone(), container.pid))
                };
                let _gone = answer.send(self.owner.worker.tasks().filter_map(process).collect());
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
        self.input(Input::Done {
            task,
            attempt,
            outcome,
        });
    }

    fn input(&mut self, input: Input) {
        let facts = &mut self.owner.runner.facts;
        let has_changed = facts.has_changed().unwrap_or_default();
        let facts = has_changed.then(|| facts.borrow_and_update().clone());
        if let Some(NodeFacts {
            hostname, platform, ..
        }) = facts.flatten()
        {
            self.feed(Input::Described { hostname, platform });
        }
        self.feed(input);
    }

    fn feed(&mut self, input: Input) {
        let now = self.owner.clock.now();
        let mut writes = Vec::new();
        for effect in self.owner.worker.handle(input, now) {
            self.removals.follow(&effect);
            match effect {
                Effect::Execute {
                    task,
                    attempt,
                    command,
                } => self.execute(task, attempt, command),
                Effect::Persist(write) => writes.push(write),
                Effect::Report {
                    report,
                    mut statuses,
                } => {
                    for (_, status) in &mut statuses {
                        status.timestamp = self.owner.clock.corrected(status.timestamp);
                    }
                    self.send(Outgoing::Report { report, statuses });
                }
                Effect::Resync => self.send(Outgoing::Resync),
            }
        }
        if let Some(writer) = self.owner.writer.as_ref().filter(|_| !writes.is_empty()) {
            writer.write(writes);
        }
        if let Some(left) = &self.vacating {
            left.send_replace(self.owner.worker.len());
        }
    }

    /// Cancels the task's previous command, waits for that, and starts the new one.
    fn execute(&mut self, task: TaskId, attempt: Attempt, command: Command) {
        let older = self.commands.remove(&task).map(|(_, handle)| handle);
        if let Some(older) = &older {
            older.abort();
        }
        let mut runner = self.owner.runner.clone();
        runner.keeps_data = self.vacating.is_none() && !self.removals.is_ordered(task);
        let outcomes = self.outcomes.clone();
        let order = self.owner.worker.order(task);
        let terms = order.map(Terms::of).unwrap_or_default();
        let work = async move {
            if let Some(older) = older {
                let _abandoned = older.await;
            }
            let outcome = runner.execute(task, command, terms).await;
            // The event loop exits only when the agent stops.
            let _gone = outcomes.send((task, attempt, outcome)).await;
        };
        self.commands.insert(task, (attempt, tokio::spawn(work)));
    }

    /// Sends a request to the session. If that fails, the session is about to end, and the worker
    /// reports again in the next one.
    fn send(&mut self, outgoing: Outgoing) {
        if let Some((_, outbox)) = &self.link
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
        if let Some(writer) = self.owner.writer.take() {
            writer.finish().await;
        }
    }
}
