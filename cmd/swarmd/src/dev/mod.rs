//! `dev`: a throw-away cluster on loopback, as child processes, with a demo service and a
//! demo stack.

/// Like `println!`, but does not panic on a closed terminal, so that the cluster is still cleaned
/// up.
macro_rules! say {
    ($($arg:tt)*) => { crate::report::print_line(format_args!($($arg)*)) };
}

mod demo;
mod executor;
mod nodes;
pub(crate) mod placeholder;
mod retry;
mod site;

use std::process::ExitCode;
use std::time::Duration;

use anyhow::Context;
use manager_client::client::Client;
use manager_client::endpoint::Endpoint;
use tokio::signal::unix::{SignalKind, signal};

pub(crate) use self::executor::DevExecutor;
use crate::cli::{DevArgs, ExecutorKind};
use crate::exit;
use demo::DemoOutcome;
use nodes::Nodes;

/// Starts the cluster, shows it converge, and takes it down again.
pub(crate) fn dev(args: &DevArgs) -> anyhow::Result<ExitCode> {
    let runtime = tokio::runtime::Builder::new_multi_thread().enable_all().build();
    runtime.context("cannot start the runtime")?.block_on(run(args))
}

async fn run(args: &DevArgs) -> anyhow::Result<ExitCode> {
    let mut terminate = signal(SignalKind::terminate()).context("cannot watch for SIGTERM")?;
    let mut hangup = signal(SignalKind::hangup()).context("cannot watch for SIGHUP")?;
    let mut nodes = Nodes::new(args)?;
    let result = tokio::select! {
        result = run_demo(args, &mut nodes) => result,
        _ = tokio::signal::ctrl_c() => Ok(exit::DONE),
        _ = terminate.recv() => Ok(exit::DONE),
        _ = hangup.recv() => Ok(exit::DONE),
    };
    say!("taking the cluster down");
    let removed = tokio::time::timeout(Duration::from_secs(20), demo::remove(&nodes)).await;
    if !matches!(removed, Ok(Ok(()))) {
        say!("not every service could be removed in time; tasks may still run");
    }
    nodes.stop().await?;
    result
}

async fn run_demo(args: &DevArgs, nodes: &mut Nodes) -> anyhow::Result<ExitCode> {
    nodes.start().await?;

    say!("deploying {}: {} replicas", demo::NAME, demo::REPLICAS);
    let outcome = demo::deploy(nodes, args).await?;
    match &outcome {
        DemoOutcome::Converged => say!("{}: {} of {1} running", demo::NAME, demo::REPLICAS),
        DemoOutcome::TimedOut(why) => {
            say!("{} did not converge within {} s: {why}", demo::NAME, args.timeout);
        }
    }
    if args.exit {
        let converged = matches!(outcome, DemoOutcome::Converged);
        return Ok(if converged { exit::DONE } else { ExitCode::from(exit::NOT_READY) });
    }

    let client = Client::connect(&nodes.control_socket()).await?;
    // Only host processes are adapted to serve a route here.
    if args.executor == ExecutorKind::Process {
        say!("deploying stack {}", site::STACK);
        let limit = Duration::from_secs(args.timeout);
        match Box::pin(site::deploy(&client, &args.image, limit)).await {
            Ok(url) => say!("{}: serving {url}", site::STACK),
            Err(error) => say!("cannot deploy stack {}: {error:#}", site::STACK),
        }
    }

    say!("");
    say!("type next, in another terminal:");
    say!("  export SWARM_SOCKET={}", nodes.control_socket().display());
    say!("  swarmctl node ls");
    say!("  swarmctl service ps {}", demo::NAME);
    say!("  swarmctl service scale {}=20", demo::NAME);
    say!("  swarmctl service logs {}", demo::NAME);
    let api = crate::sockets::default_socket(&nodes.control_socket());
    say!("  docker -H unix://{} service ls", api.display());

    match console(client, nodes).await {
        Ok(console) => {
            say!("or open the web console: {}", console.link());
            tokio::spawn(console.serve());
        }
        Err(error) => say!("cannot start the web console: {error}"),
    }

    say!("end with Ctrl-C");
    nodes.watch().await
}

async fn console(client: Client, nodes: &Nodes) -> std::io::Result<web_console::LocalConsole> {
    let visitor = web_console::Visitor::new(client, <_>::default());
    let managers = nodes.manager_sockets().map(Endpoint::Local).collect();
    web_console::LocalConsole::bind(visitor, managers, 0).await
}
