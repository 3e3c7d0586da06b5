//! The shim's second stage: applies the command's process settings, and then executes it.

use std::fs;
use std::io::{self, Write};
use std::os::fd::{AsFd, OwnedFd};
use std::os::unix::process::CommandExt;
use std::process::{Command, ExitCode};

use nix::unistd::dup2_stdin;

use super::read_launch;
use crate::task_dir::TaskDir;

/// Runs the stage. Standard input is a socket for reporting a failure. It closes without data when
/// `exec` succeeds.
pub(super) fn main(task: &TaskDir) -> ExitCode {
    let reason = match take_channel() {
        Ok(channel) => {
            let reason = exec_command(task);
            // There is nowhere else to report the failure.
            let _ = fs::File::from(channel).write_all(reason.as_bytes());
            return ExitCode::FAILURE;
        }
        Err(error) => error,
    };
    // The shim treats a closed socket as success, so write the error to the task's log.
    let _ = writeln!(io::stderr(), "cannot run the command: {reason}");
    ExitCode::FAILURE
}

/// Moves the channel away from standard input, to a descriptor that the command does not inherit.
fn take_channel() -> io::Result<OwnedFd> {
    let channel = io::stdin().as_fd().try_clone_to_owned()?;
    dup2_stdin(fs::File::open("/dev/null")?)?;
    Ok(channel)
}

/// Executes the command. Returns only on failure, with the reason.
fn exec_command(task: &TaskDir) -> String {
    let launch = match read_launch(task) {
        Ok(launch) => launch,
        Err(error) => return error.to_string(),
    };
    if let Err(reason) = launch.apply() {
        return reason;
    }
    let Some((name, arguments)) = launch.argv.split_first() else {
        return "there is no command".to_owned();
    };
    let error = Command::new(&launch.program)
        .arg0(name)
        .args(arguments)
        .env_clear()
        .envs(launch.env)
        .exec();
    format!("cannot run {:?}: {error}", launch.program)
}
