//! The shim: the parent process of a task's command.
//!
//! It outlives the agent, so that the logs and the exit code are always recorded. It starts the
//! command through a second stage of itself (`launch`), which sets the session, limits and user and
//! then calls `exec`. It decides nothing: the executor signals the command directly.

mod launch;
mod pump;

use std::fs::OpenOptions;
use std::io::{self, Read, Write};
use std::os::fd::OwnedFd;
use std::os::unix::net::UnixStream;
use std::path::Path;
use std::process::{Child, Command, ExitCode, Stdio};
use std::sync::mpsc::channel;
use std::thread;
use std::time::Duration;

use nix::errno::Errno;
use nix::sys::prctl;
use nix::sys::signal::{Signal, kill};
use nix::sys::wait::{WaitStatus, waitpid};
use nix::unistd::{Pid, setsid};

use crate::clock;
use crate::inherited;
use crate::logfile::LogWriter;
use crate::spec::Launch;
use crate::task_dir::{ChildRecord, ExitRecord, ProcessRef, TaskDir, processes};

/// The environment variable that selects the second stage.
const STAGE_ENV: &str = "SWARM_TASK_SHIM_STAGE";

/// The line that the shim prints once the command has started.
pub(crate) const STARTED_LINE: &str = "task-shim: started";
/// The prefix of the line that reports a failed start.
pub(crate) const FAILED_LINE: &str = "task-shim: failed: ";

/// The exit code of a command that could not be run, as in shells.
pub(crate) const NOT_RUN_CODE: i32 = 127;

/// The interval between write attempts on a full disk.
const DISK_FULL_RETRY_DELAY: Duration = Duration::from_secs(1);

/// How long leftover processes may take to exit after SIGKILL.
const SWEEP_TIMEOUT: Duration = Duration::from_secs(5);

/// Runs the task in `dir`. The calling program must have the directory as its last argument, and
/// must do nothing else first.
pub fn main(dir: &Path) -> ExitCode {
    let task = TaskDir::new(dir);
    if std::env::var_os(STAGE_ENV).is_some() {
        return launch::main(&task);
    }
    // The command would inherit these descriptors too.
    inherited::close();
    match run(&task) {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            report(&format!("{FAILED_LINE}{error}"));
            ExitCode::FAILURE
        }
    }
}

fn report(line: &str) {
    // The agent may have exited.
    let _ = writeln!(io::stdout(), "{line}");
}

fn run(task: &TaskDir) -> io::Result<()> {
    let launch = read_launch(task)?;

    // A new session detaches the shim from the agent's terminal and its signals.
    setsid()?;
    prctl::set_child_subreaper(true)?;
    task.claim(&ProcessRef::of(std::process::id().cast_signed())?)?;
    // Open for reading too: opening a FIFO for writing alone waits for a reader.
    let alive = OpenOptions::new().read(true).write(true).open(task.alive())?;

    let log = LogWriter::create(&task.logs(), launch.log_file_bytes_max, launch.log_files_max)?;
    let (child, failure) = spawn_stage(log)?;
    let pid = Pid::from_raw(child.child.id().cast_signed());
    if failure.is_empty() {
        if let Err(error) = record(task, pid) {
            // A command that cannot be found again must not run.
            kill_all(pid);
            return Err(error);
        }
        report(STARTED_LINE);
    } else {
        report(&format!("{FAILED_LINE}{failure}"));
    }

    let code = wait_for(pid)?;
    sweep(pid);
    child.pumps.join();

    let code = if failure.is_empty() { code } else { NOT_RUN_CODE };
    let record = ExitRecord { code, detail: failure, at_ns: clock::now().0, pid: pid.as_raw() };
    if !record.detail.is_empty() {
        // The agent has received the reason, so do not wait for disk space.
        return task.write_exit(&record);
    }

    // On a full disk, close the FIFO so that the agent does not wait too. Space may be freed only
    // by removing this task's directory, which also makes the shim exit.
    retry_while_disk_full(|| task.write_exit(&record), move || drop(alive))
}

/// Records the command's process. Even if it has exited, it is still in `/proc`, because it has not
/// been reaped.
fn record(task: &TaskDir, pid: Pid) -> io::Result<()> {
    let process = ProcessRef::of(pid.as_raw())?;
    task.write_child(&ChildRecord { process })
}

/// Kills a command and its descendants.
fn kill_all(pid: Pid) {
    // The command may have exited already.
    let _ = kill(pid, Signal::SIGKILL);
    let _ = wait_for(pid);
    sweep(pid);
}

/// Retries a write while the disk is full, because an unwritten exit code is lost. Calls `on_full`
/// before the first retry.
fn retry_while_disk_full(
    mut write: impl FnMut() -> io::Result<()>,
    on_full: impl FnOnce(),
) -> io::Result<()> {
    let mut on_full = Some(on_full);
    loop {
        match write() {
            Err(error) if is_full(&error) => {
                if let Some(on_full) = on_full.take() {
                    on_full();
                }
                thread::sleep(DISK_FULL_RETRY_DELAY);
            }
            done => return done,
        }
    }
}

fn is_full(error: &io::Error) -> bool {
    matches!(error.kind(), io::ErrorKind::StorageFull | io::ErrorKind::QuotaExceeded)
}

struct Running {
    child: Child,
    pumps: pump::Pumps,
}

/// Starts the second stage. Also returns its error message, which is empty on success.
fn spawn_stage(log: LogWriter) -> io::Result<(Running, String)> {
    let (mut ours, theirs) = UnixStream::pair()?;
    let mut child = Command::new("/proc/self/exe")
        .args(std::env::args_os().skip(1))
        .env(STAGE_ENV, "launch")
        .stdin(Stdio::from(OwnedFd::from(theirs)))
        .stdout(Stdio::piped())
        .stderr(Stdio::piped())
        .spawn()?;
    let pumps = pump::Pumps::start(child.stdout.take(), child.stderr.take(), log);
    let mut failure = String::new();
    ours.read_to_string(&mut failure)?;
    Ok((Running { child, pumps }, failure))
}

/// Waits for the command to exit, and reaps orphans meanwhile.
fn wait_for(command: Pid) -> io::Result<i32> {
    loop {
        match waitpid(None, None) {
            Ok(WaitStatus::Exited(pid, code)) if pid == command => return Ok(code),
            Ok(WaitStatus::Signaled(pid, signal, _)) if pid == command => {
                return Ok(128 + signal as i32);
            }
            Ok(_) | Err(Errno::EINTR) => {}
            Err(error) => return Err(error.into()),
        }
    }
}

/// Kills the command's leftover processes. As in a container, nothing outlives the main process.
///
/// Orphans become children of the shim, so the work is done when it has no children. Each exit may
/// create new orphans, so the processes are listed again after each one.
fn sweep(command: Pid) {
    let (alive, done) = channel::<()>();
    thread::spawn(move || {
        let _alive = alive;
        loop {
            for pid in leftovers(command) {
                // The process may have exited already.
                let _ = kill(pid, Signal::SIGKILL);
            }
            if waitpid(None, None) == Err(Errno::ECHILD) {
                return;
            }
        }
    });
    // Nothing is ever sent: the channel closes when all are gone, or the time is up.
    let _ = done.recv_timeout(SWEEP_TIMEOUT);
}

/// Processes of the command's session, and orphans that became the shim's children.
fn leftovers(command: Pid) -> Vec<Pid> {
    let own = std::process::id().cast_signed();
    let left = processes(|stat| stat.session == command.as_raw() || stat.parent == own);
    left.into_iter().map(Pid::from_raw).collect()
}

fn read_launch(task: &TaskDir) -> io::Result<Launch> {
    task.launch()?.ok_or_else(|| io::Error::other("the task is not prepared"))
}
