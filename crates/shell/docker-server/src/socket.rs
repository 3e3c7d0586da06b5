//! Parses `--api` and binds its sockets.

use std::fs::{self, Permissions};
use std::io;
use std::net::SocketAddr;
use std::os::fd::AsFd;
use std::os::unix::fs::PermissionsExt;
use std::path::PathBuf;
use std::str::FromStr;

use nix::unistd::Group;
use transport::{BindError, Incoming, LocalListener};

const GROUP_MODE: u32 = 0o660;

const OPTIONS: &str = "cluster, read-only, group=NAME";

/// A parsed `--api` value.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Socket {
    /// The socket's path, or `None` for a listening socket inherited as standard input.
    pub path: Option<PathBuf>,
    /// Whether the socket serves only the reads that service discovery needs.
    pub read_only: bool,
    /// Whether the socket serves the cluster view, which shows the containers of all nodes.
    pub cluster: bool,
    /// The group that may open the socket, in addition to the daemon's user.
    pub group: Option<String>,
    /// The TCP address for users, which is served instead of a Unix socket.
    pub tcp: Option<SocketAddr>,
    /// More names and addresses under which clients reach that port.
    pub names: Vec<String>,
}

/// Why a socket cannot be served.
#[derive(Debug, thiserror::Error)]
pub enum SocketError {
    /// The socket cannot be bound.
    #[error(transparent)]
    Bind(#[from] BindError),
    /// The group is unknown.
    #[error("there is no group {0} on this machine")]
    Group(String),
    /// Standard input is not a listening Unix socket.
    #[error("standard input is not a listening Unix socket")]
    Stdin(#[source] io::Error),
}

/// What a socket serves.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Access {
    /// The cluster's objects that service discovery needs, and no engine.
    ReadOnly,
    /// The cluster and this node's engine.
    Engine,
    /// The cluster, this node's engine, and the containers on other nodes.
    Cluster,
}

impl Socket {
    pub(crate) fn access(&self) -> Access {
        match (self.read_only, self.cluster) {
            (true, _) => Access::ReadOnly,
            (false, false) => Access::Engine,
            (false, true) => Access::Cluster,
        }
    }

    pub(crate) async fn bind(&self) -> Result<Incoming, SocketError> {
        let Some(path) = &self.path else {
            return Ok(LocalListener::over(take_stdin().map_err(SocketError::Stdin)?).incoming());
        };
        let Some(name) = &self.group else {
            return Ok(LocalListener::bind(path).await?.incoming());
        };
        let named = Group::from_name(name).ok().flatten().map(|g| g.gid.as_raw());
        let gid = named.or(name.parse().ok()).ok_or_else(|| SocketError::Group(name.clone()))?;
        let failed = |error| BindError::new(path.display().to_string(), error);
        // Create the directory here, because the listener would create one that the group cannot
        // enter.
        path.parent().map_or(Ok(()), fs::create_dir_all).map_err(failed)?;
        let listener = LocalListener::bind(path).await?;
        std::os::unix::fs::lchown(path, None, Some(gid)).map_err(failed)?;
        fs::set_permissions(path, Permissions::from_mode(GROUP_MODE)).map_err(failed)?;
        Ok(listener.incoming())
    }
}

/// Takes over the listening socket that the service manager passes as standard input. Such a socket
/// outlives the daemon, so containers that bind-mount it keep working after a restart.
fn take_stdin() -> io::Result<tokio::net::UnixListener> {
    let socket = std::os::unix::net::UnixStream::from(io::stdin().as_fd().try_clone_to_owned()?);
    if socket.local_addr()?.is_unnamed() || socket.peer_addr().is_ok() {
        return Err(io::Error::other("it is a connection"));
    }
    socket.set_nonblocking(true)?;
    // Replace standard input, so that child processes do not inherit the socket.
    nix::unistd::dup2_stdin(fs::File::open("/dev/null")?)?;
    tokio::net::UnixListener::from_std(std::os::fd::OwnedFd::from(socket).into())
}

fn parse_tcp<'a>(addr: &str, options: impl Iterator<Item = &'a str>) -> Result<Socket, String> {
    let expected = |_| "expected tcp://IP:PORT, such as tcp://0.0.0.0:2376".to_owned();
    let mut socket = Socket { tcp: Some(addr.parse().map_err(expected)?), ..Socket::default() };
    for option in options {
        let name = option.strip_prefix("name=");
        match name.filter(|name| rustls::pki_types::ServerName::try_from(*name).is_ok()) {
            Some(name) => socket.names.push(name.to_owned()),
            None if option == "cluster" => socket.cluster = true,
            None => return Err(format!("{option:?} is not one of cluster, name=HOST")),
        }
    }
    Ok(socket)
}

impl FromStr for Socket {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let mut parts = text.split(',').map(str::trim);
        let address = parts.next().unwrap_or_default();
        let path = address.strip_prefix("unix://").unwrap_or(address);
        if let Some(addr) = address.strip_prefix("tcp://") {
            return parse_tcp(addr, parts);
        }
        let is_file = address != "stdin";
        if is_file && !path.starts_with('/') {
            return Err("expected unix:///PATH with an absolute path, stdin or none".into());
        }

        let mut socket = Self { path: is_file.then(|| path.into()), ..Self::default() };
        for option in parts {
            match (option, option.strip_prefix("group=")) {
                ("read-only", _) => socket.read_only = true,
                ("cluster", _) => socket.cluster = true,
                (_, Some(_)) if !is_file => return Err("who made the socket sets its group".into()),
                (_, Some(group)) => socket.group = Some(group.to_owned()),
                _ => return Err(format!("{option:?} is not one of {OPTIONS}")),
            }
        }

        if socket.read_only && socket.cluster {
            return Err("a read-only socket shows no containers; leave out `cluster`".into());
        }
        Ok(socket)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn rejects_invalid_options() {
        let socket: Socket = "unix:///a.sock, read-only,group=web".parse().unwrap();
        assert!(socket.read_only && socket.group.as_deref() == Some("web"));
        for wrong in [
            "unix:///a.sock,readonly",
            "unix:///a.sock,cluster,read-only",
            "unix://a.sock",
            "tcp://[::1]:2376,read-only",
            "tcp://[::1]",
            "",
        ] {
            assert!(wrong.parse::<Socket>().is_err(), "{wrong}");
        }
    }
}
