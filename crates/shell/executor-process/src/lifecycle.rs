//! The agent's side of a task's lifecycle. All state is read from the task's directory.

mod logs;

use std::collections::HashMap;
use std::fs::{self, DirBuilder};
use std::io;
use std::os::unix::fs::{DirBuilderExt, OpenOptionsExt};
use std::path::PathBuf;
use std::process::Stdio;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use executor::{
    ExecError, Exit, ExitCause, FoundState, FoundTask, LogOptions, LogStream, Started, TaskRun,
};
use nix::errno::Errno;
use nix::fcntl::OFlag;
use nix::sys::signal::{Signal, kill, killpg};
use nix::sys::stat::Mode;
use nix::unistd::{Pid, mkfifo};
use tokio::io::{AsyncBufReadExt, AsyncReadExt, BufReader};
use tokio::net::unix::pipe;
use tokio::process::Command;
use tokio::time::Instant;
use types::task::ContainerStatus;
use types::{NodeId, TaskId, Timestamp};

use crate::shim::{FAILED_LINE, NOT_RUN_CODE, STARTED_LINE};
use crate::spec::Launch;
use crate::task_dir::{ChildRecord, ExitRecord, Phase, TaskDir};

/// The polling interval when there is no shim to wait for: before it has started, or after it was
/// killed.
const POLL_INTERVAL: Duration = Duration::from_millis(50);

/// How long a killed task may take to exit.
const KILL_TIMEOUT: Duration = Duration::from_secs(10);

/// How long to wait for the exit code after all processes of the task have exited. The disk may be
/// too full to record it.
const EXIT_RECORD_TIMEOUT: Duration = Duration::from_secs(15);

/// How long a shim may take to start the command.
const SHIM_TIMEOUT: Duration = Duration::from_secs(30);

/// Manages the processes of tasks.
#[derive(Debug)]
pub(crate) struct Lifecycle {
    dir: PathBuf,
    shim: Vec<String>,
    /// Held while a task is started, so that its shim is started once.
    start_locks: Mutex<HashMap<TaskId, Arc<tokio::sync::Mutex<()>>>>,
}

impl Lifecycle {
    pub(crate) fn open(dir: PathBuf, shim: Vec<String>) -> io::Result<Self> {
        DirBuilder::new().recursive(true).mode(0o700).create(&dir)?;
        Ok(Self {
            // The path must be absolute, because the shim has a different working directory.
            dir: dir.canonicalize()?,
            shim,
            start_locks: Mutex::default(),
        })
    }

    fn dir_of(&self, task: TaskId) -> TaskDir {
        TaskDir::new(self.dir.join(task.to_string()))
    }

    fn start_lock(&self, task: TaskId) -> Arc<tokio::sync::Mutex<()>> {
        let mut start_locks = self.start_locks.lock().unwrap_or_else(PoisonError::into_inner);
        start_locks.retain(|_, start_lock| Arc::strong_count(start_lock) > 1);
        Arc::clone(start_locks.entry(task).or_default())
    }

    pub(crate) fn adopt(&self, node: NodeId) -> Result<Vec<FoundTask>, ExecError> {
        let entries = fs::read_dir(&self.dir).map_err(|error| {
            ExecError::retry(format!("cannot read {}: {error}", self.dir.display()))
        })?;
        let node = node.to_string();
        let names = entries.flatten().map(|entry| entry.file_name());
        let ids = names.filter_map(|name| name.to_str()?.parse::<TaskId>().ok());
        let mut found = Vec::new();
        for task_id in ids {
            match self.find(task_id, &node) {
                Ok(Some(state)) => found.push(FoundTask { task_id, state }),
                Ok(None) => {}
                // One damaged directory must not hide the others.
                Err(error) => tracing::warn!(%task_id, %error, "cannot read the task's directory"),
            }
        }
        Ok(found)
    }

    fn find(&self, task: TaskId, node: &str) -> io::Result<Option<FoundState>> {
        let dir = self.dir_of(task);
        if dir.launch()?.and_then(|launch| launch.node).as_deref() != Some(node) {
            return Ok(None);
        }
        Ok(Some(match dir.phase()? {
            Phase::Absent => return Ok(None),
            Phase::Prepared | Phase::Starting => FoundState::Prepared,
            // `wait` reports the exit, once the shim has recorded it.
            Phase::Running(child) | Phase::Ending(child) => {
                FoundState::Running(started(task, &child))
            }
            Phase::Exited(record) => FoundState::Exited(exit(task, record)),
            Phase::Lost(child) => FoundState::Exited(lost(task, child)),
        }))
    }

    pub(crate) async fn prepare(&self, run: &TaskRun) -> Result<(), ExecError> {
        let dir = self.dir_of(run.id());
        let run = run.clone();

        // The write blocks on the disk.
        match tokio::task::spawn_blocking(move || write_dir(&dir, &run)).await {
            Ok(result) => result,
            Err(error) => Err(ExecError::retry(format!("the executor is shutting down: {error}"))),
        }
    }

    // === start ===

    pub(crate) async fn start(self: &Arc<Self>, task: TaskId) -> Result<Started, ExecError> {
        // Run to completion even if the caller is dropped. Releasing the start lock early would
        // allow a second shim.
        let this = Arc::clone(self);
        match tokio::spawn(async move { this.start_shim(task).await }).await {
            Ok(result) => result,
            Err(error) => Err(ExecError::retry(format!("the executor is shutting down: {error}"))),
        }
    }

    async fn start_shim(&self, task: TaskId) -> Result<Started, ExecError> {
        let start_lock = self.start_lock(task);
        let _one_at_a_time = start_lock.lock().await;

        let dir = self.dir_of(task);
        let is_new = phase(&dir)? == Phase::Prepared;
        if is_new {
            self.run_shim(&dir).await?;
        }

        let deadline = Instant::now() + SHIM_TIMEOUT;
        loop {
            match phase(&dir)? {
                Phase::Absent | Phase::Prepared => return Err(ExecError::NotFound(task)),
                // The command has started. If it has already exited, `wait` reports that.
                Phase::Running(child) | Phase::Ending(child) => return Ok(started(task, &child)),
                Phase::Exited(record) if is_new => return Ok(ran(task, &record)),
                Phase::Exited(record) => return Err(ExecError::Exited(exit(task, record))),
                Phase::Lost(child) => return Err(ExecError::Exited(lost(task, child))),
                Phase::Starting if Instant::now() > deadline => {
                    return Err(ExecError::retry("the task's shim does not get ahead"));
                }
                // The shim of an earlier agent is starting the command.
                Phase::Starting => tokio::time::sleep(POLL_INTERVAL).await,
            }
        }
    }

    /// Starts the shim, and waits for it to report whether the command started.
    async fn run_shim(&self, dir: &TaskDir) -> Result<(), ExecError> {
        let fail = |error: io::Error| ExecError::retry(format!("cannot start a shim: {error}"));
        let (program, arguments) =
            self.shim.split_first().ok_or_else(|| ExecError::rejected("there is no shim"))?;

        let mut child = Command::new(program)
            .args(arguments)
            .arg(dir.path())
            .env_clear()
            // Turn off the allocator's background thread in the shim, because the thread would
            // count against the task's `nproc` limit.
            .env("_RJEM_MALLOC_CONF", "background_thread:false,narenas:1")
            .current_dir("/")
            .stdin(Stdio::null())
            .stdout(Stdio::piped())
            .stderr(Stdio::null())
            .spawn()
            .map_err(fail)?;

        let stdout = child.stdout.take();
        // The runtime reaps the shim when it ends, if the agent is still there.
        drop(child);
        let Some(stdout) = stdout else {
            return Ok(());
        };

        let mut lines = BufReader::new(stdout).lines();
        while let Some(line) = lines.next_line().await.map_err(fail)? {
            if line == STARTED_LINE {
                return Ok(());
            }
            if let Some(reason) = line.strip_prefix(FAILED_LINE) {
                return Err(ExecError::rejected(format!("cannot start the command: {reason}")));
            }
        }
        Ok(())
    }

    // === end ===

    pub(crate) async fn wait(&self, task: TaskId) -> Result<Exit, ExecError> {
        let dir = self.dir_of(task);
        let mut last_seen = None;
        let mut unwritten_since = None;
        loop {
            match phase(&dir)? {
                Phase::Absent => {
                    return last_seen
                        .map(|child| lost(task, Some(child)))
                        .ok_or(ExecError::NotFound(task));
                }
                Phase::Exited(record) => return Ok(exit(task, record)),
                Phase::Lost(child) => {
                    kill_leftovers(task, child.as_ref());
                    return Ok(lost(task, child));
                }
                // `wait` is called only for started tasks, so the record of the start must have
                // been lost in a power failure.
                Phase::Prepared => return Ok(lost(task, None)),
                Phase::Running(child) => last_seen = Some(child),
                Phase::Ending(child) => {
                    let since = *unwritten_since.get_or_insert_with(Instant::now);
                    if since.elapsed() > EXIT_RECORD_TIMEOUT {
                        return Ok(unwritten(task, &dir, &child));
                    }
                }
                Phase::Starting => {}
            }

            wait_for_shim(&dir).await;
        }
    }

    pub(crate) async fn stop(
        &self,
        task: TaskId,
        grace: Option<Duration>,
    ) -> Result<(), ExecError> {
        let dir = self.dir_of(task);
        let Some(child) = self.running(task, &dir).await? else {
            return Ok(());
        };
        let launch = dir.launch().ok().flatten();
        let number = launch.as_ref().map_or(Signal::SIGTERM as i32, |l| l.stop_signal);
        let own = launch.map_or(types::defaults::STOP_GRACE_PERIOD, |launch| {
            Duration::from_millis(launch.stop_grace_ms)
        });
        let signal = Signal::try_from(number).unwrap_or(Signal::SIGTERM);
        // Signal the whole group, to include a shell's children. It may have exited already.
        let _ = killpg(Pid::from_raw(child.process.pid), signal);
        match tokio::time::timeout(grace.unwrap_or(own), self.wait(task)).await {
            Ok(Ok(_) | Err(ExecError::NotFound(_))) => Ok(()),
            Ok(Err(error)) => Err(error),
            Err(_) => self.kill(task).await,
        }
    }

    pub(crate) async fn kill(&self, task: TaskId) -> Result<(), ExecError> {
        let dir = self.dir_of(task);
        let Some(child) = self.running(task, &dir).await? else {
            return Ok(());
        };

        let pid = Pid::from_raw(child.process.pid);
        // The group may have exited already. The shim kills any other processes, or else the code
        // below does.
        let _ = killpg(pid, Signal::SIGKILL);

        let ended = async {
            // Wait for the shim too, which kills the leftover processes before it exits.
            wait_for_shim(&dir).await;
            while let Ok(Phase::Running(_)) = phase(&dir) {
                wait_for_shim(&dir).await;
            }
        };
        if tokio::time::timeout(KILL_TIMEOUT, ended).await.is_err() {
            return Err(ExecError::retry(format!("process {pid} does not die of SIGKILL")));
        }

        if let Ok(Phase::Lost(child)) = dir.phase() {
            kill_leftovers(task, child.as_ref());
        }
        Ok(())
    }

    /// Waits for any start or exit in progress, and returns the command if it is running.
    async fn running(&self, task: TaskId, dir: &TaskDir) -> Result<Option<ChildRecord>, ExecError> {
        let start_lock = self.start_lock(task);
        let _after_start = start_lock.lock().await;

        let deadline = Instant::now() + SHIM_TIMEOUT;
        loop {
            match phase(dir)? {
                Phase::Running(child) => return Ok(Some(child)),
                Phase::Ending(_) => {
                    // No process remains, even if the exit code is never written.
                    let _late = tokio::time::timeout(EXIT_RECORD_TIMEOUT, wait_for_shim(dir)).await;
                    return Ok(None);
                }
                Phase::Starting if Instant::now() < deadline => {
                    tokio::time::sleep(POLL_INTERVAL).await;
                }
                Phase::Starting => {
                    return Err(ExecError::retry("the task's shim does not get ahead"));
                }
                Phase::Lost(child) => {
                    kill_leftovers(task, child.as_ref());
                    return Ok(None);
                }
                Phase::Absent | Phase::Prepared | Phase::Exited(_) => return Ok(None),
            }
        }
    }

    pub(crate) async fn remove(&self, task: TaskId) -> Result<(), ExecError> {
        self.kill(task).await?;
        let dir = self.dir_of(task);
        match fs::remove_dir_all(dir.path()) {
            Err(error) if error.kind() != io::ErrorKind::NotFound => {
                let path = dir.path().display();
                Err(ExecError::retry(format!("cannot remove {path}: {error}")))
            }
            _ => Ok(()),
        }
    }

    pub(crate) async fn logs(
        &self,
        task: TaskId,
        options: LogOptions,
    ) -> Result<LogStream, ExecError> {
        let dir = self.dir_of(task);
        match phase(&dir)? {
            Phase::Absent => Err(ExecError::NotFound(task)),
            _ => Ok(logs::open(dir, options)),
        }
    }
}

/// Kills the leftover processes of a command whose shim was killed.
fn kill_leftovers(task: TaskId, child: Option<&ChildRecord>) {
    for left in child.map_or_else(Vec::new, |c| c.leftovers(task)) {
        // The process may have exited already.
        let _ = kill(Pid::from_raw(left), Signal::SIGKILL);
    }
}

/// Creates the directory of a prepared task.
fn write_dir(dir: &TaskDir, run: &TaskRun) -> Result<(), ExecError> {
    if phase(dir)? != Phase::Absent {
        return Ok(());
    }
    let launch = Launch::of(run)?;
    let fail = |error: io::Error| {
        let path = dir.path().display();
        ExecError::retry(format!("cannot write the task's directory {path}: {error}"))
    };
    DirBuilder::new().recursive(true).mode(0o700).create(dir.path()).map_err(fail)?;
    match mkfifo(&dir.alive(), Mode::S_IRUSR | Mode::S_IWUSR) {
        Ok(()) | Err(Errno::EEXIST) => {}
        Err(error) => return Err(fail(error.into())),
    }
    // This file comes last, because it marks the task as prepared.
    dir.write_launch(&launch).map_err(fail)
}

fn phase(dir: &TaskDir) -> Result<Phase, ExecError> {
    dir.phase().map_err(|error| {
        let path = dir.path().display();
        ExecError::retry(format!("cannot read the task's directory {path}: {error}"))
    })
}

/// Waits until the shim exits or is only waiting for disk space. Without a shim, waits for one
/// polling interval.
async fn wait_for_shim(dir: &TaskDir) {
    let began = Instant::now();
    if let Ok(Some(mut alive)) = held_by_shim(dir) {
        // Nothing is ever written: this returns when the last writer is gone.
        let _ = alive.read(&mut [0; 1]).await;
    }
    if began.elapsed() < POLL_INTERVAL {
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}

/// Opens the FIFO that a running shim holds, or returns `None` if no shim does. A FIFO that had no
/// writer when it was opened never becomes readable.
fn held_by_shim(dir: &TaskDir) -> io::Result<Option<pipe::Receiver>> {
    let mut alive = fs::OpenOptions::new()
        .read(true)
        .custom_flags(OFlag::O_NONBLOCK.bits())
        .open(dir.alive())?;
    match io::Read::read(&mut alive, &mut [0; 1]) {
        Err(error) if error.kind() == io::ErrorKind::WouldBlock => {
            pipe::Receiver::from_file(alive).map(Some)
        }
        ended => ended.map(|_| None),
    }
}

fn container(task: TaskId, pid: i32, exit_code: i32) -> ContainerStatus {
    ContainerStatus { container_id: format!("process-{task}"), pid, exit_code }
}

fn started(task: TaskId, child: &ChildRecord) -> Started {
    Started { container: container(task, child.process.pid, 0), ports: Vec::new() }
}

fn ran(task: TaskId, record: &ExitRecord) -> Started {
    Started { container: container(task, record.pid, 0), ports: Vec::new() }
}

fn exit(task: TaskId, record: ExitRecord) -> Exit {
    Exit {
        code: record.code,
        cause: ExitCause::Ended,
        detail: record.detail,
        at: Timestamp(record.at_ns),
        container: container(task, record.pid, record.code),
    }
}

fn lost(task: TaskId, child: Option<ChildRecord>) -> Exit {
    let pid = child.map_or(0, |child| child.process.pid);
    without_code(task, pid, "its shim was killed or the node was cut off".to_owned())
}

fn unwritten(task: TaskId, dir: &TaskDir, child: &ChildRecord) -> Exit {
    let path = dir.path().display();
    let why = format!("the disk has no room to write it to {path}: free some space");
    without_code(task, child.process.pid, why)
}

fn without_code(task: TaskId, pid: i32, detail: String) -> Exit {
    Exit {
        code: NOT_RUN_CODE,
        cause: ExitCause::Lost,
        detail,
        at: Timestamp::ZERO,
        container: container(task, pid, NOT_RUN_CODE),
    }
}
