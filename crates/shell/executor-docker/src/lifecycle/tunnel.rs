//! Opens TCP connections to the ports of a container, for `port-forward`.
//!
//! The socket is created in the container's network namespace, and connects only to the container's
//! own addresses. It therefore reaches a port that is not published, and nothing else.

use std::fs::File;
use std::io;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};
use std::time::Duration;

use bollard::models::ContainerInspectResponse;
use executor::{
    CHUNK_BYTES_MAX, CommandChannels, CommandInput, CommandOutput, ExecError, Output,
    RunningCommand,
};
use futures_util::TryStreamExt;
use nix::sched::{CloneFlags, setns};
use tokio::io::AsyncWriteExt;
use tokio::net::{TcpSocket, TcpStream};
use tokio::sync::oneshot;
use tokio::time::timeout;
use tokio_util::io::ReaderStream;
use types::TaskId;
use types::message::{NOTHING_LISTENS, ONLY_ON_LOOPBACK};

use super::Lifecycle;
use crate::exec::is_in_container;

/// A connection within one namespace takes time only if the listener's queue is full.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(5);

impl Lifecycle {
    pub(crate) async fn dial(&self, task: TaskId, port: u16) -> Result<RunningCommand, ExecError> {
        let (container, inspect) = self.inspect_task(task).await?;
        let pid =
            inspect.state.as_ref().and_then(|state| i32::try_from(state.pid?).ok()).unwrap_or(0);

        // Check the process after opening its namespace, because its ID may be reused in between.
        let namespace = File::open(format!("/proc/{pid}/ns/net"));
        if !is_in_container(pid, &container) {
            let why = "its container is not running on the machine of the node";
            return Err(ExecError::rejected(why));
        }

        let refused = |error| ExecError::rejected(format!("cannot enter its network: {error}"));
        let sockets = sockets(namespace.map_err(refused)?, addresses(&inspect));
        for (socket, address) in sockets.await.map_err(refused)? {
            let connect = socket.connect(SocketAddr::new(address, port));
            if let Ok(Ok(stream)) = timeout(CONNECT_TIMEOUT, connect).await {
                let mut headers = Vec::new();
                if dataplane::listens_only_on_loopback(pid, port).await {
                    headers.push((ONLY_ON_LOOPBACK.to_owned(), true.to_string()));
                }

                let (running, channels) = RunningCommand::channel();
                tokio::spawn(relay(stream, headers, channels));
                return Ok(running);
            }
        }

        Err(ExecError::rejected(format!("{NOTHING_LISTENS}{port}")))
    }
}

/// Returns the addresses on which a program in the container may listen.
fn addresses(inspect: &ContainerInspectResponse) -> Vec<IpAddr> {
    let settings = inspect.network_settings.iter();
    let networks = settings.flat_map(|settings| settings.networks.iter().flatten());
    let own = networks.filter_map(|(_, endpoint)| endpoint.ip_address.as_ref()?.parse().ok());
    let loopback: [IpAddr; 2] = [Ipv4Addr::LOCALHOST.into(), Ipv6Addr::LOCALHOST.into()];
    loopback.into_iter().chain(own).collect()
}

/// Creates a socket in a namespace for each address whose family the kernel supports. This takes a
/// new thread, because switching a thread back could fail.
async fn sockets(namespace: File, addresses: Vec<IpAddr>) -> io::Result<Vec<(TcpSocket, IpAddr)>> {
    let create = move || -> io::Result<Vec<(TcpSocket, IpAddr)>> {
        setns(namespace, CloneFlags::CLONE_NEWNET)?;
        let socket = |address: IpAddr| match address {
            IpAddr::V4(_) => TcpSocket::new_v4().ok().zip(Some(address)),
            IpAddr::V6(_) => TcpSocket::new_v6().ok().zip(Some(address)),
        };
        Ok(addresses.into_iter().filter_map(socket).collect())
    };
    let (done, created) = oneshot::channel();
    std::thread::Builder::new().spawn(move || drop(done.send(create())))?;
    created.await.map_err(io::Error::other)?
}

/// Relays both directions until the container closes the connection or the client disconnects.
async fn relay(stream: TcpStream, headers: Vec<(String, String)>, channels: CommandChannels) {
    let CommandChannels { mut input, output } = channels;
    let _only_slower = stream.set_nodelay(true);
    let (reader, mut writer) = stream.into_split();
    let _queue_is_empty = output.try_send(Ok(CommandOutput::Response(0, headers)));

    let write = async {
        // A failed write is not reported, because the container may still send a response.
        while let Some(message) = input.recv().await {
            match message {
                CommandInput::Data(data) => {
                    let _closed = writer.write_all(&data).await;
                    let _client_is_gone = output.send(Ok(CommandOutput::InputAck)).await;
                }
                CommandInput::End => _ = writer.shutdown().await,
                CommandInput::Size(_) => {}
            }
        }
    };

    let read = async {
        let mut chunks = ReaderStream::with_capacity(reader, CHUNK_BYTES_MAX);
        while let Some(chunk) = chunks.try_next().await? {
            let chunk = CommandOutput::Data(Output::Stdout, chunk);
            let _client_is_gone = output.send(Ok(chunk)).await;
        }
        io::Result::Ok(CommandOutput::Exit(0))
    };

    let outcome = tokio::select! {
        outcome = read => outcome,
        () = write => return,
        () = output.closed() => return,
    };
    let last =
        outcome.map_err(|error| ExecError::rejected(format!("the connection broke: {error}")));
    let _client_is_gone = output.send(last).await;
}
