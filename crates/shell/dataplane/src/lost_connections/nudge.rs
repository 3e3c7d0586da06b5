//! Makes TCP sockets send a packet, and resets them with it.
//!
//! A *nudge* is an acknowledgment in the name of a socket's peer, with a sequence number that is
//! almost certainly outside the window. The socket discards it, and answers with its own numbers
//! (RFC 9293, section 3.10.7.4). Whoever does not know the connection turns that into a valid
//! reset.

use std::fs::File;
use std::io::{self, BufRead, BufReader};
use std::net::{IpAddr, SocketAddr};
use std::thread::sleep;
use std::time::Duration;

use nix::libc::IPPROTO_RAW;
use socket2::{Domain, Socket, Type};

use crate::family::Family;
use crate::listeners::parse_address;
use crate::namespace::{CommandError, Tool};
use crate::script::list;

const TABLE: &str = "swarmd_lost";

/// The states of `/proc/net/tcp` in which a socket may wait for its peer: established, and closed
/// only for sending.
const WAITING_STATES: [&str; 3] = ["01", "04", "05"];

/// The number of nudges after which the sender pauses, so that no queue overflows.
const BURST: usize = 100;
const BURST_PAUSE: Duration = Duration::from_millis(2);

/// A socket of Linux answers one nudge in 500 ms.
const REPEAT_PAUSE: Duration = Duration::from_millis(600);

const TCP: u8 = 6;
const TCP_HEADER_BYTES: u8 = 20;
const HOP_LIMIT: u8 = 64;

/// A TCP connection, as the socket at one of its ends sees it.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Connection {
    pub(super) local: SocketAddr,
    pub(super) remote: SocketAddr,
}

/// Returns the connections in the network namespace of a process.
pub(super) fn connections_of(pid: i32) -> Vec<Connection> {
    let files = ["tcp", "tcp6"].map(|name| File::open(format!("/proc/{pid}/net/{name}")));
    let lines = files
        .into_iter()
        .flatten()
        .flat_map(|file| BufReader::new(file).lines().map_while(Result::ok));
    lines.filter_map(|line| parse_connection(&line)).collect()
}

fn parse_connection(line: &str) -> Option<Connection> {
    let words: Vec<_> = line.split_whitespace().take(4).collect();
    let [_, local, remote, state] = words[..] else {
        return None;
    };
    if !WAITING_STATES.contains(&state) {
        return None;
    }
    Some(Connection { local: parse_address(local)?, remote: parse_address(remote)? })
}

/// Nudges the local ends of connections, from the current namespace.
pub(super) fn send(connections: impl Iterator<Item = Connection>) -> io::Result<()> {
    let (ipv4, ipv6): (Vec<_>, Vec<_>) = connections.partition(|it| it.local.is_ipv4());
    for (domain, connections) in [(Domain::IPV4, ipv4), (Domain::IPV6, ipv6)] {
        if connections.is_empty() {
            continue;
        }

        let socket = Socket::new(domain, Type::RAW, Some(IPPROTO_RAW.into()))?;
        for burst in connections.chunks(BURST) {
            for connection in burst {
                let destination = SocketAddr::new(connection.local.ip(), 0);
                let _may_be_unreachable = socket.send_to(&packet(*connection), &destination.into());
            }
            sleep(BURST_PAUSE);
        }
    }
    Ok(())
}

/// Like [`send`], for connections that will not be found again.
pub(super) fn send_twice(connections: &[Connection]) -> io::Result<()> {
    if !connections.is_empty() {
        send(connections.iter().copied())?;
        sleep(REPEAT_PAUSE);
    }
    send(connections.iter().copied())
}

/// Resets connections of the current namespace.
pub(super) fn reset(connections: &[Connection]) -> Result<(), CommandError> {
    if connections.is_empty() {
        return Ok(());
    }

    Tool::Nft.script(&reset_rules(connections))?;
    let sent = send_twice(connections);
    sleep(BURST_PAUSE);
    Tool::Nft.run(&["delete", "table", "inet", TABLE])?;
    Ok(sent?)
}

/// Returns the rules that answer the packets of connections with a reset. The entries expire, in
/// case this process ends before it has removed them.
fn reset_rules(connections: &[Connection]) -> String {
    let mut sets = String::new();
    let mut rules = String::new();
    for (family, kind) in [(Family::V4, "ipv4"), (Family::V6, "ipv6")] {
        let of_family = connections.iter().filter(|it| Family::of(it.remote.ip()) == family);
        let elements = list(of_family.map(|Connection { local, remote }| {
            format!("{} . {} . {}", remote.ip(), remote.port(), local.port())
        }));
        if elements.is_empty() {
            continue;
        }

        sets += &format!(
            "set {kind}_lost {{ type {kind}_addr . inet_service . inet_service; timeout 10s; \
             elements = {{ {elements} }}; }}\n"
        );
        rules += &format!(
            "tcp flags & (syn | rst) == 0 {} daddr . tcp dport . tcp sport @{kind}_lost \
             reject with tcp reset; ",
            family.nft()
        );
    }

    format!(
        "table inet {TABLE}\ndelete table inet {TABLE}\ntable inet {TABLE} {{\n{sets}\
         chain leaving {{ type filter hook output priority -300; {rules}}}\n}}\n"
    )
}

/// Returns the nudge for a connection. The kernel fills in the checksum of an IPv4 header.
fn packet(Connection { local, remote }: Connection) -> Vec<u8> {
    let octets = |address: IpAddr| match address {
        IpAddr::V4(ipv4) => ipv4.octets().to_vec(),
        IpAddr::V6(ipv6) => ipv6.octets().to_vec(),
    };
    let addresses = [octets(remote.ip()), octets(local.ip())].concat();

    // Both sequence numbers and the window are 0. The header has five words, and the flag ACK.
    let mut segment = [0; TCP_HEADER_BYTES as usize];
    segment[..2].copy_from_slice(&remote.port().to_be_bytes());
    segment[2..4].copy_from_slice(&local.port().to_be_bytes());
    segment[12..14].copy_from_slice(&[0x50, 0x10]);
    let summed = [&addresses[..], &[0, TCP, 0, TCP_HEADER_BYTES], &segment].concat();
    segment[16..18].copy_from_slice(&checksum(&summed).to_be_bytes());

    let header: &[u8] = if local.is_ipv4() {
        &[0x45, 0, 0, 20 + TCP_HEADER_BYTES, 0, 0, 0, 0, HOP_LIMIT, TCP, 0, 0]
    } else {
        &[0x60, 0, 0, 0, 0, TCP_HEADER_BYTES, TCP, HOP_LIMIT]
    };
    [header, &addresses, &segment].concat()
}

/// Returns the checksum of RFC 1071 for a few bytes.
fn checksum(bytes: &[u8]) -> u16 {
    let (words, _) = bytes.as_chunks::<2>();
    let sum: u32 = words.iter().map(|word| u32::from(u16::from_be_bytes(*word))).sum();
    let folded = (sum & 0xffff) + (sum >> 16);
    !((folded + (folded >> 16)) as u16)
}

#[cfg(test)]
mod tests {
    use std::io::{ErrorKind, Read, Write};
    use std::net::{TcpListener, TcpStream};

    use nix::sched::{CloneFlags, unshare};

    use super::*;

    #[test]
    fn a_nudge_leaves_a_working_connection_alone_and_a_reset_ends_only_the_named_one() {
        if !test_skip::require_root()
            || !test_skip::require(which::which("nft").is_ok(), "needs nft")
        {
            return;
        }

        let in_own_namespace = || {
            unshare(CloneFlags::CLONE_NEWNET).unwrap();
            Tool::Ip.run(&["link", "set", "lo", "up"]).unwrap();

            for address in ["127.0.0.1:0", "[::1]:0"] {
                let server = TcpListener::bind(address).unwrap();
                let remote = server.local_addr().unwrap();
                let [mut lost, mut kept] = [(); 2].map(|()| TcpStream::connect(remote).unwrap());
                let [to_lost, to_kept] = [&lost, &kept]
                    .map(|stream| Connection { local: stream.local_addr().unwrap(), remote });

                let thread = nix::unistd::gettid().as_raw();
                assert!(connections_of(thread).contains(&to_lost));
                send([to_lost, to_kept].into_iter()).unwrap();
                reset(&[to_lost]).unwrap();

                lost.set_read_timeout(Some(Duration::from_secs(10))).unwrap();
                assert_eq!(lost.read(&mut [0]).unwrap_err().kind(), ErrorKind::ConnectionReset);
                kept.write_all(b"x").unwrap();
            }
        };
        std::thread::spawn(in_own_namespace).join().unwrap();
    }
}
