//! The proxy's sockets inside WireGuard, for the hops to and from nodes that have no direct way.
//!
//! WireGuard has a network namespace of its own, and only root can enter that. So one thread enters
//! it before the proxy drops its privileges, and stays there to open sockets. A socket keeps its
//! namespace, whichever thread uses it. The hop then needs neither the daemon nor a host's firewall
//! rule.

use std::fs::File;
use std::io;
use std::net::{Ipv4Addr, SocketAddr};
use std::path::Path;
use std::sync::{OnceLock, mpsc};

use nix::sched::{CloneFlags, setns};
use nix::sys::prctl;
use socket2::{Domain, Socket, Type};
use tokio::net::{TcpListener, TcpSocket};
use tokio::sync::oneshot;

/// The environment variable that gives a proxy the path of the namespace.
pub(crate) const NAMESPACE_VARIABLE: &str = "SWARMD_TUNNEL_NAMESPACE";

/// The port of every proxy inside WireGuard, where no other program listens.
pub(crate) const PORT: u16 = 2_378;

/// The TCP segment size. With WireGuard over IPv6, a packet then has at most 1,280 bytes, so that
/// it also passes a narrow path that sends no ICMP errors.
const SEGMENT_BYTES: u32 = 1_160;

const BACKLOG: u32 = 1_024;

type Order = oneshot::Sender<io::Result<Socket>>;

/// The queue of the thread in the namespace, if there is one.
static ORDERS: OnceLock<mpsc::Sender<Order>> = OnceLock::new();

/// Starts the thread that opens sockets, and waits until it is in the namespace.
pub(crate) fn enter(namespace: &Path) -> io::Result<()> {
    let namespace = File::open(namespace)?;
    let (orders, received) = mpsc::channel::<Order>();
    let (report, entered) = mpsc::channel();

    std::thread::Builder::new().name("tunnel".to_owned()).spawn(move || {
        // This flag, unlike the user, belongs to a thread.
        let outcome = setns(namespace, CloneFlags::CLONE_NEWNET).and(prctl::set_no_new_privs());
        let _the_caller_waits = report.send(outcome);
        for order in received {
            let _the_request_may_be_gone = order.send(open_socket());
        }
    })?;

    // After an error, nobody can send an order, and the thread ends.
    entered.recv().map_err(io::Error::other)??;
    ORDERS.get_or_init(|| orders);
    Ok(())
}

fn open_socket() -> io::Result<Socket> {
    let socket = Socket::new(Domain::IPV4, Type::STREAM, None)?;
    socket.set_nonblocking(true)?;
    socket.set_tcp_mss(SEGMENT_BYTES)?;
    Ok(socket)
}

/// Returns whether this proxy can open sockets inside WireGuard.
pub(crate) fn is_available() -> bool {
    ORDERS.get().is_some()
}

/// Returns a new socket inside WireGuard.
pub(crate) async fn socket() -> io::Result<TcpSocket> {
    let (order, opened) = oneshot::channel();
    ORDERS.get().ok_or(io::ErrorKind::Unsupported)?.send(order).map_err(io::Error::other)?;

    let socket = opened.await.map_err(io::Error::other)??;
    Ok(TcpSocket::from_std_stream(socket.into()))
}

/// Opens the port for other proxies. The predecessor of this proxy may still have it open.
pub(crate) async fn listen() -> io::Result<TcpListener> {
    let socket = socket().await?;
    socket.set_reuseaddr(true)?;
    socket.set_reuseport(true)?;
    socket.bind(SocketAddr::from((Ipv4Addr::UNSPECIFIED, PORT)))?;
    socket.listen(BACKLOG)
}
