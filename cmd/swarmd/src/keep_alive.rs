//! The keep-alive process, which a daemon starts during a graceful shutdown so that a short absence
//! does not affect its tasks. See decision 0050.

use std::fs::{self, File};
use std::io::{self, BufWriter, Read, Write};
use std::os::fd::AsRawFd;
use std::os::unix::process::CommandExt;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, ExitCode, Stdio};
use std::time::Duration;

use anyhow::{Context, anyhow, ensure};
use disk_storage::StateDir;
use executor_process::ProcessRef;
use nix::sys::memfd::{MFdFlags, memfd_create};
use node::{Handover, KeepAlive, KeepAliveNotNeeded, Node};
use tokio::task::spawn_blocking;
use tokio::time::error::Elapsed;
use tokio::time::{Instant, sleep, timeout};

use crate::cli::{KeepAliveArgs, NodeArgs};
use crate::{exit, shutdown};

/// The PID file, in the state directory. The process exits when the file no longer has its PID.
const PID_FILE: &str = "stand-in";

/// The running executable, even if its file was replaced.
const PROGRAM: &str = "/proc/self/exe";

/// How long a stopping daemon waits for the keep-alive process to be ready.
const LAUNCH_TIME_MAX: Duration = Duration::from_secs(4);

/// The launch timeout in a systemd unit, where the daemon has more time to stop. It is longer
/// because a package upgrade keeps a small machine busy, and a timeout would cause the node's tasks
/// to be rescheduled.
const LAUNCH_TIME_MAX_UNDER_SYSTEMD: Duration = Duration::from_secs(20);

/// The timeout for copying the executable. After that, the original file is used.
const COPY_TIME_MAX: Duration = Duration::from_secs(3);

/// How often the process checks the tasks and looks for the next daemon.
const POLL_INTERVAL: Duration = Duration::from_millis(500);

/// How long DNS is still served after the next daemon has a session, while it loads its networks.
const DNS_OVERLAP: Duration = Duration::from_secs(3);

/// The time for telling the managers to stop waiting for the node.
const FINAL_HEARTBEATS: Duration = Duration::from_secs(1);

/// The settings of the keep-alive process.
#[derive(Debug, Clone)]
pub(crate) struct KeepAliveConfig {
    state_dir: PathBuf,
    seconds: u32,
}

impl KeepAliveConfig {
    pub(crate) fn of(args: &NodeArgs) -> Self {
        Self { state_dir: args.state_dir.clone(), seconds: args.max_absence }
    }

    /// Starts the keep-alive process for a stopping node, or logs why there is none. If the machine
    /// is shutting down, takes the tasks out of load balancing instead.
    pub(crate) async fn begin(self, node: &Node) {
        let seconds = self.seconds;
        if shutdown::is_in_progress().await {
            log_none("the machine is shutting down");
            return shutdown::withdraw(node).await;
        }
        if seconds == 0 {
            return log_none("--max-absence is 0");
        }
        match self.start(node).await {
            Ok(pid) => tracing::info!(pid, seconds, "started the keep-alive process"),
            Err(error) if error.is::<KeepAliveNotNeeded>() => log_none(&error.to_string()),
            Err(error) if error.is::<Elapsed>() => {
                tracing::warn!("the keep-alive process is not ready in time");
            }
            Err(error) => tracing::warn!("cannot start the keep-alive process: {error:#}"),
        }
    }

    async fn start(self, node: &Node) -> anyhow::Result<u32> {
        let began = Instant::now();
        let limit = if shutdown::is_under_systemd() {
            LAUNCH_TIME_MAX_UNDER_SYSTEMD
        } else {
            LAUNCH_TIME_MAX
        };
        let handover = timeout(limit, node.handover()).await??;
        let left = limit.saturating_sub(began.elapsed());
        // On a busy machine the copy alone could use up the time, so it has a limit of its own.
        let copy = timeout(COPY_TIME_MAX, spawn_blocking(program_copy)).await;
        let copy = copy.ok().and_then(|copied| copied.ok()?.ok());
        timeout(left, spawn_blocking(move || self.launch(&handover, copy))).await??
    }

    /// Spawns the process, and returns its PID once it is ready.
    fn launch(&self, handover: &Handover, copy: Option<File>) -> anyhow::Result<u32> {
        let dir = std::path::absolute(&self.state_dir)?;
        let spawn = |program: &str| self.spawn(program, &dir);
        let from_copy = |copy: File| spawn(&format!("/proc/self/fd/{}", copy.as_raw_fd()));
        let child = copy.and_then(|copy| from_copy(copy).ok());
        let child = child.map_or_else(|| spawn(PROGRAM), Ok);
        let mut child = child.context("cannot start it")?;
        let mut input = BufWriter::new(child.stdin.take().context("it has no input")?);
        handover.write(&mut input)?;
        drop(input.into_inner()?);
        // The child closes standard error when it is ready, and writes to it only on failure.
        let mut why = String::new();
        let mut output = child.stderr.take().context("it has no output")?;
        output.read_to_string(&mut why)?;
        ensure!(why.is_empty(), "{}", why.trim_end());
        Ok(child.id())
    }

    fn spawn(&self, program: &str, dir: &Path) -> io::Result<Child> {
        Command::new(program)
            .arg0("swarmd")
            .args(["stand-in", "--seconds", &self.seconds.to_string()])
            .arg(dir)
            .current_dir("/")
            .env_clear()
            .stdin(Stdio::piped())
            .stdout(Stdio::null())
            .stderr(Stdio::piped())
            .spawn()
    }
}

/// Copies the executable into memory. A running executable cannot be overwritten, and a daemon is
/// often stopped for an upgrade.
fn program_copy() -> io::Result<File> {
    let mut copy = File::from(memfd_create("swarmd", MFdFlags::MFD_CLOEXEC)?);
    io::copy(&mut File::open(PROGRAM)?, &mut copy)?;
    copy.flush()?;
    Ok(copy)
}

fn log_none(reason: &str) {
    tracing::info!(reason, "stopping without a keep-alive process");
}

/// Makes the keep-alive process of a state directory exit, if there is one.
pub(crate) fn dismiss(state_dir: &Path) {
    let _none = fs::remove_file(state_dir.join(PID_FILE));
}

/// The entry point of the keep-alive process.
pub(crate) fn main(args: &KeepAliveArgs) -> anyhow::Result<ExitCode> {
    executor_process::inherited::close();
    nix::unistd::setsid().context("cannot leave the daemon's session")?;
    let _only_a_name = nix::sys::prctl::set_name(c"swarmd-stand-in");
    let handover = Handover::read(io::stdin().lock()).context("cannot read the handover")?;
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
    runtime.block_on(run(args, handover))?;
    runtime.shutdown_background();
    Ok(exit::DONE)
}

async fn run(args: &KeepAliveArgs, handover: Handover) -> anyhow::Result<()> {
    let dir = &args.state_dir;
    let seen = |task: &node::TaskProcess| Some((ProcessRef::of(task.pid).ok()?, task.is_job));
    let tasks: Vec<_> = handover.processes.iter().filter_map(seen).collect();
    ensure!(!tasks.is_empty(), "their processes cannot be seen from here");
    let has_lost_one = handover.processes.iter().any(|task| !task.is_job && seen(task).is_none());
    let stopping = StateDir::holder(dir)?;
    let mut keep_alive = KeepAlive::start(handover).await.map_err(|e| anyhow!(e))?;
    let own = std::process::id().to_string();
    fs::write(dir.join(PID_FILE), &own).context("cannot write to the state directory")?;
    nix::unistd::dup2_stderr(File::options().write(true).open("/dev/null")?)?;

    let is_wanted = || fs::read_to_string(dir.join(PID_FILE)).is_ok_and(|pid| pid == own);
    let has_daemon = || StateDir::holder(dir).is_ok_and(|pid| pid.is_some() && pid != stopping);
    let until = Instant::now() + Duration::from_secs(args.seconds.into());
    let linger = loop {
        if has_daemon() {
            keep_alive.expect_session();
        }
        if !is_wanted() || keep_alive.has_session() {
            keep_alive.stop_heartbeats();
            break DNS_OVERLAP;
        }
        let (run, ended): (Vec<_>, Vec<_>) = tasks.iter().partition(|(task, _)| task.is_alive());
        let is_over = run.is_empty() || Instant::now() >= until;
        // Give up if a task other than a job has exited, because the managers do not replace it
        // while they wait for the node.
        if is_over || has_lost_one || ended.iter().any(|(_, is_job)| !is_job) {
            keep_alive.give_up();
        }
        if is_over {
            break FINAL_HEARTBEATS;
        }
        sleep(POLL_INTERVAL).await;
    };
    if is_wanted() {
        dismiss(dir);
    }
    sleep(linger).await;
    Ok(())
}
