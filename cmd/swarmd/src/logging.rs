//! Writes the log to standard error as text or JSON, and the audit log to its own file.

pub(crate) mod filter;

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

/// Mode of log files.
const LOG_MODE: u32 = 0o600;

/// The audit log file. It is global, like the subscriber that writes to it.
static AUDIT_FILE: OnceLock<AuditFile> = OnceLock::new();

struct AuditFile {
    path: PathBuf,
    file: Mutex<File>,
}

impl AuditFile {
    fn open(path: &Path) -> anyhow::Result<&'static Self> {
        let file = open_log(path)
            .with_context(|| format!("--audit-log: cannot write {}", path.display()))?;
        Ok(AUDIT_FILE.get_or_init(|| Self { path: path.to_owned(), file: Mutex::new(file) }))
    }

    fn file(&self) -> MutexGuard<'_, File> {
        self.file.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Write for &AuditFile {
    /// Writes a line to the file, or to standard error if that fails.
    fn write(&mut self, line: &[u8]) -> io::Result<usize> {
        let text = String::from_utf8_lossy(line);
        let text = types::text::escape_log(&text);
        self.file()
            .write_all(text.as_bytes())
            .or_else(|_| io::stderr().write_all(text.as_bytes()))?;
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
    let filter =
        EnvFilter::try_new(format!("{},{AUDIT_TARGET}={audit_level}", filter::directives(level)))
            .with_context(|| format!("--log-level {level:?}: expected a level such as `info`"))?;

    // The layer would report a write error on standard error, and panic if that failed too. A full
    // disk must not stop the node.
    let layer = || tracing_subscriber::fmt::layer().log_internal_errors(false).with_target(false);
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
        let audit_only = Targets::new().with_target(AUDIT_TARGET, tracing::Level::INFO);
        let audit_layer = layer().json().flatten_event(true).with_writer(move || file);
        layers.push(audit_layer.with_filter(audit_only).boxed());
    }

    tracing_subscriber::registry().with(layers).try_init().context("cannot start logging")
}

/// Opens the audit log again after it was rotated.
pub(crate) fn reopen_audit_log() -> io::Result<()> {
    if let Some(audit) = AUDIT_FILE.get() {
        *audit.file() = open_log(&audit.path)?;
    }
    Ok(())
}

/// Opens a log that only its owner can read.
pub(crate) fn open_log(path: &Path) -> io::Result<File> {
    let mut options = File::options();
    let log = options.create(true).append(true).mode(LOG_MODE).open(path)?;

    // An existing file may have a wider mode. A device such as /dev/null must keep its own.
    if log.metadata()?.is_file() {
        log.set_permissions(Permissions::from_mode(LOG_MODE))?;
    }
    Ok(log)
}
