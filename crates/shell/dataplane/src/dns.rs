//! The DNS server of a network. It forwards external names to the node's name servers.

mod message;
mod search;

use std::io;
use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

use overlay::NodeNetworks;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream, UdpSocket};
use tokio::sync::{Semaphore, watch};
use tokio::task::JoinSet;
use tokio::time::{sleep, timeout};
use types::NetworkId;

use self::message::{Client, Verdict, servfail, verdict};
use self::search::{EmptyAnswers, Search};
use crate::host::DNS_PORT;
use crate::segment::{DnsSockets, dns_sockets};

/// The host's resolver configuration.
const SERVERS_FILE: &str = "/etc/resolv.conf";

/// Largest message (RFC 1035).
const MESSAGE_BYTES_MAX: usize = 65_535;

/// The timeout for each upstream server. Clients retry after five seconds.
const UPSTREAM_TIMEOUT: Duration = Duration::from_secs(2);

/// The idle timeout of TCP connections.
const STREAM_IDLE_MAX: Duration = Duration::from_secs(10);

/// Pause after a stream could not be accepted.
const ACCEPT_RETRY_PAUSE: Duration = Duration::from_millis(100);

/// The limit on forwarded queries and TCP connections. Further ones are dropped; clients retry.
const FORWARDED_MAX: usize = 1_024;

/// The state that all queries on a network share.
struct Resolver {
    network: NetworkId,
    desired: watch::Receiver<Option<NodeNetworks>>,
    permits: Semaphore,
    empty: Mutex<EmptyAnswers>,
}

/// Serves DNS from a fixed snapshot, on networks that another process created. Stops when dropped.
#[derive(Debug)]
pub struct SnapshotResolver {
    _resolvers: JoinSet<()>,
}

impl SnapshotResolver {
    /// Starts serving on each of the networks that exists in the kernel.
    pub async fn start(attached: NodeNetworks) -> Self {
        let (_nothing_new, desired) = watch::channel(Some(attached.clone()));
        let mut resolvers = JoinSet::new();
        for (id, directory) in &attached.networks {
            if let Ok(sockets) = dns_sockets(&directory.network).await {
                resolvers.spawn(serve(sockets, *id, desired.clone()));
            }
        }
        Self { _resolvers: resolvers }
    }
}

/// Serves DNS on one network until the task is aborted.
pub(crate) async fn serve(
    sockets: DnsSockets,
    network: NetworkId,
    desired: watch::Receiver<Option<NodeNetworks>>,
) {
    let resolver = Arc::new(Resolver {
        network,
        desired,
        permits: Semaphore::new(FORWARDED_MAX),
        empty: Mutex::default(),
    });

    let served = async {
        let udp = Arc::new(UdpSocket::from_std(sockets.udp)?);
        let tcp = TcpListener::from_std(sockets.tcp)?;
        tokio::try_join!(resolver.clone().serve_udp(udp), resolver.clone().serve_tcp(tcp))
    };
    if let Err(error) = served.await {
        tracing::error!(%error, "names are not resolved on a network");
    }
}

impl Resolver {
    async fn serve_udp(self: Arc<Self>, socket: Arc<UdpSocket>) -> io::Result<()> {
        let mut buffer = vec![0; MESSAGE_BYTES_MAX];
        loop {
            let Ok((length, from)) = socket.recv_from(&mut buffer).await else {
                // An earlier client has gone away.
                continue;
            };

            let query = buffer[..length].to_vec();
            match self.verdict(&query, from, true) {
                Verdict::Reply(reply) => send(&socket, &reply, from).await,
                Verdict::Forward => {
                    let resolver = self.clone();
                    let socket = socket.clone();
                    tokio::spawn(async move {
                        let Ok(_permit) = resolver.permits.try_acquire() else {
                            return;
                        };
                        let reply = forward(&query, query_udp).await;
                        send(&socket, &reply, from).await;
                    });
                }
            }
        }
    }

    async fn serve_tcp(self: Arc<Self>, listener: TcpListener) -> io::Result<()> {
        loop {
            let (stream, from) = match listener.accept().await {
                Ok(accepted) => accepted,
                Err(error) => {
                    // The client has gone away, or file descriptors are temporarily exhausted.
                    tracing::debug!(%error, "cannot accept a DNS connection");
                    sleep(ACCEPT_RETRY_PAUSE).await;
                    continue;
                }
            };

            let resolver = self.clone();
            tokio::spawn(async move {
                let Ok(_permit) = resolver.permits.try_acquire() else {
                    return;
                };
                // An error means that the client has disconnected or timed out.
                let _ended = resolver.serve_connection(stream, from).await;
            });
        }
    }

    async fn serve_connection(&self, mut stream: TcpStream, from: SocketAddr) -> io::Result<()> {
        loop {
            let query = timeout(STREAM_IDLE_MAX, read_message(&mut stream)).await??;
            let reply = match self.verdict(&query, from, false) {
                Verdict::Reply(reply) => reply,
                Verdict::Forward => forward(&query, query_tcp).await,
            };
            write_message(&mut stream, &reply).await?;
        }
    }

    fn verdict(&self, query: &[u8], from: SocketAddr, is_datagram: bool) -> Verdict {
        let address = match from.ip() {
            IpAddr::V4(address) => address,
            IpAddr::V6(_) => Ipv4Addr::UNSPECIFIED,
        };
        let desired = self.desired.borrow();
        let Some(attached) = desired.as_ref() else {
            return Verdict::Forward;
        };

        let search = Search {
            empty: &self.empty,
            now: Instant::now(),
            resolv_conf: || std::fs::read_to_string(SERVERS_FILE).unwrap_or_default(),
        };
        let client = Client { network: self.network, address };
        verdict(query, attached, client, is_datagram, &search)
    }
}

async fn send(socket: &UdpSocket, reply: &[u8], to: SocketAddr) {
    if let Err(error) = socket.send_to(reply, to).await {
        tracing::debug!(%error, %to, "an answer about a name was not sent");
    }
}

/// Tries the node's name servers in order, and returns SERVFAIL if none responds.
async fn forward<F: Future<Output = io::Result<Vec<u8>>>>(
    query: &[u8],
    ask: impl Fn(Vec<u8>, IpAddr) -> F,
) -> Vec<u8> {
    for server in name_servers() {
        let asked = timeout(UPSTREAM_TIMEOUT, ask(query.to_vec(), server)).await;
        if let Ok(Ok(reply)) = asked {
            return reply;
        }
    }
    servfail(query)
}

/// This node's own name servers.
pub fn name_servers() -> Vec<IpAddr> {
    parse_name_servers(&std::fs::read_to_string(SERVERS_FILE).unwrap_or_default())
}

fn parse_name_servers(text: &str) -> Vec<IpAddr> {
    let server = |line: &str| line.trim().strip_prefix("nameserver")?.trim().parse().ok();
    text.lines().filter_map(server).collect()
}

async fn query_udp(query: Vec<u8>, server: IpAddr) -> io::Result<Vec<u8>> {
    let local_address = match server {
        IpAddr::V4(_) => "0.0.0.0:0",
        IpAddr::V6(_) => "[::]:0",
    };
    let socket = UdpSocket::bind(local_address).await?;
    socket.connect((server, DNS_PORT)).await?;
    socket.send(&query).await?;

    let mut buffer = vec![0; MESSAGE_BYTES_MAX];
    loop {
        let length = socket.recv(&mut buffer).await?;
        // The first two bytes are the query ID.
        if buffer[..length].get(..2) == query.get(..2) {
            buffer.truncate(length);
            return Ok(buffer);
        }
    }
}

async fn query_tcp(query: Vec<u8>, server: IpAddr) -> io::Result<Vec<u8>> {
    let mut stream = TcpStream::connect((server, DNS_PORT)).await?;
    write_message(&mut stream, &query).await?;
    read_message(&mut stream).await
}

/// Reads a message from a TCP stream, where two bytes of length precede it.
async fn read_message(stream: &mut TcpStream) -> io::Result<Vec<u8>> {
    let mut message = vec![0; stream.read_u16().await?.into()];
    stream.read_exact(&mut message).await?;
    Ok(message)
}

async fn write_message(stream: &mut TcpStream, message: &[u8]) -> io::Result<()> {
    let length = u16::try_from(message.len()).map_err(io::Error::other)?;
    let mut bytes = length.to_be_bytes().to_vec();
    bytes.extend_from_slice(message);
    stream.write_all(&bytes).await
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_name_servers_of_the_node_are_read_from_its_file() {
        let text =
            "# made by hand\nsearch example.com\nnameserver 192.0.2.1\n nameserver fd00::1\n";
        let found: Vec<_> = parse_name_servers(text).iter().map(ToString::to_string).collect();
        assert_eq!(found, ["192.0.2.1", "fd00::1"]);
    }
}
