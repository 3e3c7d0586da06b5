//! A process that resumes paused containers if the daemon cannot.

use std::process::Stdio;
use std::time::Duration;

use tokio::process::{Child, Command};

use crate::error::{Context, Result};

/// The hidden subcommand of `swarmd` that runs the guard.
pub const GUARD_COMMAND: &str = "pause-guard";

/// How long after the pause limit the guard acts, even if the daemon is still running.
const MARGIN: Duration = Duration::from_secs(5);

/// Resumes the containers when its standard input ends, as it does when the daemon dies, or when
/// the pause has lasted too long. Dropping it kills the process.
#[derive(Debug)]
pub(crate) struct PauseGuard {
    _process: Child,
}

impl PauseGuard {
    pub(crate) fn start(
        docker_host: Option<&str>,
        containers: &[String],
        limit: Duration,
    ) -> Result<Self> {
        let mut command = Command::new("/proc/self/exe");
        command.arg0("swarmd").arg(GUARD_COMMAND);
        command.arg(format!("--seconds={}", (limit + MARGIN).as_secs()));
        command.args(docker_host.map(|host| format!("--docker-host={host}")));
        command.args(containers).process_group(0).kill_on_drop(true);
        command.stdin(Stdio::piped()).stdout(Stdio::null());
        let started = command.stderr(Stdio::null()).spawn();
        let _process = started.cannot("start the process that guards the pause")?;
        Ok(Self { _process })
    }
}
