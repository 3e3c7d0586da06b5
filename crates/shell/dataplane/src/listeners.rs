//! Delivers a container's connections to a server that listens on only one of its addresses.
//!
//! Published ports and routes arrive at the container's address on the gateway bridge, while its
//! host name leads to an overlay network. A server that listens on its host name would refuse
//! them. [`follow_listeners`] waits until each port has a listener, and for such a server adds a
//! NAT rule inside the container's namespace. The rule ends with the container, and other
//! containers get none. See `design/networks.md`.

use std::collections::BTreeSet;
use std::fs;
use std::io::{BufRead, BufReader};
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};
use std::path::PathBuf;
use std::time::Duration;

use tokio::time::{Instant, sleep};
use types::service::Protocol;

use crate::host::{LISTEN, UNCONNECTED, address_of, addresses};
use crate::namespace::{CommandError, Namespace, Tool, on_own_thread};

const TABLE: &str = "swarmd_listeners";

/// The pause between two looks is a tenth of the container's age, within these limits.
const PAUSE_MIN: Duration = Duration::from_millis(100);
const PAUSE_MAX: Duration = Duration::from_secs(10);

/// A port inside a container.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct ContainerPort {
    /// TCP or UDP.
    pub protocol: Protocol,
    /// The number.
    pub number: u16,
}

/// Where a port has listeners.
#[derive(Debug, PartialEq, Eq)]
enum Listening {
    Nowhere,
    /// Only programs in the same namespace can connect.
    OnLoopback,
    Everywhere,
    /// On these addresses of interfaces.
    On(Vec<Ipv4Addr>),
}

impl Listening {
    fn at(sockets: &[SocketAddr], port: u16) -> Self {
        let addresses: Vec<_> =
            sockets.iter().filter(|socket| socket.port() == port).map(SocketAddr::ip).collect();
        if addresses.is_empty() {
            return Self::Nowhere;
        }
        if addresses.iter().any(IpAddr::is_unspecified) {
            return Self::Everywhere;
        }
        if addresses.iter().all(IpAddr::is_loopback) {
            return Self::OnLoopback;
        }

        let on_interfaces = addresses.into_iter().filter_map(|address| match address {
            IpAddr::V4(address) if !address.is_loopback() => Some(address),
            _ => None,
        });
        Self::On(on_interfaces.collect())
    }
}

/// Whether a TCP port of a process's namespace has listeners only on loopback addresses.
pub async fn listens_only_on_loopback(pid: i32, port: u16) -> bool {
    let sockets = on_own_thread(move || Ok(listening_sockets(pid, Protocol::Tcp))).await;
    Listening::at(&sockets.unwrap_or_default(), port) == Listening::OnLoopback
}

/// Connects to a TCP port of a container from within its network namespace. Like a client outside,
/// it does not reach a server that listens only on loopback.
pub async fn connect_from_inside(
    pid: i32,
    port: u16,
    timeout: Duration,
) -> Option<tokio::net::TcpStream> {
    // A process that has ended may have left its ID to one of the host.
    if namespace_id(&pid.to_string())? == namespace_id("self")? {
        return None;
    }

    let connect = move || {
        let own = addresses()?.into_iter().filter(|own| own.is_ipv4() && !own.is_loopback());
        let mut sockets = own.map(|address| SocketAddr::new(address, port));
        Ok(sockets.find_map(|socket| std::net::TcpStream::connect_timeout(&socket, timeout).ok()))
    };
    let stream = Namespace::of_process(pid).within(connect).await.ok()??;

    stream.set_nonblocking(true).ok()?;
    tokio::net::TcpStream::from_std(stream).ok()
}

/// Makes the ports of a container reach their servers. It returns when those that listen by now
/// are reachable, and looks for the others in the background until the container ends.
pub async fn follow_listeners(pid: i32, ports: BTreeSet<ContainerPort>) {
    let Some(namespace) = namespace_id(&pid.to_string()) else {
        return;
    };
    if ports.is_empty() || namespace_id("self").is_none_or(|host| host == namespace) {
        return;
    }

    let mut container = Container { pid, namespace, awaited: ports };
    container.connect_listeners().await;
    if !container.awaited.is_empty() {
        tokio::spawn(container.follow());
    }
}

/// Identifies the network namespace of an entry of `/proc`.
fn namespace_id(process: &str) -> Option<PathBuf> {
    fs::read_link(format!("/proc/{process}/ns/net")).ok()
}

struct Container {
    pid: i32,
    /// Tells the container from a later process with the same ID.
    namespace: PathBuf,
    /// The ports that have no reachable listener yet.
    awaited: BTreeSet<ContainerPort>,
}

impl Container {
    async fn follow(mut self) {
        let began = Instant::now();
        while !self.awaited.is_empty() {
            sleep((began.elapsed() / 10).clamp(PAUSE_MIN, PAUSE_MAX)).await;
            if namespace_id(&self.pid.to_string()).as_ref() != Some(&self.namespace) {
                return;
            }
            self.connect_listeners().await;
        }
    }

    /// Looks at the awaited ports once. A port whose rule fails is tried again.
    async fn connect_listeners(&mut self) {
        let pid = self.pid;
        let protocols: BTreeSet<_> = self.awaited.iter().map(|port| port.protocol).collect();

        for protocol in protocols {
            let sockets = on_own_thread(move || Ok(listening_sockets(pid, protocol))).await;
            let sockets = sockets.unwrap_or_default();
            let ports: Vec<_> =
                self.awaited.iter().filter(|port| port.protocol == protocol).copied().collect();

            for port in ports {
                let connected = match Listening::at(&sockets, port.number) {
                    // Databases first listen on loopback while they initialize their data.
                    Listening::Nowhere | Listening::OnLoopback => continue,
                    Listening::Everywhere => Ok(()),
                    Listening::On(addresses) => self.redirect(port, &addresses).await,
                };
                match connected {
                    Ok(()) => _ = self.awaited.remove(&port),
                    Err(error) => tracing::debug!(%error, ?port, "cannot redirect a task's port"),
                }
            }
        }
    }

    async fn redirect(
        &self,
        port: ContainerPort,
        listeners: &[Ipv4Addr],
    ) -> Result<(), CommandError> {
        let entrance = address_of(self.pid).await;
        let Some(script) = entrance.and_then(|entrance| rule(port, entrance, listeners)) else {
            return Ok(());
        };

        let expected = self.namespace.clone();
        let install = move || {
            if namespace_id("thread-self") == Some(expected) {
                Tool::Nft.script(&script)
            } else {
                Ok(())
            }
        };
        Namespace::of_process(self.pid).within(install).await
    }
}

/// Returns the script that leads a port from the address at which the node reaches the container
/// to a listener, or `None` if that needs no rule. The script can run twice.
fn rule(port: ContainerPort, entrance: Ipv4Addr, listeners: &[Ipv4Addr]) -> Option<String> {
    if listeners.contains(&entrance) {
        return None;
    }

    let listener = listeners.iter().min()?;
    let protocol = port.protocol.name();
    let number = port.number;
    let chain = format!("{protocol}_{number}");
    Some(format!(
        "table ip {TABLE} {{ chain {chain} {{ type nat hook prerouting priority -100; }}; }}\n\
         flush chain ip {TABLE} {chain}\n\
         add rule ip {TABLE} {chain} ip daddr {entrance} {protocol} dport {number} \
         dnat to {listener}\n"
    ))
}

/// Returns the sockets that take new connections in the network namespace of a process.
fn listening_sockets(pid: i32, protocol: Protocol) -> Vec<SocketAddr> {
    let name = protocol.name();
    let mut sockets = Vec::new();
    for path in [format!("/proc/{pid}/net/{name}"), format!("/proc/{pid}/net/{name}6")] {
        let Ok(file) = fs::File::open(path) else { continue };

        for line in BufReader::new(file).lines().skip(1).map_while(Result::ok) {
            if let Some(socket) = parse_socket(&line, protocol) {
                sockets.push(socket);
            } else if protocol == Protocol::Tcp {
                // TCP listeners are listed first, so skip the many connections after them.
                break;
            }
        }
    }
    sockets
}

/// Reads a line of `/proc/net/tcp` or its siblings, if it describes a listener.
fn parse_socket(line: &str, protocol: Protocol) -> Option<SocketAddr> {
    let words: Vec<_> = line.split_whitespace().collect();
    let [_, local, _, state, ..] = words[..] else {
        return None;
    };
    let listening_state = if protocol == Protocol::Tcp { LISTEN } else { UNCONNECTED };
    if state != listening_state {
        return None;
    }

    parse_address(local)
}

/// Reads one end of a socket in `/proc/net/tcp` or its siblings.
pub(crate) fn parse_address(text: &str) -> Option<SocketAddr> {
    // The kernel prints each 32 bits of an address as a number in the machine's byte order.
    let (digits, port) = text.split_once(':')?;
    let mut bytes = Vec::new();
    for start in (0..digits.len()).step_by(8) {
        bytes.extend(u32::from_str_radix(digits.get(start..start + 8)?, 16).ok()?.to_ne_bytes());
    }

    // Java binds an IPv4 address through an IPv6 socket.
    let address = match <[u8; 4]>::try_from(bytes.as_slice()) {
        Ok(ipv4) => IpAddr::from(ipv4),
        Err(_) => Ipv6Addr::from(<[u8; 16]>::try_from(bytes.as_slice()).ok()?).to_canonical(),
    };
    Some(SocketAddr::new(address, u16::from_str_radix(port, 16).ok()?))
}

#[cfg(test)]
mod tests {
    use super::*;

    const OVERLAY: Ipv4Addr = Ipv4Addr::new(10, 0, 1, 5);

    #[test]
    #[cfg(target_endian = "little")]
    fn tells_where_a_port_listens() {
        let listening = |addresses: &[&str]| {
            let line = |address| format!("0: {address}:0BB8 00000000:0000 0A 00000000:00000000");
            let parse = |address| parse_socket(&line(address), Protocol::Tcp).unwrap();
            Listening::at(&addresses.iter().map(parse).collect::<Vec<_>>(), 3000)
        };
        let ipv6_any = "00000000000000000000000000000000";
        let ipv6_loopback = "00000000000000000000000001000000";
        let mapped = "0000000000000000FFFF00000501000A";

        assert_eq!(listening(&[]), Listening::Nowhere);
        assert_eq!(listening(&["0100007F", ipv6_loopback]), Listening::OnLoopback);
        assert_eq!(listening(&["0501000A", ipv6_any]), Listening::Everywhere);
        assert_eq!(listening(&["0100007F", "0501000A"]), Listening::On(vec![OVERLAY]));
        assert_eq!(listening(&[mapped]), Listening::On(vec![OVERLAY]));
    }

    #[test]
    fn only_a_server_that_misses_the_entrance_gets_a_rule() {
        let port = ContainerPort { protocol: Protocol::Udp, number: 53 };
        let entrance = Ipv4Addr::new(172, 18, 0, 3);

        assert_eq!(rule(port, entrance, &[OVERLAY, entrance]), None);
        let script = rule(port, entrance, &[OVERLAY]).unwrap();
        assert!(script.ends_with("ip daddr 172.18.0.3 udp dport 53 dnat to 10.0.1.5\n"));
    }

    #[tokio::test]
    async fn recognizes_a_real_listener_on_loopback() {
        let listener = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
        let pid = i32::try_from(std::process::id()).unwrap();

        assert!(listens_only_on_loopback(pid, listener.local_addr().unwrap().port()).await);
    }
}
