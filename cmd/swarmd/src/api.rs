//! `--api`: the sockets on which Docker's tools are served.

use std::path::{Path, PathBuf};

use anyhow::{Context, ensure};
use docker_server::{Phase, Server, Socket};
use executor_docker::EngineAddress;
use node::{Node, Runner};

use crate::cli::{ApiArg, CONTROL_SOCKET, ExecutorKind, NodeArgs};
use crate::entry::Entry;
use crate::report::Reporter;
use crate::run;
use crate::{executors, unlock};

/// The socket of a node without `--api`. Beside another control socket than the usual one,
/// `docker.sock` could be that of a second node, or dockerd's.
pub(crate) fn default_socket(control_socket: &Path) -> PathBuf {
    match control_socket == Path::new(CONTROL_SOCKET) {
        true => control_socket.with_file_name("docker.sock"),
        false => control_socket.with_extension("docker.sock"),
    }
}

/// The sockets that were asked for, or the default one.
pub(crate) fn sockets(args: &NodeArgs) -> Vec<Socket> {
    let mut all: Vec<_> = args.api.iter().filter_map(|arg| arg.0.clone()).collect();
    if has_default(args) {
        all.push(Socket {
            path: Some(default_socket(&args.control_socket)),
            ..Socket::default()
        });
    }
    all
}

/// A port for users does not take the place of the default socket.
fn has_default(args: &NodeArgs) -> bool {
    let is_port = |arg: &ApiArg| arg.0.as_ref().is_some_and(|socket| socket.tcp.is_some());
    args.api.iter().all(is_port)
}

/// Refuses an engine that is this daemon itself, as it is in a shell that was set up for `docker`.
pub(crate) fn check_engine(args: &NodeArgs, engine: &EngineAddress) -> anyhow::Result<()> {
    let EngineAddress::Unix(engine) = engine else {
        return Ok(());
    };
    // /var/run is a link to /run, and the files need not be there yet.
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

/// Serves sockets in front of the engine that runs the tasks.
pub(crate) async fn serve(sockets: &[Socket], runner: &Runner) -> anyhow::Result<Server> {
    let host = runner.docker_host.as_deref().unwrap_or_default();
    let has_engine = runner.executor == ExecutorKind::Docker.name();
    let mut server = Server::new(has_engine.then(|| host.parse()).transpose()?);
    for socket in sockets {
        server.listen(socket).await.context("--api")?;
    }
    Ok(server)
}

/// Starts a node and serves its API. A socket that was asked for must be there before a cluster is
/// entered; the default one is no reason not to start.
pub(crate) async fn begin(
    args: NodeArgs,
    mut entry: Entry,
) -> anyhow::Result<(Node, Reporter, Server)> {
    let chosen = executors::choose(&args, &entry.start).await?;
    let mut asked = sockets(&args);
    let mut default = asked.pop_if(|_| has_default(&args));
    let mut server = serve(&asked, &chosen.runner).await?;
    if let Some(locked) = unlock::find(&args, &entry).await? {
        listen_if_possible(&mut server, default.take()).await;
        unlock::announce(&locked, &args.state_dir, &server);
        entry.unlock_key = Some(locked.key().await);
        unlock::finish(locked, &args.state_dir, &server).await;
    }
    let (node, reporter) = run::start(args, entry, chosen).await?;
    server.set_phase(Phase::Active(node.handle()));
    listen_if_possible(&mut server, default).await;
    Ok((node, reporter, server))
}

async fn listen_if_possible(server: &mut Server, socket: Option<Socket>) {
    if let Some(socket) = socket
        && let Err(error) = server.listen(&socket).await
    {
        tracing::warn!(%error, "the Engine API is not served; name a socket with --api");
    }
}
