//! Tells how the node is: to `swarmd status` by a file, to systemd by its socket (`sd_notify(3)`).
//! Nobody may be there to hear it, which changes nothing.

use std::fmt::Display;
use std::io::{self, Write};
use std::os::linux::net::SocketAddrExt;
use std::os::unix::ffi::OsStrExt;
use std::os::unix::fs::OpenOptionsExt;
use std::os::unix::net::{SocketAddr, UnixDatagram};
use std::path::{Path, PathBuf};

use node::Status;
use tokio::task::JoinHandle;

/// File of the state directory with the page of the running daemon.
const STATUS_FILE: &str = "status";

/// Begins the page of a node that serves.
pub(crate) const SERVES: &str = "State:     ready\n";

/// Reports every change.
pub(crate) struct Reporter {
    state_dir: PathBuf,
    executor: String,
    last: Option<Status>,
    /// Off the runtime: a disk that hangs must not keep the daemon from hearing signals.
    writing: Option<JoinHandle<()>>,
}

impl Reporter {
    pub(crate) fn new(state_dir: PathBuf, executor: String) -> Self {
        Self {
            state_dir,
            executor,
            last: None,
            writing: None,
        }
    }

    /// The directory that it reports to.
    pub(crate) fn state_dir(&self) -> &Path {
        &self.state_dir
    }

    /// Reports a status, unless it is known or the last one is still being written.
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
        let own = &status.identity;
        let page = format!(
            "State:     {state}\nNode:      {}\nRole:      {}\nCluster:   {}\nExecutor:  {}\n{}",
            own.node_id,
            own.role.name(),
            own.cluster_id,
            self.executor,
            last_line(std::process::id()),
        );
        let path = self.state_dir.join(STATUS_FILE);
        self.writing = Some(tokio::task::spawn_blocking(move || {
            drop(write(&path, &page))
        }));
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

/// In place: on a full disk no page is better than an old one.
fn write(path: &Path, page: &str) -> io::Result<()> {
    let mut options = std::fs::File::options();
    options.write(true).create(true).truncate(true).mode(0o600);
    options.open(path)?.write_all(page.as_bytes())
}

/// Shows that a page is whole, and whose it is.
fn last_line(pid: impl Display) -> String {
    format!("Process:   {pid}\n")
}

/// The page of the daemon that runs as this process.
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

/// Prints a line. Unlike `println!` it bears a terminal that was closed.
pub(crate) fn say(line: impl Display) {
    let _unread = writeln!(io::stdout(), "{line}");
}
