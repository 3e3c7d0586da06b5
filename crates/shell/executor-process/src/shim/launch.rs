//! The shim's second stage: takes on what the command shall have, then becomes the command.

use std::fs;
use std::io::{self, Write};
use std::os::fd::{AsFd, OwnedFd};
use std::os::unix::process::CommandExt;
use std::process::{Command, ExitCode};

use nix::unistd::dup2_stdin;

use super::read_launch;
use crate::record::TaskDir;

/// Runs the stage. Standard input is the channel on which the reason of a failure is told; it
/// closes unused when the command takes over.
pub(super) fn main(task: &TaskDir) -> ExitCode {
    let reason = match take_channel() {
        Ok(channel) => {
            let reason = become_command(task);
            // Nobody else is there to be told.
            let _ = fs::File::from(channel).write_all(reason.as_bytes());
            return ExitCode::FAILURE;
        }
        Err(error) => error,
    };
    // The shim holds the other end and reads the end of the channel as success, so say it aloud.
    let _ = writeln!(io::stderr(), "cannot run the command: {reason}");
    ExitCode::FAILURE
}

/// Moves the channel away from standard input, to a descriptor that the command does not inherit.
fn take_channel() -> io::Result<OwnedFd> {
    let channel = io::stdin().as_fd().try_clone_to_owned()?;
    dup2_stdin(fs::File::open("/dev/null")?)?;
    Ok(channel)
}

/// Returns only if that failed, with the reason.
fn become_command(task: &TaskDir) -> String {
    let launch = match read_launch(task) {
        Ok(launch) => launch,
        Err(error) => return error.to_string(),
    };
    if let Err(reason) = launch.take_on() {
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
