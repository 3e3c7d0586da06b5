//! Runs a job under `supervise.py`, which limits its time and cleans up after it.
//!
//! The soak itself handles no signal. It saves the record after each job, so it can die at any
//! moment. Each supervisor then finds its input closed, and stops its job.

use std::fs::File;
use std::os::unix::process::CommandExt;
use std::process::{Child, Command, ExitStatus, Stdio};
use std::time::Duration;

use anyhow::Context;

use crate::workspace::root;

const SCRIPT: &str = "xtask/src/soak/supervise.py";

/// Runs a command with its output in `log`. It fails if it has not ended after `limit`.
pub(super) fn run(job: &Command, limit: Duration, log: File) -> anyhow::Result<ExitStatus> {
    let mut supervisor = start(job, limit, log)?;

    // `wait` would close the input.
    let _input = supervisor.stdin.take();
    Ok(supervisor.wait()?)
}

fn start(job: &Command, limit: Duration, log: File) -> anyhow::Result<Child> {
    let mut command = Command::new(root().join(SCRIPT));
    command.arg(limit.as_secs().to_string()).arg(job.get_program()).args(job.get_args());
    if let Some(dir) = job.get_current_dir() {
        command.current_dir(dir);
    }
    for (name, value) in job.get_envs() {
        match value {
            Some(value) => command.env(name, value),
            None => command.env_remove(name),
        };
    }

    // Ctrl-C must not reach the job, or the soak might still record it as failed.
    command.process_group(0).stdin(Stdio::piped()).stdout(log.try_clone()?).stderr(log);
    command.spawn().with_context(|| format!("run {SCRIPT}"))
}

#[cfg(test)]
mod tests {
    use std::fs;
    use std::path::Path;

    use super::*;

    const MINUTE: Duration = Duration::from_secs(60);

    /// Starts a process in a session of its own, as a node does for its tasks.
    const DAEMON: &str = "setsid sleep 600 & echo $! >pid.new; mv pid.new pid";

    fn shell(dir: &Path, script: &str) -> Command {
        let mut command = Command::new("sh");
        command.args(["-c", script]).current_dir(dir);
        command
    }

    fn daemon_runs(dir: &Path) -> bool {
        let pid = fs::read_to_string(dir.join("pid")).unwrap();
        Path::new("/proc").join(pid.trim()).exists()
    }

    #[test]
    fn a_job_keeps_its_exit_code_and_leaves_no_process() {
        for (end, code) in [("exit 0", 0), ("exit 101", 101), ("kill -9 $$", 137)] {
            let dir = tempfile::tempdir().unwrap();
            let job = shell(dir.path(), &format!("{DAEMON}; {end}"));
            let status = run(&job, MINUTE, tempfile::tempfile().unwrap()).unwrap();

            assert_eq!(status.code(), Some(code), "{end}");
            assert!(!daemon_runs(dir.path()), "{end}");
        }
    }

    #[test]
    fn a_job_that_hangs_fails_even_if_it_then_exits_with_success() {
        let job = shell(Path::new("/"), "trap 'exit 0' TERM; sleep 600 & wait");
        let status = run(&job, Duration::from_secs(1), tempfile::tempfile().unwrap()).unwrap();
        assert_eq!(status.code(), Some(124));
    }

    #[test]
    fn a_job_can_clean_up_when_the_soak_dies() {
        let dir = tempfile::tempdir().unwrap();
        let job = shell(dir.path(), &format!("trap 'touch cleaned; exit' TERM; {DAEMON}; wait"));
        let mut supervisor = start(&job, 10 * MINUTE, tempfile::tempfile().unwrap()).unwrap();
        let until_started = shell(dir.path(), "until [ -e pid ]; do sleep 0.02; done");
        assert!(run(&until_started, MINUTE, tempfile::tempfile().unwrap()).unwrap().success());

        drop(supervisor.stdin.take());
        assert_eq!(supervisor.wait().unwrap().code(), Some(124));
        assert!(dir.path().join("cleaned").exists());
        assert!(!daemon_runs(dir.path()));
    }
}
