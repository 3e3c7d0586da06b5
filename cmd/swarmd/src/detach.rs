//! `--detach`: runs the node in a child process with its own session. The parent exits when the
//! node is ready or, after a restart, when the node reports what it is waiting for.

use std::fs::File;
use std::io::{BufRead, BufReader, Read, Seek, SeekFrom};
use std::os::unix::fs::DirBuilderExt;
use std::path::Path;
use std::process::{ExitCode, Stdio};

use anyhow::Context;
use node::Start;

use crate::logging::open_log;
use crate::report::print_line;
use crate::start_options::StartOptions;
use crate::{exit, join_token, restore_input};

/// The environment variable that marks the background child, which must leave its parent's session.
const OWN_SESSION: &str = "SWARMD_OWN_SESSION";

/// The prefix of the line that reports that the node is ready.
pub(crate) const READY: &str = "node ready";

/// The prefix of the line that reports what the node is waiting for.
pub(crate) const WAITING: &str = "not ready yet: ";

/// The log file of a detached node, in the state directory.
const LOG_FILE: &str = "swarmd.log";

/// The same mode that `StateDir` creates the directory with.
const STATE_DIR_MODE: u32 = 0o700;

/// How much of a child's log is searched for its final error.
const REASON_BYTES_MAX: u64 = 1 << 20;

/// In the background child, closes inherited files and starts a new session.
pub(crate) fn own_session_if_asked() {
    if !is_child() {
        return;
    }
    executor_process::inherited::close();
    if let Err(error) = nix::unistd::setsid() {
        exit::print_error(&format!("cannot leave the session of the shell: {error}"));
    }
}

/// Whether this process is the background child.
pub(crate) fn is_child() -> bool {
    std::env::var_os(OWN_SESSION).is_some()
}

/// Runs the current command in the background, and relays its output until it is ready. If the
/// child exits first, relays its error and exit code.
///
/// For `run`, the first "not ready" line is enough: the node may be waiting for others that are
/// started only after this command returns.
pub(crate) fn detach(state_dir: &Path, start_options: &StartOptions) -> anyhow::Result<ExitCode> {
    let start = &start_options.start;
    std::fs::DirBuilder::new()
        .recursive(true)
        .mode(STATE_DIR_MODE)
        .create(state_dir)
        .with_context(|| format!("cannot make {}", state_dir.display()))?;

    let path = state_dir.join(LOG_FILE);
    let mut log = open_log(&path).with_context(|| {
        let shown = path.display();
        format!("cannot write {shown}; make the state directory writable or choose another")
    })?;
    let log_start = log.seek(SeekFrom::End(0)).unwrap_or_default();

    let token = match start {
        Start::Join { token, .. } => Some(token.as_str()),
        _ => None,
    };
    let mut command = join_token::this_command(token)?;
    if let Some(key) = &start_options.unlock_key
        && matches!(start, Start::Run { .. } | Start::Restore { .. })
    {
        join_token::pass_unlock_key(&mut command, key)?;
    }
    if let Start::Restore { file, .. } = start {
        command.env(restore_input::PATH_ENV, file);
    }
    let mut child = command
        .env(OWN_SESSION, "1")
        .stdout(Stdio::piped())
        .stderr(log)
        .spawn()
        .context("cannot start in the background")?;

    // Relay the child's output until it is ready.
    let stdout = child.stdout.take().context("the child has no output")?;
    for line in BufReader::new(stdout).lines() {
        let line = line.context("cannot read what the child says")?;
        print_line(&line);
        if line.starts_with(READY) {
            return Ok(exit::DONE);
        }
        if line.starts_with(WAITING) && matches!(start, Start::Run { .. }) {
            let log = path.display();
            print_line(format_args!(
                "the node runs in the background and keeps waiting; its log is {log}"
            ));
            return Ok(exit::DONE);
        }
    }

    // The child has ended before it was ready, and its log says why.
    let status = child.wait().context("cannot wait for the child")?;
    let why = reason(&path, log_start).unwrap_or_else(|| status.to_string());
    let (why, hints) = why.split_at(why.find('\n').unwrap_or(why.len()));
    exit::print_error(&format!("{why}; the log is {}{hints}", path.display()));
    let code = status.code().and_then(|code| u8::try_from(code).ok());
    Ok(code.map_or(exit::FAILED, ExitCode::from))
}

/// Reopens the background child's log file after log rotation.
pub(crate) fn reopen_log(state_dir: &Path) -> std::io::Result<()> {
    Ok(nix::unistd::dup2_stderr(open_log(&state_dir.join(LOG_FILE))?)?)
}

/// Returns the child's final error and its hints, from the log after offset `begin`.
fn reason(path: &Path, begin: u64) -> Option<String> {
    let mut log = File::open(path).ok()?;
    log.seek(SeekFrom::Start(begin)).ok()?;
    let mut text = String::new();
    log.take(REASON_BYTES_MAX).read_to_string(&mut text).ok()?;
    let output = text.lines().rev().find_map(|l| l.strip_prefix("swarmd: "));
    let output = output.or_else(|| text.lines().next_back())?;
    let after = text.rsplit_once(output)?.1.lines().skip(1);
    let hints = after.take_while(|line| line.starts_with("hint: "));
    Some([output].into_iter().chain(hints).collect::<Vec<_>>().join("\n"))
}
