//! Logs: to standard error, as text or JSON; the audit log, to a file of its own.

use std::fs::{File, Permissions};
use std::io::{self, Write};
use std::os::unix::fs::{OpenOptionsExt, PermissionsExt};
use std::path::{Path, PathBuf};
use std::sync::{Mutex, MutexGuard, OnceLock, PoisonError};

use anyhow::Context;
use node::AUDIT_TARGET;
use tracing_subscriber::EnvFilter;
use tracing_subscriber::filter::Targets;
use tracing_subscriber::prelude::*;

use crate::cli::{Common, LogFormat};
use crate::journal::{self, Prioritized};
use crate::log_writer::LogWriter;

/// What is left out of the log of a bare level: libraries whose lines say less than ours, or
/// frighten for nothing. The log engine warns of every torn write, which storage judges and tells
/// itself; raft tells of every step of an election, and warns at each start of a lone manager;
/// sled warns of a settings file that a power cut left empty, and writes it again.
const QUIET: &str = "raft=error,raft_engine=error,sled=error";

/// Mode of log files.
const LOG_MODE: u32 = 0o600;

/// Like the subscriber that writes to it, it is the process's.
static AUDIT_FILE: OnceLock<AuditFile> = OnceLock::new();

struct AuditFile {
    path: PathBuf,
    file: Mutex<File>,
}

impl AuditFile {
    fn open(path: &Path) -> anyhow::Result<&'static Self> {
        let file = open_log(path)
            .with_context(|| format!("--audit-log: cannot write {}", path.display()))?;
        Ok(AUDIT_FILE.get_or_init(|| Self {
            path: path.to_owned(),
            file: Mutex::new(file),
        }))
    }

    fn file(&self) -> MutexGuard<'_, File> {
        self.file.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Write for &AuditFile {
    /// A line that the file does not take goes to standard error.
    fn write(&mut self, line: &[u8]) -> io::Result<usize> {
        self.file()
            .write_all(line)
            .or_else(|_| io::stderr().write_all(line))?;
        Ok(line.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

/// Starts logging.
pub(crate) fn start(common: &Common) -> anyhow::Result<()> {
    let (audit_level, audit_file) = match common.audit_log.as_deref() {
        None => ("warn", None),
        Some(path) if path == Path::new("stderr") => ("info", None),
        Some(path) => ("off", Some(AuditFile::open(path)?)),
    };
    let level = &common.log_level;
    let filter = EnvFilter::try_new(format!(
        "{},{AUDIT_TARGET}={audit_level}",
        directives(level)
    ))
    .with_context(|| format!("--log-level {level:?}: expected a level such as `info`"))?;
    // It would say so on standard error, and panic when that fails as well: a full disk that takes
    // no more of the log must not take the node down.
    let layer = || {
        tracing_subscriber::fmt::layer()
            .log_internal_errors(false)
            .with_target(false)
    };
    let stderr = LogWriter::start(io::stderr()).context("cannot start logging")?;
    let is_journal = journal::is_stderr();
    let ordinary = layer().with_writer(Prioritized::new(stderr, is_journal));
    let ordinary = match common.log_format {
        LogFormat::Json => ordinary.json().with_target(true).boxed(),
        // The journal records the time itself.
        LogFormat::Text if is_journal => ordinary.with_ansi(false).without_time().boxed(),
        LogFormat::Text => ordinary.with_ansi(false).boxed(),
    };
    let mut layers = vec![ordinary.with_filter(filter).boxed()];
    if let Some(file) = audit_file {
        let only = Targets::new().with_target(AUDIT_TARGET, tracing::Level::INFO);
        let lines = layer().json().flatten_event(true).with_writer(move || file);
        layers.push(lines.with_filter(only).boxed());
    }
    tracing_subscriber::registry()
        .with(layers)
        .try_init()
        .context("cannot start logging")
}

/// Goes on in the file that has the audit log's name now.
pub(crate) fn reopen_audit_log() -> io::Result<()> {
    if let Some(audit) = AUDIT_FILE.get() {
        *audit.file() = open_log(&audit.path)?;
    }
    Ok(())
}

/// A log tells what runs here and where: it is for the node's owner, also if it was made by an
/// earlier release.
pub(crate) fn open_log(path: &Path) -> io::Result<File> {
    let mut options = File::options();
    let log = options
        .create(true)
        .append(true)
        .mode(LOG_MODE)
        .open(path)?;
    // Not a device such as /dev/null, which is everybody's.
    if log.metadata()?.is_file() {
        log.set_permissions(Permissions::from_mode(LOG_MODE))?;
    }
    Ok(log)
}

/// The filter for what was given: a bare level up to `info` leaves the noisy libraries out; `debug`
/// and a filter of its own mean what they say.
fn directives(level: &str) -> String {
    match level.to_ascii_lowercase().as_str() {
        "info" | "warn" => format!("{level},{QUIET}"),
        _ => level.to_owned(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_bare_level_leaves_out_noisy_libraries_and_a_filter_means_what_it_says() {
        assert_eq!(
            directives("info"),
            "info,raft=error,raft_engine=error,sled=error"
        );
        assert_eq!(directives("debug"), "debug");
        assert_eq!(directives("info,raft=debug"), "info,raft=debug");
    }
}
