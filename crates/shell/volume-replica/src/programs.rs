//! Runs the programs that work on a replication group.
//!
//! A system call on a frozen group cannot be interrupted, and would keep the daemon from exiting.
//! So child processes make those calls.

use std::ffi::{OsStr, OsString};
use std::fs::{File, TryLockError};
use std::io;
use std::path::{Path, PathBuf};
use std::process::{Output, Stdio};
use std::time::Duration;

use sandbox::Writable;
use tokio::process::Command;
use tokio_util::sync::CancellationToken;

use crate::Result;

/// These directories are searched after `PATH`, which may lack the administrator's programs.
const SYSTEM_PATH: &str = "/usr/sbin:/usr/bin:/sbin:/bin";

/// A process that another thread is starting has a copy of each open file for a moment.
const LOCK_ATTEMPTS: u32 = 25;
const LOCK_RETRY_DELAY: Duration = Duration::from_millis(20);

/// How much of a program's standard error is kept.
const STDERR_CHARS_MAX: usize = 300;

/// An argument of a program.
pub type Arg<'a> = &'a (dyn AsRef<OsStr> + Sync);

/// Runs programs without a shell. A program is killed when its future is dropped.
#[derive(Debug, Default)]
pub struct Programs {
    /// Each program inherits this lock, and holds it even if it outlives the daemon.
    lock: Option<File>,
    /// Ends a copy early.
    pub(crate) cancel: CancellationToken,
}

fn search_path() -> OsString {
    let mut path = std::env::var_os("PATH").unwrap_or_default();
    path.push(if path.is_empty() { "" } else { ":" });
    path.push(SYSTEM_PATH);
    path
}

/// Returns the path of a program, if it is installed.
pub fn find_program(name: &str) -> Option<PathBuf> {
    let mut found = which::which_in_global(name, Some(search_path())).ok()?;
    found.find(|program| program.is_absolute())
}

impl Programs {
    /// Locks a file, so that no program runs beside one that an earlier holder has started.
    ///
    /// # Errors
    /// If such a program is still running.
    pub async fn exclusive(path: &Path) -> Result<Self> {
        let failed = |error| format!("cannot lock {}: {error}", path.display());
        let mut options = File::options();
        let file = options.read(true).append(true).create(true).open(path);
        let file = file.map_err(failed)?;
        for _ in 0..LOCK_ATTEMPTS {
            match file.try_lock() {
                Ok(()) => {
                    let (lock, cancel) = (Some(file), CancellationToken::new());
                    return Ok(Self { lock, cancel });
                }
                Err(TryLockError::WouldBlock) => tokio::time::sleep(LOCK_RETRY_DELAY).await,
                Err(TryLockError::Error(error)) => return Err(failed(error)),
            }
        }
        let hint = "hint: if that lasts, the command hangs in the kernel; reboot the node";
        Err(format!("the command of an earlier step is still running\n{hint}"))
    }

    /// Sets the token that makes [`Self::copy`] fail early.
    #[must_use]
    pub fn canceled_by(self, cancel: CancellationToken) -> Self {
        Self { cancel, ..self }
    }

    /// Runs a program, and returns its standard output.
    ///
    /// # Errors
    /// If it fails. The message omits the arguments, which may include a secret.
    pub async fn run(&self, name: &str, args: &[Arg<'_>]) -> Result<String> {
        let output = self.command(name, args)?.output().await;
        outcome(name, output)
    }

    /// Runs a program whose exit status the caller interprets.
    ///
    /// # Errors
    /// If it cannot be started.
    pub async fn output(&self, name: &str, args: &[Arg<'_>]) -> Result<Output> {
        let output = self.command(name, args)?.output().await;
        output.map_err(|error| format!("cannot run {name}: {error}"))
    }

    /// Like [`Self::run`], but ignores the program's exit status.
    ///
    /// # Errors
    /// If it cannot be started.
    pub async fn output_of(&self, name: &str, args: &[Arg<'_>]) -> Result<String> {
        let output = self.output(name, args).await?;
        Ok(String::from_utf8_lossy(&output.stdout).into_owned())
    }

    /// Like [`Self::run`], for a program that may write only below one directory.
    pub(crate) async fn run_below(&self, dir: &Path, name: &str, args: &[Arg<'_>]) -> Result<()> {
        let writable = Writable::Below(vec![dir.to_owned()]);
        let output = match sandbox::spawn(self.command(name, args)?, &writable) {
            Ok((child, _group)) => child.wait_with_output().await,
            Err(error) => Err(error),
        };
        outcome(name, output).map(drop)
    }

    fn command(&self, name: &str, args: &[Arg<'_>]) -> Result<Command> {
        let lock = self.lock.as_ref().map(File::try_clone).transpose();
        let lock = lock.map_err(|error| format!("cannot run {name}: {error}"))?;
        let program = find_program(name).ok_or_else(|| format!("{name} is not installed"))?;

        // Later arguments may hold the secret of a connection.
        let action = args.first().map(|arg| arg.as_ref());
        tracing::debug!(program = name, ?action, "running a program");

        let mut command = Command::new(program);
        command.args(args.iter().map(|arg| arg.as_ref()));
        command.env_clear().env("PATH", search_path());
        command.stdin(lock.map_or_else(Stdio::null, Stdio::from));
        command.stdout(Stdio::piped()).stderr(Stdio::piped());
        command.current_dir("/").kill_on_drop(true);
        Ok(command)
    }
}

fn outcome(name: &str, output: io::Result<Output>) -> Result<String> {
    let output = output.map_err(|error| format!("cannot run {name}: {error}"))?;
    if output.status.success() {
        return Ok(String::from_utf8_lossy(&output.stdout).into_owned());
    }
    let errors = String::from_utf8_lossy(&output.stderr);
    let errors = errors.split_whitespace().collect::<Vec<_>>().join(" ");
    Err(if errors.is_empty() {
        format!("{name} failed with {}", output.status)
    } else {
        format!("{name} failed: {errors:.STDERR_CHARS_MAX$}")
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn a_failure_has_the_programs_words_and_not_its_arguments() {
        let programs = Programs::default();
        let script = "echo no >&2; echo way >&2; exit 3";
        let failed = programs.run("sh", &[&"-c", &script, &"secret"]).await;
        assert_eq!(failed.unwrap_err(), "sh failed: no way");
        let missing = programs.run("swarmd-no-such-program", &[]).await;
        assert!(missing.unwrap_err().ends_with("is not installed"));
        let echoed = programs.run("echo", &[&"$HOME;"]).await;
        assert_eq!(echoed.unwrap(), "$HOME;\n");
    }

    #[tokio::test]
    async fn a_program_that_outlives_its_caller_keeps_the_lock() {
        let dir = tempfile::tempdir().unwrap();
        let (lock, pipe) = (dir.path().join("lock"), dir.path().join("pipe"));
        let first = Programs::exclusive(&lock).await.unwrap();
        first.run("mkfifo", &[&pipe]).await.unwrap();
        let orphan = "exec 3<&0; cat \"$0\" >/dev/null 2>&1 &";
        first.run("sh", &[&"-c", &orphan, &pipe]).await.unwrap();
        drop(first);
        let refused = Programs::exclusive(&lock).await;
        std::fs::write(&pipe, "").unwrap();
        assert!(refused.unwrap_err().contains("still running"));
        while Programs::exclusive(&lock).await.is_err() {}
    }
}
