//! A process group that does not outlive its owner.
//!
//! Dropping a [`ProcessGroup`] kills its members. A daemon that crashes drops nothing, so the
//! group's leader is a small shell script, the watchdog. It reads from a pipe that the daemon holds
//! open. When the kernel closes that pipe, the watchdog kills the group, including itself.

use std::io;
use std::process::Stdio;

use nix::sys::signal::{Signal, killpg};
use nix::unistd::Pid;
use tokio::process::{Child, Command};

/// Waits until standard input ends, and then kills its own process group, which `kill` calls `0`.
/// It first sends SIGINT, which it ignores itself, so that restic can unlock its repository.
const WATCHDOG: &str = "trap '' INT; read -r _; kill -s INT 0; sleep 3; kill -s KILL 0";

/// A process group whose members are killed when it is dropped.
#[derive(Debug)]
#[must_use = "dropping the group kills the program"]
pub struct ProcessGroup {
    id: Pid,
    /// The group's leader. It is never awaited, so the kernel cannot reuse the ID.
    _watchdog: Child,
}

impl ProcessGroup {
    pub(crate) fn new() -> io::Result<Self> {
        let watchdog = Command::new("/bin/sh")
            .args(["-c", WATCHDOG])
            .env_clear()
            .current_dir("/")
            .process_group(0)
            .stdin(Stdio::piped())
            .stdout(Stdio::null())
            .stderr(Stdio::null())
            .spawn()
            // Callers would take `NotFound` to mean that their own program is missing.
            .map_err(|error| io::Error::other(format!("/bin/sh: {error}")))?;
        let id = watchdog.id().ok_or(io::ErrorKind::Other)?;
        Ok(Self { id: Pid::from_raw(id.cast_signed()), _watchdog: watchdog })
    }

    pub(crate) fn id(&self) -> i32 {
        self.id.as_raw()
    }
}

impl Drop for ProcessGroup {
    fn drop(&mut self) {
        let _may_have_exited = killpg(self.id, Signal::SIGKILL);
    }
}
