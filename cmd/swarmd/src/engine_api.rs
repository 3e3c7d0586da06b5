//! Serves the Engine API for Docker's tools.

use anyhow::Context;
use docker_server::{Phase, Server, Socket};
use node::{ExecutorSettings, Node};

use crate::cli::{ExecutorKind, NodeArgs};
use crate::report::Reporter;
use crate::sockets::{has_default, sockets};
use crate::start_options::StartOptions;
use crate::{executors, lifecycle, unlock};

/// Serves sockets in front of the engine that runs the tasks.
pub(crate) async fn serve(sockets: &[Socket], runner: &ExecutorSettings) -> anyhow::Result<Server> {
    let host = runner.docker_host.as_deref().unwrap_or_default();
    let has_engine = runner.executor == ExecutorKind::Docker.name();
    let mut server = Server::new(has_engine.then(|| host.parse()).transpose()?);
    for socket in sockets {
        server.listen(socket).await.context("--api")?;
    }
    Ok(server)
}

/// Starts a node and serves its API. Explicit sockets must be bound before the node creates or
/// joins a cluster. A failure to bind the default socket is only a warning.
pub(crate) async fn begin(
    args: NodeArgs,
    mut start_options: StartOptions,
) -> anyhow::Result<(Node, Reporter, Server)> {
    let chosen = executors::choose(&args, &start_options.start).await?;
    let mut asked = sockets(&args);
    let mut default = asked.pop_if(|_| has_default(&args));
    let mut server = serve(&asked, &chosen.runner).await?;
    if let Some(locked) = unlock::find(&args, &start_options).await? {
        listen_if_possible(&mut server, default.take()).await;
        unlock::announce(&locked, &args.state_dir, &server);
        start_options.unlock_key = Some(locked.key().await);
        unlock::finish(locked, &args.state_dir, &server).await;
    }
    let (node, reporter) = lifecycle::start(args, start_options, chosen).await?;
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
