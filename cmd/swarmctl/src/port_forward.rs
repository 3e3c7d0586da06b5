//! `port-forward`: makes ports of a task reachable from this machine, through the managers.

use std::net::{IpAddr, SocketAddr};

use clap::Args;
use tokio::net::{TcpListener, TcpStream};
use tokio::task::JoinSet;
use wire::swarm::v1::ConnectTask;
use wire::swarm::v1::exec_input::Input;

use crate::client::Client;
use crate::error::{CliError, Result};
use crate::exec::{self, Channel, terminal};
use crate::out;

/// The maximum number of open connections of one port. Further ones wait.
const CONNECTIONS_MAX: usize = 64;

/// Flags of `port-forward`.
#[derive(Debug, Args)]
pub(crate) struct PortForwardArgs {
    /// Local address to listen on
    #[arg(long, value_name = "IP", default_value = "127.0.0.1")]
    address: IpAddr,
    /// Service (any of its running tasks), or SERVICE.SLOT for one replica
    #[arg(value_name = "SERVICE")]
    pub target: String,
    /// TCP port of the task, optionally after a different local port; ":PORT" chooses a free one
    #[arg(required = true, value_name = "[LOCAL:]PORT", value_parser = ports)]
    ports: Vec<(u16, u16)>,
}

/// Parses the local and the remote port.
fn ports(text: &str) -> Result<(u16, u16), &'static str> {
    let text = text.strip_suffix("/tcp").unwrap_or(text);
    let (local, remote) = text.split_once(':').unwrap_or((text, text));
    let local = if local.is_empty() { "0" } else { local };
    match (local.parse(), remote.parse()) {
        (Ok(local), Ok(remote @ 1..)) => Ok((local, remote)),
        _ => Err("expected a TCP port such as 5432, or a local port and a port such as 15432:5432"),
    }
}

/// Forwards connections until the user interrupts.
pub(crate) async fn run(client: &Client, args: &PortForwardArgs) -> Result<()> {
    exec::task(client, &args.target).await?;
    let mut signals = terminal::signals()?;

    let mut listeners = Vec::new();
    for (local, remote) in &args.ports {
        let address = SocketAddr::new(args.address, *local);
        let listener = TcpListener::bind(address).await.map_err(|why| {
            CliError::Failed(format!(
                "cannot listen on {address}: {why}\nhint: write :{remote} to use a free local port"
            ))
        })?;
        listeners.push((listener, *remote));
    }
    if !args.address.is_loopback() {
        out::note("warning: whoever can reach this address can connect, without a login");
    }

    let mut serving = JoinSet::new();
    for (listener, port) in listeners {
        let address = listener.local_addr()?;
        let target = &args.target;
        out::print(&format!("forwarding {address} to port {port} of {target}"))?;
        let forward = Forward { client: client.clone(), target: target.clone(), port };
        serving.spawn(forward.serve(listener));
    }

    tokio::select! {
        _ = signals.recv() => Ok(()),
        Some(Ok(error)) = serving.join_next() => Err(error),
    }
}

#[derive(Clone)]
struct Forward {
    client: Client,
    target: String,
    port: u16,
}

impl Forward {
    /// Serves a listener until it fails.
    async fn serve(self, listener: TcpListener) -> CliError {
        let mut connections = JoinSet::new();
        loop {
            while connections.try_join_next().is_some() {}
            if connections.len() >= CONNECTIONS_MAX {
                connections.join_next().await;
            }

            let stream = match listener.accept().await {
                Ok((stream, _)) => stream,
                Err(why) => return CliError::Failed(format!("cannot accept a connection: {why}")),
            };
            let forward = self.clone();
            connections.spawn(async move {
                match forward.relay(stream).await {
                    // The local program has closed its connection.
                    Ok(()) | Err(CliError::Output(_)) => {}
                    Err(why) => out::note_with_hints(&format!("warning: {why}")),
                }
            });
        }
    }

    /// Looks up the task for each connection, so that forwarding continues after an update.
    async fn relay(&self, mut stream: TcpStream) -> Result<()> {
        let first = Input::Connect(ConnectTask {
            task_id: exec::task(&self.client, &self.target).await?.id,
            port: self.port.into(),
        });
        let attempt = format!("connect to {}", self.target);
        let channel = Channel::open(&self.client, attempt, first).await?;
        stream.set_nodelay(true)?;
        let (reader, writer) = stream.split();
        channel.pump(reader, writer).await.map(drop)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn reads_ports_as_kubectl_does() {
        assert_eq!(ports("5432"), Ok((5432, 5432)));
        assert_eq!(ports("15432:5432/tcp"), Ok((15432, 5432)));
        assert_eq!(ports(":80"), Ok((0, 80)));
        for text in ["", "0", "80:", "53/udp", "70000", "a:80", "1:2:3"] {
            assert!(ports(text).is_err(), "{text}");
        }
    }
}
