//! The records of simulated tasks. A task's state is a function of its record and the clock.

use std::collections::HashMap;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use executor::{
    CommandInput, CommandOutput, ExecCommand, ExecError, Exit, ExitCause, FoundState, FoundTask,
    Health, LogChunk, LogOptions, LogStream, Output, RunningCommand, Started, TaskRun,
};
use tokio::sync::Notify;
use tokio::time::Instant;
use types::entropy::{Entropy, SeededEntropy};
use types::service::{PortConfig, PublishMode};
use types::task::ContainerStatus;
use types::{NodeId, TaskId, Timestamp};

use crate::SimConfig;
use crate::script::Script;

/// Exit code of a killed task: 128 + SIGKILL.
const KILLED_CODE: i32 = 137;

/// The start of Linux's ephemeral port range.
const EPHEMERAL_PORT_FIRST: u32 = 32_768;

/// The engine of a simulated node.
#[derive(Debug)]
pub struct SimEngine {
    config: SimConfig,
    /// The script of tasks without `sim.*` labels. Most tasks share it.
    default_script: Arc<Script>,
    tasks: Mutex<Tasks>,
}

#[derive(Debug, Default)]
struct Tasks {
    by_id: HashMap<TaskId, Record>,
    next_pid: i32,
}

#[derive(Debug)]
struct Record {
    node: Option<NodeId>,
    script: Arc<Script>,
    stop_grace: Duration,
    host_ports: Vec<PortConfig>,
    run: Option<Run>,
    /// Wakes the task's waiters when its exit time changes.
    changed: Arc<Notify>,
}

/// A task that was started.
#[derive(Debug, Clone)]
struct Run {
    pid: i32,
    running_at: Instant,
    started_at: Timestamp,
    ends: Option<End>,
}

#[derive(Debug, Clone, Copy)]
struct End {
    at: Instant,
    code: i32,
    cause: ExitCause,
}

enum Phase {
    Prepared,
    Starting(Instant),
    Running(Started, Option<Instant>),
    Ended(Exit),
}

impl Record {
    fn phase(&self, id: TaskId, now: Instant) -> Phase {
        let Some(run) = &self.run else {
            return Phase::Prepared;
        };
        let container =
            ContainerStatus { container_id: format!("sim-{id}"), pid: run.pid, exit_code: 0 };

        if let Some(end) = run.ends
            && end.at <= now
        {
            return Phase::Ended(Exit {
                code: end.code,
                cause: end.cause,
                detail: String::new(),
                at: run.started_at.plus(end.at.duration_since(run.running_at)),
                container: ContainerStatus { exit_code: end.code, ..container },
            });
        }
        if now < run.running_at {
            return Phase::Starting(run.running_at);
        }

        let started = Started { container, ports: published(&self.host_ports, run.pid) };
        Phase::Running(started, run.ends.map(|end| end.at))
    }

    /// Moves the end to `at`, unless it already is earlier.
    fn end_by(&mut self, at: Instant, code: i32, cause: ExitCause) {
        let Some(run) = &mut self.run else {
            return;
        };
        if run.ends.is_none_or(|end| end.at > at) {
            run.ends = Some(End { at, code, cause });
            self.changed.notify_waiters();
        }
    }
}

/// Returns the host-mode ports, and assigns a number to those that have none.
fn published(ports: &[PortConfig], pid: i32) -> Vec<PortConfig> {
    let pick = |(index, port): (usize, &PortConfig)| {
        let mut port = port.clone();
        if port.published_port == 0 {
            let offset = u32::try_from(pid).unwrap_or(0) + u32::try_from(index).unwrap_or(0);
            port.published_port = EPHEMERAL_PORT_FIRST + offset % EPHEMERAL_PORT_FIRST;
        }
        port
    };
    ports.iter().enumerate().map(pick).collect()
}

fn wall_clock() -> Timestamp {
    let age = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
    Timestamp::ZERO.plus(age)
}

impl SimEngine {
    /// An engine without tasks.
    pub fn new(config: SimConfig) -> Self {
        Self { default_script: Arc::new(config.script.clone()), config, tasks: Mutex::default() }
    }

    /// Returns the node's configuration.
    pub fn config(&self) -> &SimConfig {
        &self.config
    }

    /// Returns the number of running tasks.
    pub fn running_count(&self) -> usize {
        let now = Instant::now();
        let tasks = self.lock();
        let runs = |(id, record): &(&TaskId, &Record)| {
            matches!(record.phase(**id, now), Phase::Running(..))
        };
        tasks.by_id.iter().filter(runs).count()
    }

    /// Whether a task exists, and has not ended.
    pub(crate) fn is_alive(&self, id: TaskId) -> bool {
        let phase = self.lock().by_id.get(&id).map(|record| record.phase(id, Instant::now()));
        !matches!(phase, None | Some(Phase::Ended(_)))
    }

    /// Ends every task at once, as a power cut of the node does.
    pub fn power_cut(&self) {
        let now = Instant::now();
        for record in self.lock().by_id.values_mut() {
            record.end_by(now, KILLED_CODE, ExitCause::Lost);
        }
    }

    fn lock(&self) -> MutexGuard<'_, Tasks> {
        // A panic elsewhere cannot leave a record half-written: each change is one assignment.
        self.tasks.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub(crate) fn found(&self, node: NodeId) -> Vec<FoundTask> {
        let now = Instant::now();
        let tasks = self.lock();
        let ours = tasks.by_id.iter().filter(|(_, record)| record.node == Some(node));
        ours.map(|(id, record)| FoundTask {
            task_id: *id,
            state: match record.phase(*id, now) {
                Phase::Prepared | Phase::Starting(_) => FoundState::Prepared,
                Phase::Running(started, _) => FoundState::Running(started),
                Phase::Ended(exit) => FoundState::Exited(exit),
            },
        })
        .collect()
    }

    pub(crate) async fn prepare(&self, run: &TaskRun) -> Result<(), ExecError> {
        if self.lock().by_id.contains_key(&run.id()) {
            return Ok(());
        }

        let script = self.config.script.of(run)?;
        if !script.prepare_delay.is_zero() {
            tokio::time::sleep(script.prepare_delay).await;
        }
        if let Some(reason) = &script.fail_prepare {
            return Err(ExecError::rejected(reason.clone()));
        }

        let script = self.shared(script);
        let grace = run.container()?.stop_grace_period;
        let record = Record {
            node: run.node.id,
            script,
            stop_grace: grace.unwrap_or(types::defaults::STOP_GRACE_PERIOD),
            host_ports: host_ports(run),
            run: None,
            changed: Arc::default(),
        };
        self.lock().by_id.entry(run.id()).or_insert(record);
        Ok(())
    }

    pub(crate) async fn start(&self, id: TaskId) -> Result<Started, ExecError> {
        self.schedule_run(id)?;

        loop {
            let now = Instant::now();
            let (phase, changed) = self.observe(id, now)?;
            let changed = changed.notified();
            match phase {
                Phase::Running(started, _) => return Ok(started),
                Phase::Ended(exit) => return Err(ExecError::Exited(exit)),
                Phase::Starting(running_at) => {
                    tokio::select! {
                        () = tokio::time::sleep_until(running_at) => {}
                        () = changed => {}
                    }
                }
                // The task was removed and prepared again meanwhile, and the new one was not
                // started.
                Phase::Prepared => return Err(ExecError::NotFound(id)),
            }
        }
    }

    fn shared(&self, script: Script) -> Arc<Script> {
        if script == *self.default_script {
            Arc::clone(&self.default_script)
        } else {
            Arc::new(script)
        }
    }

    /// Sets the task's start and exit times, unless it has already started.
    fn schedule_run(&self, id: TaskId) -> Result<(), ExecError> {
        let mut tasks = self.lock();
        let pid = tasks.next_pid + 1;
        let record = tasks.by_id.get_mut(&id).ok_or(ExecError::NotFound(id))?;
        if record.run.is_some() {
            return Ok(());
        }

        if let Some(reason) = &record.script.fail_start {
            return Err(ExecError::rejected(reason.clone()));
        }
        if draw(self.config.seed, id) < record.script.fail_rate {
            return Err(ExecError::rejected("the simulated start failed by chance"));
        }

        let script = &record.script;
        let running_at = Instant::now() + script.start_delay;
        record.run = Some(Run {
            pid,
            running_at,
            started_at: wall_clock().plus(script.start_delay),
            ends: script.run.map(|run| End {
                at: running_at + run,
                code: script.exit_code,
                cause: ExitCause::Ended,
            }),
        });
        tasks.next_pid = pid;
        Ok(())
    }

    fn observe(&self, id: TaskId, now: Instant) -> Result<(Phase, Arc<Notify>), ExecError> {
        let tasks = self.lock();
        let record = tasks.by_id.get(&id).ok_or(ExecError::NotFound(id))?;
        Ok((record.phase(id, now), Arc::clone(&record.changed)))
    }

    pub(crate) async fn wait(&self, id: TaskId) -> Result<Exit, ExecError> {
        let mut last_container = None;
        loop {
            let (phase, changed) = match self.observe(id, Instant::now()) {
                Ok(seen) => seen,
                Err(error) => return last_container.map(lost).ok_or(error),
            };
            let changed = changed.notified();
            tokio::pin!(changed);
            changed.as_mut().enable();

            // The exit time may have changed before the waiter was registered, so read it again.
            let next_change = match self.observe(id, Instant::now()) {
                Ok((Phase::Ended(exit), _)) => return Ok(exit),
                Ok((Phase::Running(_, next_change), _)) => next_change,
                Ok((Phase::Starting(time), _)) => Some(time),
                Ok((Phase::Prepared, _)) => None,
                Err(error) => return last_container.map(lost).ok_or(error),
            };
            if let Phase::Running(started, _) = phase {
                last_container = Some(started.container);
            }

            match next_change {
                Some(time) => tokio::select! {
                    () = tokio::time::sleep_until(time) => {}
                    () = changed => {}
                },
                None => changed.await,
            }
        }
    }

    pub(crate) async fn health_changed(&self, id: TaskId, was_failing: bool) -> Health {
        match self.unhealthy_at(id) {
            Some(time) if !was_failing => {
                tokio::time::sleep_until(time).await;
                Health::Failing("the simulated check failed".to_owned())
            }
            _ => std::future::pending().await,
        }
    }

    fn unhealthy_at(&self, id: TaskId) -> Option<Instant> {
        let tasks = self.lock();
        let record = tasks.by_id.get(&id)?;
        Some(record.run.as_ref()?.running_at + record.script.healthy?)
    }

    pub(crate) async fn stop(&self, id: TaskId) {
        {
            let mut tasks = self.lock();
            let Some(record) = tasks.by_id.get_mut(&id) else {
                return;
            };
            let now = Instant::now();
            let stop_delay = record.script.stop_delay;
            let grace = record.stop_grace;
            if stop_delay <= grace {
                record.end_by(now + stop_delay, 0, ExitCause::Ended);
            } else {
                record.end_by(now + grace, KILLED_CODE, ExitCause::Ended);
            }
            if record.run.is_none() {
                return;
            }
        }

        // An error means that the task was removed, so it is not running either.
        let _ = self.wait(id).await;
    }

    pub(crate) fn kill(&self, id: TaskId) {
        if let Some(record) = self.lock().by_id.get_mut(&id) {
            record.end_by(Instant::now(), KILLED_CODE, ExitCause::Ended);
        }
    }

    pub(crate) fn remove(&self, id: TaskId) {
        if let Some(record) = self.lock().by_id.remove(&id) {
            record.changed.notify_waiters();
        }
    }

    /// Simulates a command that echoes its arguments and then its input. `exit N` exits with that
    /// code.
    pub(crate) fn command(
        &self,
        id: TaskId,
        command: ExecCommand,
    ) -> Result<RunningCommand, ExecError> {
        if self.lock().by_id.get(&id).is_none_or(|record| record.run.is_none()) {
            return Err(ExecError::NotFound(id));
        }

        let (running, mut link) = RunningCommand::channel();
        tokio::spawn(async move {
            let code = match &command.args[..] {
                [exit, code] if exit == "exit" => code.parse().unwrap_or_default(),
                _ => 0,
            };

            let mut next = Some(CommandInput::Data((command.args.join(" ") + "\n").into()));
            while let Some(CommandInput::Data(data)) = next {
                for message in [CommandOutput::Data(Output::Stdout, data), CommandOutput::InputAck]
                {
                    if link.output.send(Ok(message)).await.is_err() {
                        return;
                    }
                }
                next = if command.takes_input { link.input.recv().await } else { None };
            }

            let _receiver_dropped = link.output.send(Ok(CommandOutput::Exit(code))).await;
        });
        Ok(running)
    }

    /// Streams the logs of a task. With `follow`, the stream stays open until the task exits.
    pub(crate) async fn logs(
        self: Arc<Self>,
        id: TaskId,
        options: LogOptions,
    ) -> Result<LogStream, ExecError> {
        if options.follow && self.lock().by_id.get(&id).is_none_or(|record| record.run.is_none()) {
            return Err(ExecError::NotFound(id));
        }

        let chunks = self.log_chunks(id, &options)?;
        let (sender, stream) = LogStream::channel();
        tokio::spawn(async move {
            for chunk in chunks {
                if sender.send(Ok(chunk)).await.is_err() {
                    return;
                }
            }

            if options.follow {
                tokio::select! {
                    _ended = self.wait(id) => {}
                    () = sender.closed() => {}
                }
            }
        });
        Ok(stream)
    }

    fn log_chunks(&self, id: TaskId, options: &LogOptions) -> Result<Vec<LogChunk>, ExecError> {
        let tasks = self.lock();
        let record = tasks.by_id.get(&id).ok_or(ExecError::NotFound(id))?;
        if !options.wants(Output::Stdout) {
            return Ok(Vec::new());
        }
        let Some(run) = &record.run else {
            return Ok(Vec::new());
        };

        let chunk = |line: &str| LogChunk {
            timestamp: run.started_at,
            output: Output::Stdout,
            data: format!("{line}\n").into(),
        };
        let mut chunks: Vec<_> = record.script.log.lines().map(chunk).collect();
        chunks.retain(|chunk| chunk.timestamp >= options.since);

        let wanted = options.tail.and_then(|tail| usize::try_from(tail).ok());
        let skip = chunks.len().saturating_sub(wanted.unwrap_or(usize::MAX));
        Ok(chunks.split_off(skip))
    }
}

fn lost(container: ContainerStatus) -> Exit {
    Exit { code: KILLED_CODE, cause: ExitCause::Lost, container, ..Exit::default() }
}

/// Returns a number from 0 to 1 that is derived from the seed and the task ID.
fn draw(seed: u64, id: TaskId) -> f64 {
    let low_half = id.get() as u64;
    let word = SeededEntropy::new(seed ^ low_half).next_u64();
    // 53 bits are what an f64 holds exactly.
    (word >> 11) as f64 / (1u64 << 53) as f64
}

fn host_ports(run: &TaskRun) -> Vec<PortConfig> {
    let Some(endpoint) = &run.task.endpoint else {
        return Vec::new();
    };
    let host = |port: &&PortConfig| port.publish_mode == PublishMode::Host;
    endpoint.ports.iter().filter(host).cloned().collect()
}
