//! The `stop` and `status` commands, which act on a running daemon.

use std::io::{self, Write};
use std::path::Path;
use std::process::ExitCode;
use std::time::{Duration, Instant};

use anyhow::{Context, ensure};
use disk_storage::StateDir;
use nix::errno::Errno;
use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;

use crate::{exit, report};

/// How long `stop` waits. The daemon stops within ten seconds, or within a minute on a slow machine
/// under systemd.
const STOP_TIMEOUT: Duration = Duration::from_secs(60);

const POLL_INTERVAL: Duration = Duration::from_millis(20);

fn holder(dir: &Path) -> anyhow::Result<Option<i32>> {
    StateDir::holder(dir)
        .with_context(|| format!("cannot look into {} as this user", dir.display()))
}

/// Prints a hint if the state directory does not exist, so that a mistyped path is not mistaken for
/// a stopped daemon. The hint goes to standard error, because scripts read standard output.
fn hint_if_missing(dir: &Path) {
    if !dir.exists() {
        let hint = "if this machine is a node, check --state-dir";
        let _ignored = writeln!(io::stderr(), "hint: that directory does not exist; {hint}");
    }
}

/// Stops the daemon and waits until another one can start.
pub(crate) fn stop(dir: &Path) -> anyhow::Result<ExitCode> {
    let Some(pid) = holder(dir)? else {
        report::print_line(format_args!("swarmd is not running in {}", dir.display()));
        hint_if_missing(dir);
        return Ok(exit::DONE);
    };

    match kill(Pid::from_raw(pid), Signal::SIGTERM) {
        Ok(()) | Err(Errno::ESRCH) => {}
        Err(error) => return Err(error).with_context(|| format!("cannot stop process {pid}")),
    }

    let deadline = Instant::now() + STOP_TIMEOUT;
    // The daemon releases its lock before its ports, so wait until the process has exited.
    while std::fs::read_link(format!("/proc/{pid}/exe")).is_ok() {
        ensure!(
            Instant::now() < deadline,
            "process {pid} has not stopped in time; `kill -9 {pid}` ends it and leaves its tasks"
        );
        std::thread::park_timeout(POLL_INTERVAL);
    }

    report::print_line(
        "swarmd has stopped; its tasks keep running, and `swarmd run` starts it again",
    );
    Ok(exit::DONE)
}

/// Shows what the daemon last reported.
pub(crate) fn status(dir: &Path) -> anyhow::Result<ExitCode> {
    let page = match holder(dir)? {
        Some(pid) => report::read(dir, pid),
        None => format!("State:     not running in {}", dir.display()),
    };
    report::print_line(page.trim_end());
    hint_if_missing(dir);
    Ok(if page.starts_with(report::READY_LINE) {
        exit::DONE
    } else {
        ExitCode::from(exit::NOT_READY)
    })
}
