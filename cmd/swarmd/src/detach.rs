//! `--detach`: the node runs in a child of its own session; this process returns when it is ready,
//! or, where it goes on after a restart, when it has said what it waits for.

use std::fs::File;
use std::io::{BufRead, BufReader, Read, Seek, SeekFrom};
use std::os::unix::fs::DirBuilderExt;
use std::path::Path;
use std::process::{ExitCode, Stdio};

use anyhow::Context;
use node::Start;

use crate::entry::Entry;
use crate::logging::open_log;
use crate::{exit, token};

/// Tells a child that it has to leave its parent's session.
const OWN_SESSION: &str = "SWARMD_OWN_SESSION";

/// Begins the line with which a child says that the node serves.
pub(crate) const READY: &str = "node ready";

/// Begins the line with which a child says what the node waits for.
pub(crate) const WAITS: &str = "not ready yet: ";

/// File of the state directory that takes the log of a detached node.
const LOG_FILE: &str = "swarmd.log";

/// Mode of the state directory, as whoever opens it makes it.
const STATE_DIR_MODE: u32 = 0o700;

/// Most of a child's log that is searched for the reason of its end.
const REASON_BYTES_MAX: u64 = 1 << 20;

/// Leaves the session of whoever started this process, and what they had open, if asked to.
pub(crate) fn own_session_if_asked() {
    if !is_child() {
        return;
    }
    executor_process::inherited::close();
    if let Err(error) = nix::unistd::setsid() {
        eprintln!("swarmd: cannot leave the session of the shell: {error}");
    }
}

/// Whether this process is the background child.
pub(crate) fn is_child() -> bool {
    std::env::var_os(OWN_SESSION).is_some()
}

/// Starts this very command in the background, repeats what it says and returns when it is ready.
/// A child that ends before is answered for: with its reason and its exit code.
///
/// A node that goes on where it was may wait for others that nobody starts before this returns, so
/// the first word of what it waits for is enough.
pub(crate) fn detach(state_dir: &Path, entry: &Entry) -> anyhow::Result<ExitCode> {
    let start = &entry.start;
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
    let begin = log.seek(SeekFrom::End(0)).unwrap_or_default();
    let token = match start {
        Start::Join { token, .. } => Some(token.as_str()),
        _ => None,
    };
    let mut command = token::this_command(token)?;
    if let (Some(key), Start::Run { .. } | Start::Restore { .. }) = (&entry.unlock_key, start) {
        token::pass_unlock_key(&mut command, key)?;
    }
    let mut child = command
        .env(OWN_SESSION, "1")
        .stdout(Stdio::piped())
        .stderr(log)
        .spawn()
        .context("cannot start in the background")?;
    let stdout = child.stdout.take().context("the child has no output")?;
    for line in BufReader::new(stdout).lines() {
        let line = line.context("cannot read what the child says")?;
        println!("{line}");
        if line.starts_with(READY) {
            return Ok(exit::DONE);
        }
        if line.starts_with(WAITS) && matches!(start, Start::Run { .. }) {
            let log = path.display();
            println!("the node runs in the background and keeps waiting; its log is {log}");
            return Ok(exit::DONE);
        }
    }
    let status = child.wait().context("cannot wait for the child")?;
    let why = reason(&path, begin).unwrap_or_else(|| status.to_string());
    let (why, hints) = why.split_at(why.find('\n').unwrap_or(why.len()));
    exit::say(&format!("{why}; the log is {}{hints}", path.display()));
    let code = status.code().and_then(|code| u8::try_from(code).ok());
    Ok(code.map_or(exit::FAILED, ExitCode::from))
}

/// Makes the background child write to the file that has the log's name now.
pub(crate) fn reopen_log(state_dir: &Path) -> std::io::Result<()> {
    Ok(nix::unistd::dup2_stderr(open_log(
        &state_dir.join(LOG_FILE),
    )?)?)
}

/// The sentence that the child ended with and its hints, among what it wrote after `begin`.
fn reason(path: &Path, begin: u64) -> Option<String> {
    let mut log = File::open(path).ok()?;
    log.seek(SeekFrom::Start(begin)).ok()?;
    let mut text = String::new();
    log.take(REASON_BYTES_MAX).read_to_string(&mut text).ok()?;
    let said = text.lines().rev().find_map(|l| l.strip_prefix("swarmd: "));
    let said = said.or_else(|| text.lines().next_back())?;
    let after = text.rsplit_once(said)?.1.lines().skip(1);
    let hints = after.take_while(|line| line.starts_with("hint: "));
    Some(
        [said]
            .into_iter()
            .chain(hints)
            .collect::<Vec<_>>()
            .join("\n"),
    )
}
