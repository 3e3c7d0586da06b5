//! A simulated node: a scripted executor that survives crashes, a database that may lose its latest
//! writes, and a manager.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use types::container::{FileTarget, SecretReference};
use types::task::{ContainerStatus, message};
use types::{
    Annotations, Meta, Runtime, Secret, SecretId, SecretSpec, ServiceSpec, Task, TaskId, TaskSpec,
    TaskState, TaskStatus, Timestamp,
};

use crate::*;

/// The state of a simulated container.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Container {
    Prepared,
    Running,
    Exited(i32),
}

pub(super) struct InFlight {
    pub attempt: Attempt,
    pub command: Command,
}

pub(super) struct Rig {
    pub worker: Worker,
    pub now: Timestamp,
    /// The containers on the node, which survive agent restarts.
    pub containers: BTreeMap<TaskId, Container>,
    /// The total number of starts of each task.
    pub starts: BTreeMap<TaskId, u32>,
    pub in_flight: BTreeMap<TaskId, InFlight>,
    pub writes: Vec<Write>,
    pub reports: Vec<(u64, Vec<(TaskId, TaskStatus)>)>,
    /// The managers' copies of the assigned tasks.
    pub tasks: BTreeMap<TaskId, Arc<Task>>,
    /// Number of the last assignments message.
    pub sequence: u64,
    pub is_connected: bool,
    pub resyncs: u32,
    /// Results of abandoned commands that have not been delivered yet.
    pub late: Vec<(TaskId, Attempt, CommandOutcome)>,
    /// The log of all commands, by name.
    pub commands: Vec<(TaskId, &'static str)>,
    /// Whether the worker receives [`Input::Adopted`] at startup.
    pub adopts: bool,
    /// For each command to start a task that had not started: the tasks that ran then.
    pub ran_at_start: Vec<(TaskId, Vec<TaskId>)>,
}

pub(super) fn task_id(n: u128) -> TaskId {
    TaskId::from_u128(n + 1).unwrap()
}

pub(super) fn secret_id(n: u128) -> SecretId {
    SecretId::from_u128(n + 1).unwrap()
}

pub(super) fn secret(n: u128) -> Arc<Secret> {
    Arc::new(Secret {
        id: secret_id(n),
        meta: Meta::default(),
        spec: SecretSpec {
            annotations: Annotations::named(format!("s{n}")),
            ..SecretSpec::default()
        },
        internal: false,
    })
}

pub(super) fn task(id: TaskId, secrets: &[u128]) -> Task {
    let mut spec = TaskSpec { runtime: Runtime::Container(Box::default()), ..TaskSpec::default() };
    let references = secrets.iter().map(|n| SecretReference {
        secret_id: secret_id(*n),
        secret_name: format!("s{n}"),
        file: Some(FileTarget::named("s")),
    });
    spec.container_mut().unwrap().secrets = references.collect();
    Task {
        status: TaskStatus {
            state: TaskState::Assigned,
            message: message("scheduler assigned task to node"),
            ..TaskStatus::default()
        },
        ..Task::new(id, ServiceSpec { task: spec, ..ServiceSpec::default() })
    }
}

fn name(command: &Command) -> &'static str {
    match command {
        Command::Prepare(_) => "prepare",
        Command::Start(_) => "start",
        Command::Wait => "wait",
        Command::Stop => "stop",
        Command::Kill => "kill",
        Command::Remove => "remove",
    }
}

impl Rig {
    pub(super) fn new() -> Self {
        let mut rig = Self {
            worker: Worker::default(),
            now: Timestamp::from_secs(1000),
            containers: BTreeMap::new(),
            starts: BTreeMap::new(),
            in_flight: BTreeMap::new(),
            writes: Vec::new(),
            reports: Vec::new(),
            tasks: BTreeMap::new(),
            sequence: 0,
            is_connected: false,
            resyncs: 0,
            late: Vec::new(),
            commands: Vec::new(),
            adopts: false,
            ran_at_start: Vec::new(),
        };
        rig.boot();
        rig
    }

    /// Restarts the agent from the database and the existing containers.
    pub(super) fn boot(&mut self) {
        self.worker = Worker::new(stored(&self.writes));
        self.late.clear();
        self.is_connected = false;
        self.reports.clear();
        self.input(Input::Tick);
        if self.adopts {
            self.input(Input::Adopted(self.running()));
        }
        self.input(Input::Found(self.containers.keys().copied().collect()));
    }

    pub(super) fn running(&self) -> Vec<TaskId> {
        let running = self.containers.iter().filter(|(_, t)| **t == Container::Running);
        running.map(|(id, _)| *id).collect()
    }

    /// Crashes the agent. `applied` is whether the commands in flight took effect.
    pub(super) fn crash(&mut self, lost_writes: usize, applied: bool) {
        for (id, pending) in std::mem::take(&mut self.in_flight) {
            if applied {
                self.execute(id, &pending.command);
            }
        }
        let kept = self.writes.len().saturating_sub(lost_writes);
        self.writes.truncate(kept);
        self.boot();
    }

    pub(super) fn input(&mut self, input: Input) {
        for effect in self.worker.handle(input, self.now) {
            match effect {
                Effect::Execute { task, attempt, command } => {
                    self.launch(task, InFlight { attempt, command })
                }
                Effect::Persist(write) => self.writes.push(write),
                Effect::Report { report, statuses } => self.reports.push((report, statuses)),
                Effect::Resync => {
                    self.resyncs += 1;
                    self.sequence = 0;
                }
            }
        }
    }

    fn launch(&mut self, task: TaskId, new: InFlight) {
        self.commands.push((task, name(&new.command)));
        if matches!(new.command, Command::Start(_))
            && self.containers.get(&task) == Some(&Container::Prepared)
        {
            self.ran_at_start.push((task, self.running()));
        }
        if let Command::Prepare(run) | Command::Start(run) = &new.command {
            let spec = run.task.spec().container().unwrap();
            let allowed: BTreeSet<_> = spec.secrets.iter().map(|s| s.secret_id).collect();
            let given: BTreeSet<_> = run.secrets.iter().map(|s| s.id).collect();
            assert_eq!(allowed, given, "a task gets what it references and no more");
        }
        // An abandoned command may have had its effect, and its answer may come late.
        if let Some(old) = self.in_flight.insert(task, new)
            && self.now.0.is_multiple_of(2)
            && let Some(outcome) = self.execute(task, &old.command)
        {
            self.late.push((task, old.attempt, outcome));
        }
    }

    /// Applies a command as a real executor would.
    fn execute(&mut self, id: TaskId, command: &Command) -> Option<CommandOutcome> {
        let container = self.containers.get(&id).copied();
        Some(match (command, container) {
            (Command::Prepare(_), _) => {
                self.containers.entry(id).or_insert(Container::Prepared);
                CommandOutcome::Prepared
            }
            (Command::Start(_), Some(Container::Prepared)) => {
                *self.starts.entry(id).or_default() += 1;
                self.containers.insert(id, Container::Running);
                started()
            }
            (Command::Start(_), Some(Container::Running)) => started(),
            (Command::Start(_) | Command::Wait, Some(Container::Exited(code))) => ended(code),
            (Command::Start(_) | Command::Wait, None) => {
                CommandOutcome::Failed(Failure::Missing("nothing of it is here".into()))
            }
            (Command::Wait, _) => return None,
            (Command::Stop | Command::Kill, container) => {
                if container == Some(Container::Running) {
                    self.containers.insert(id, Container::Exited(143));
                }
                CommandOutcome::Stopped
            }
            (Command::Remove, _) => {
                self.containers.remove(&id);
                CommandOutcome::Removed
            }
        })
    }

    /// Completes a task's command. Returns `false` if there is none or it is still waiting.
    pub(super) fn finish(&mut self, id: TaskId) -> bool {
        let Some(pending) = self.in_flight.remove(&id) else {
            return false;
        };
        match self.execute(id, &pending.command) {
            Some(outcome) => self.answer(id, pending.attempt, outcome),
            None => {
                self.in_flight.insert(id, pending);
                return false;
            }
        }
        true
    }

    pub(super) fn fail(&mut self, id: TaskId, failure: Failure) {
        if let Some(pending) = self.in_flight.remove(&id) {
            self.answer(id, pending.attempt, CommandOutcome::Failed(failure));
        }
    }

    pub(super) fn answer(&mut self, task: TaskId, attempt: Attempt, outcome: CommandOutcome) {
        self.input(Input::Done { task, attempt, outcome });
    }

    /// Simulates the exit of a running container.
    pub(super) fn exit(&mut self, id: TaskId, code: i32) {
        if self.containers.get(&id) == Some(&Container::Running) {
            self.containers.insert(id, Container::Exited(code));
        }
    }

    pub(super) fn pass(&mut self, time: Duration) {
        for (task, attempt, outcome) in std::mem::take(&mut self.late) {
            self.answer(task, attempt, outcome);
        }
        let end = self.now.plus(time);
        while let Some(at) = self.worker.wake_at().filter(|at| *at <= end) {
            self.now = self.now.max(at);
            self.input(Input::Tick);
        }
        self.now = end;
        self.input(Input::Tick);
    }

    pub(super) fn connect(&mut self) {
        self.is_connected = true;
        self.sequence = 0;
        self.input(Input::Connected);
        self.complete();
    }

    pub(super) fn disconnect(&mut self) {
        self.is_connected = false;
        self.reports.clear();
        self.input(Input::Disconnected);
    }

    pub(super) fn complete(&mut self) {
        let secrets = (0..4).map(|n| Change::UpdateSecret(secret(n)));
        let tasks: Vec<_> = self.tasks.values().cloned().map(Change::UpdateTask).collect();
        // Tasks first: the worker must not depend on the order.
        let changes = tasks.into_iter().chain(secrets).collect();
        self.sequence = 1;
        self.send(true, "", changes);
    }

    /// Sends an incremental message, if there is a session.
    pub(super) fn increment(&mut self, changes: Vec<Change>) {
        if !self.is_connected {
            return;
        }
        if self.sequence == 0 {
            return self.complete();
        }
        let applies_to = self.sequence.to_string();
        self.sequence += 1;
        self.send(false, &applies_to, changes);
    }

    fn send(&mut self, complete: bool, applies_to: &str, changes: Vec<Change>) {
        self.input(Input::Assignments(Assignments {
            complete,
            applies_to: applies_to.into(),
            results_in: self.sequence.to_string(),
            changes,
        }));
    }

    pub(super) fn assign(&mut self, task: Task) {
        let task = Arc::new(task);
        self.tasks.insert(task.id, task.clone());
        self.increment(vec![Change::UpdateTask(task)]);
    }

    pub(super) fn desire(&mut self, id: TaskId, state: TaskState) {
        let Some(task) = self.tasks.get(&id) else {
            return;
        };
        let mut task = Task::clone(task);
        task.desired_state = task.desired_state.max(state);
        self.assign(task);
    }

    pub(super) fn remove(&mut self, id: TaskId) {
        if self.tasks.remove(&id).is_some() {
            self.increment(vec![Change::RemoveTask(id)]);
        }
    }

    /// Delivers the oldest report to the manager.
    pub(super) fn take_report(&mut self) -> bool {
        if self.reports.is_empty() {
            return false;
        }
        let (report, statuses) = self.reports.remove(0);
        for (id, status) in statuses {
            let Some(task) = self.tasks.get(&id) else {
                continue;
            };
            if status.state < task.status.state || task.status.state.is_terminal() {
                continue;
            }
            let mut task = Task::clone(task);
            task.status = status;
            self.tasks.insert(id, Arc::new(task));
        }
        self.input(Input::Reported { report, accepted: true });
        true
    }

    /// Completes all commands and reports until the node is idle.
    pub(super) fn settle(&mut self) {
        for _ in 0..200 {
            let busy: Vec<_> = self.in_flight.keys().copied().collect();
            let mut moved = false;
            for id in busy {
                moved |= self.finish(id);
            }
            while self.take_report() {
                moved = true;
            }
            if !moved && self.worker.wake_at().is_none() {
                return;
            }
            self.pass(Duration::from_secs(31));
        }
        panic!("the node does not come to rest");
    }

    pub(super) fn state(&self, id: TaskId) -> TaskState {
        self.status(id).state
    }

    pub(super) fn status(&self, id: TaskId) -> TaskStatus {
        let mut tasks = self.worker.tasks();
        tasks.find(|(t, _)| t.id == id).unwrap().1.clone()
    }
}

fn started() -> CommandOutcome {
    CommandOutcome::Started(Started {
        container: ContainerStatus { container_id: "c".into(), pid: 1, exit_code: 0 },
        ports: Vec::new(),
        has_proof: false,
    })
}

fn ended(code: i32) -> CommandOutcome {
    CommandOutcome::Ended(Ended {
        success: code == 0,
        reason: format!("task: non-zero exit ({code})"),
        container: ContainerStatus { container_id: "c".into(), pid: 1, exit_code: code },
    })
}

/// Replays database writes and returns the stored tasks.
fn stored(writes: &[Write]) -> Vec<StoredTask> {
    let mut tasks: BTreeMap<TaskId, StoredTask> = BTreeMap::new();
    for write in writes {
        match write {
            Write::Task { task, assigned } => {
                let status = tasks.remove(&task.id).and_then(|t| t.status);
                let stored = StoredTask {
                    task: task.clone(),
                    status,
                    assigned: *assigned,
                    incomplete: false,
                };
                tasks.insert(task.id, stored);
            }
            Write::Status { task, status } => {
                if let Some(stored) = tasks.get_mut(task) {
                    stored.status = Some(status.clone());
                }
            }
            Write::Forget(task) => drop(tasks.remove(task)),
        }
    }
    tasks.into_values().collect()
}
