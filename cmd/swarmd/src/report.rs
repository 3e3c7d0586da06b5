//! Reports the node's status to `swarmd status` through a file, and to systemd with `sd_notify(3)`.
//! Failures do not affect the node.

use std::fmt::Display;
use std::io::{self, Write};
use std::os::linux::net::SocketAddrExt;
use std::os::unix::ffi::OsStrExt;
use std::os::unix::fs::OpenOptionsExt;
use std::os::unix::net::{SocketAddr, UnixDatagram};
use std::path::{Path, PathBuf};

use node::Status;
use tokio::task::JoinHandle;

/// The status file, in the state directory.
const STATUS_FILE: &str = "status";

/// The first line of a ready node's status.
pub(crate) const READY_LINE: &str = "State:     ready\n";

/// Reports each change of the status.
pub(crate) struct Reporter {
    state_dir: PathBuf,
    executor: String,
    last: Option<Status>,
    /// The write of the status file that is in progress. It runs on a blocking thread, so that a
    /// hung disk does not block signal handling.
    writing: Option<JoinHandle<()>>,
}

impl Reporter {
    pub(crate) fn new(state_dir: PathBuf, executor: String) -> Self {
        Self { state_dir, executor, last: None, writing: None }
    }

    /// Returns the state directory.
    pub(crate) fn state_dir(&self) -> &Path {
        &self.state_dir
    }

    /// Reports a status, unless it is unchanged or the previous one is still being written.
    pub(crate) fn report(&mut self, status: &Status) {
        let is_busy = self.writing.as_ref().is_some_and(|w| !w.is_finished());
        if is_busy || self.last.as_ref() == Some(status) {
            return;
        }
        self.last = Some(status.clone());

        let state = match &status.waiting_for {
            Some(what) => format!("not ready: {}", what.replace(char::is_control, " ")),
            None => "ready".to_owned(),
        };
        notify(&format!("STATUS={state}"));

        let identity = &status.identity;
        let page = format!(
            "State:     {state}\nNode:      {}\nRole:      {}\nCluster:   {}\nExecutor:  {}\n{}",
            identity.node_id,
            identity.role.name(),
            identity.cluster_id,
            self.executor,
            last_line(std::process::id()),
        );
        let path = self.state_dir.join(STATUS_FILE);
        self.writing = Some(tokio::task::spawn_blocking(move || drop(write(&path, &page))));
    }

    /// Waits until `swarmd status` shows what was reported.
    pub(crate) async fn flush(&mut self) {
        if let Some(writing) = self.writing.take() {
            drop(writing.await);
        }
    }
}

/// Reports a daemon that has started and runs no node.
pub(crate) fn without_node(state_dir: &Path, why: &str) {
    let state = format!("not ready: {}", why.replace(char::is_control, " "));
    notify(&format!("READY=1\nSTATUS={state}"));
    let page = format!("State:     {state}\n{}", last_line(std::process::id()));
    drop(write(&state_dir.join(STATUS_FILE), &page));
}

/// Overwrites the file in place. On a full disk, an empty status is better than a stale one.
fn write(path: &Path, page: &str) -> io::Result<()> {
    let mut options = std::fs::File::options();
    options.write(true).create(true).truncate(true).mode(0o600);
    options.open(path)?.write_all(page.as_bytes())
}

/// Returns the status file's last line, which shows that the file is complete and which process
/// wrote it.
fn last_line(pid: impl Display) -> String {
    format!("Process:   {pid}\n")
}

/// Reads the status of the daemon with this PID.
pub(crate) fn read(state_dir: &Path, pid: i32) -> String {
    let last = last_line(pid);
    let page = std::fs::read_to_string(state_dir.join(STATUS_FILE)).ok();
    page.filter(|page| page.ends_with(&last))
        .unwrap_or_else(|| format!("State:     running, and has not reported yet\n{last}"))
}

/// Sends a line to the service manager, if one started this process.
pub(crate) fn notify(line: &str) {
    let Some(socket) = std::env::var_os("NOTIFY_SOCKET") else {
        return;
    };
    let send = || {
        let addr = match socket.as_bytes().strip_prefix(b"@") {
            Some(name) => SocketAddr::from_abstract_name(name)?,
            None => SocketAddr::from_pathname(&socket)?,
        };
        let sender = UnixDatagram::unbound()?;
        sender.set_write_timeout(Some(std::time::Duration::from_secs(1)))?;
        sender.send_to_addr(line.as_bytes(), &addr)
    };
    if let Err(error) = send() {
        tracing::warn!(%error, "cannot notify the service manager");
    }
}

/// Prints a line. Unlike `println!`, it does not panic if the terminal is closed.
pub(crate) fn print_line(line: impl Display) {
    let _ignored = writeln!(io::stdout(), "{line}");
}

/// Prints the result of a command. A closed pipe, as with `| head`, is not an error.
pub(crate) fn print_result(text: &[u8]) -> io::Result<()> {
    let mut out = io::stdout().lock();
    match out.write_all(text).and_then(|()| out.flush()) {
        Err(error) if error.kind() == io::ErrorKind::BrokenPipe => Ok(()),
        written => written,
    }
}
