//! The task that owns the worker: every input goes through it, every effect comes from it.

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

/// What others tell the owner. `link` numbers sessions: what an older one still says is ignored.
pub(crate) enum Message {
    /// A session is up.
    Connected {
        link: u64,
        outbox: mpsc::Sender<Outgoing>,
    },
    /// It is over.
    Disconnected { link: u64 },
    /// Assignments came.
    Assignments { link: u64, message: Assignments },
    /// A report was answered.
    Reported {
        link: u64,
        report: u64,
        accepted: bool,
    },
    /// What the executor found at the start.
    Found(Vec<executor::Found>),
    /// The node left its cluster: every task is to be stopped and removed, found remains too. The
    /// number of those that are left is told as it falls.
    Vacate(watch::Sender<usize>),
    /// Somebody asks for the tasks of this node, and how far each is.
    Tasks(oneshot::Sender<Vec<(Arc<Task>, TaskState)>>),
    /// Somebody asks for the tasks that run and are meant to, each with its process id.
    Processes(oneshot::Sender<Vec<(Arc<Task>, i32)>>),
}

/// What the owner wants of the session.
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
    /// Told whenever tasks came or went.
    pub(crate) tasks_changed: watch::Sender<()>,
    pub(crate) stop: CancellationToken,
}

/// The owner at work.
struct Running {
    owner: Owner,
    link: Option<(u64, mpsc::Sender<Outgoing>)>,
    commands: BTreeMap<TaskId, (Attempt, JoinHandle<()>)>,
    outcomes: mpsc::Sender<(TaskId, Attempt, CommandOutcome)>,
    /// Who is told how many tasks are left, once the node has left its cluster.
    vacating: Option<watch::Sender<usize>>,
    removals: Removals,
}

impl Owner {
    /// Runs until the agent stops. Tasks go on without it.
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
                // What a manager would say if it still spoke to this node.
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
                // Whoever asked may have gone away.
                let _gone = answer.send(tasks.collect());
            }
            Message::Processes(answer) => {
                let process = |(task, status): (&Arc<Task>, &TaskStatus)| {
                    let goes_on = status.state == TaskState::Running && task.is_runnable();
                    // A standalone container has a process only now and then.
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

    /// Starts a command once an older one of the same task is abandoned for good.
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
            // The owner is gone only when the agent stops.
            let _gone = outcomes.send((task, attempt, outcome)).await;
        };
        self.commands.insert(task, (attempt, tokio::spawn(work)));
    }

    /// A session that does not take a message any more is about to end; then the worker reports
    /// again.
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
