//! Connects a proxy to its node's web console, through a Unix socket in its working directory.
//!
//! Only the daemon's user can enter the parent directory. Unlike with a TCP port, other users can
//! therefore neither connect nor impersonate a daemon that has stopped.

use std::fs::{self, Permissions};
use std::io;
use std::os::unix::fs::{DirBuilderExt, PermissionsExt};
use std::os::unix::net::UnixListener;
use std::path::{Path, PathBuf};

use ingress_routes::Cause;
use tokio::net::UnixStream;

use crate::unix_socket::with_socket_path;

const NAME: &str = "console";
const SOCKET: &str = "console.sock";

/// Creates the working directory of the proxies whose files are in `dir`.
pub(crate) fn working_directory(dir: &Path) -> io::Result<PathBuf> {
    let inner = dir.join(NAME);
    let mut builder = fs::DirBuilder::new();
    builder.recursive(true).mode(0o700).create(&inner)?;
    // The proxy may run as `nobody`, and must be able to reach the socket in this directory.
    fs::set_permissions(&inner, Permissions::from_mode(0o711))?;
    Ok(inner)
}

/// Listens for console requests from the proxies whose files are in `dir`.
///
/// # Errors
/// Fails if the socket cannot be created.
pub fn listen(dir: &Path) -> io::Result<tokio::net::UnixListener> {
    let inner = working_directory(dir)?;
    let _of_an_earlier_daemon = fs::remove_file(inner.join(SOCKET));
    let listener = with_socket_path(&inner, NAME, UnixListener::bind)?;
    fs::set_permissions(inner.join(SOCKET), Permissions::from_mode(0o666))?;
    listener.set_nonblocking(true)?;
    tokio::net::UnixListener::from_std(listener)
}

pub(crate) async fn connect() -> Result<UnixStream, Cause> {
    let connected = UnixStream::connect(SOCKET).await;
    connected.map_err(|_| Cause::TaskUnreachable)
}
