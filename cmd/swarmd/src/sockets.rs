//! The sockets that `--api` asks for.

use std::path::{Path, PathBuf};

use anyhow::ensure;
use docker_server::Socket;
use executor_docker::EngineAddress;

use crate::cli::{ApiArg, CONTROL_SOCKET, NodeArgs};

/// Returns the API socket of a node without `--api`. Next to a custom control socket, the plain
/// name `docker.sock` could belong to a second node or to dockerd.
pub(crate) fn default_socket(control_socket: &Path) -> PathBuf {
    if control_socket == Path::new(CONTROL_SOCKET) {
        control_socket.with_file_name("docker.sock")
    } else {
        control_socket.with_extension("docker.sock")
    }
}

/// The sockets that were asked for, or the default one.
pub(crate) fn sockets(args: &NodeArgs) -> Vec<Socket> {
    let mut all: Vec<_> = args.api.iter().filter_map(|arg| arg.0.clone()).collect();
    if has_default(args) {
        all.push(Socket { path: Some(default_socket(&args.control_socket)), ..Socket::default() });
    }
    all
}

/// Returns whether to serve the default socket, which is the case if `--api` is absent or lists
/// only TCP ports.
pub(crate) fn has_default(args: &NodeArgs) -> bool {
    let is_port = |arg: &ApiArg| arg.0.as_ref().is_some_and(|socket| socket.tcp.is_some());
    args.api.iter().all(is_port)
}

/// Rejects an engine address that points to this daemon, as `DOCKER_HOST` may in a user's shell.
pub(crate) fn check_engine(args: &NodeArgs, engine: &EngineAddress) -> anyhow::Result<()> {
    let EngineAddress::Unix(engine) = engine else {
        return Ok(());
    };
    // Resolve links such as /var/run. Only the parent directory is resolved, because the socket may
    // not exist yet.
    let real = |path: &Path| {
        let resolved = || Some(path.parent()?.canonicalize().ok()?.join(path.file_name()?));
        resolved().unwrap_or_else(|| path.to_owned())
    };
    let mut own = sockets(args).into_iter().filter_map(|socket| socket.path);
    ensure!(
        own.all(|path| real(&path) != real(engine)),
        "{} is this node's own socket and cannot be its engine too: unset DOCKER_HOST, or name \
         dockerd's socket with --docker-host",
        engine.display()
    );
    Ok(())
}
