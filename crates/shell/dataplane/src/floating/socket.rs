//! Announces an address on a link, asks who has it, and listens for other machines that do.

use std::io;
use std::net::{IpAddr, Ipv4Addr, SocketAddr, SocketAddrV6, UdpSocket};
use std::os::fd::AsRawFd;

use nix::libc::ETH_P_ARP;
use socket2::{Domain, Protocol, Socket, Type};

use super::interfaces::{Interface, Interfaces};
use super::packet::{self, ALL_NODES, Claim, Mac};

/// The most packets that one call of [`NeighborSocket::receive`] reads.
const PACKETS_MAX: usize = 1_024;

/// Neighbors ignore a message with a lower hop limit, which a router may have forwarded.
const HOP_LIMIT: u32 = 255;

/// A packet in which another machine claims the address.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Heard {
    /// The MAC address of that machine.
    pub mac: String,
    /// Whether nobody asked for it.
    pub is_announcement: bool,
}

/// What has arrived on a socket.
#[derive(Debug, Default)]
pub struct Received {
    /// The claims of other machines.
    pub claims: Vec<Heard>,
    /// Whether a neighbor has asked who has the address.
    pub has_question: bool,
}

enum Packet {
    Claim(Claim),
    Question,
}

/// A non-blocking raw socket for one address on one link.
#[derive(Debug)]
pub struct NeighborSocket {
    /// The standard library's calls for datagrams work on raw sockets too.
    socket: UdpSocket,
    address: IpAddr,
    index: u32,
    mac: Mac,
}

fn arp_socket(link: &Interface) -> io::Result<Socket> {
    let protocol = Protocol::from(i32::from((ETH_P_ARP as u16).to_be()));
    let socket = Socket::new(Domain::PACKET, Type::RAW, Some(protocol))?;

    // Only the interface's own link-layer address can be had without `unsafe`. Its protocol is 0,
    // which leaves that of the socket unchanged.
    let link_address = nix::ifaddrs::getifaddrs()?
        .filter_map(|entry| entry.address?.as_link_addr().copied())
        .find(|address| address.ifindex() == link.index as usize)
        .ok_or(io::ErrorKind::NotFound)?;
    nix::sys::socket::bind(socket.as_raw_fd(), &link_address)?;
    Ok(socket)
}

fn icmp_socket(link: &Interface) -> io::Result<Socket> {
    let socket = Socket::new(Domain::IPV6, Type::RAW, Some(Protocol::ICMPV6))?;
    socket.bind_device(Some(link.name.as_bytes()))?;
    socket.set_multicast_hops_v6(HOP_LIMIT)?;
    socket.set_multicast_loop_v6(false)?;
    Ok(socket)
}

impl NeighborSocket {
    /// Opens the socket.
    ///
    /// # Errors
    /// If the process lacks `CAP_NET_RAW`, or the interface is gone.
    pub fn open(address: IpAddr, link: &Interface) -> io::Result<Self> {
        let socket = match address {
            IpAddr::V4(_) => arp_socket(link)?,
            IpAddr::V6(_) => icmp_socket(link)?,
        };
        socket.set_nonblocking(true)?;

        Ok(Self {
            socket: socket.into(),
            address,
            index: link.index,
            mac: link.mac.ok_or(io::ErrorKind::Unsupported)?,
        })
    }

    /// Returns whether the socket still belongs to this interface, which may have been recreated.
    pub fn is_on(&self, link: &Interface) -> bool {
        self.index == link.index && Some(self.mac) == link.mac
    }

    /// Tells all neighbors that the address is on this interface.
    ///
    /// # Errors
    /// If the link is down.
    pub fn announce(&self) -> io::Result<()> {
        let sent = match self.address {
            IpAddr::V4(ip) => self.socket.send(&packet::arp_request(self.mac, ip, ip)),
            IpAddr::V6(ip) => {
                let to = SocketAddrV6::new(ALL_NODES, 0, 0, self.index);
                self.socket.send_to(&packet::advertisement(self.mac, ip), to)
            }
        };
        sent.map(drop)
    }

    /// Asks the neighbors who has the address, without claiming it.
    ///
    /// # Errors
    /// If the link is down.
    pub fn probe(&self) -> io::Result<()> {
        let sent = match self.address {
            IpAddr::V4(ip) => {
                let probe = packet::arp_request(self.mac, Ipv4Addr::UNSPECIFIED, ip);
                self.socket.send(&probe)
            }
            IpAddr::V6(ip) => {
                let (message, group) = packet::solicitation(self.mac, ip);
                let to = SocketAddrV6::new(group, 0, 0, self.index);
                self.socket.send_to(&message, to)
            }
        };
        sent.map(drop)
    }

    /// Reads the packets that have arrived.
    pub fn receive(&self, local_interfaces: &Interfaces) -> Received {
        let mut buffer = [0; 256];
        let mut received = Received::default();
        for packet in (0..PACKETS_MAX).map_while(|_| self.receive_one(&mut buffer).ok()).flatten() {
            match packet {
                Packet::Question => received.has_question = true,
                Packet::Claim(claim) if local_interfaces.has_mac(claim.mac) => {}
                Packet::Claim(Claim { mac, is_announcement }) => {
                    received.claims.push(Heard { mac: mac.to_string(), is_announcement });
                }
            }
        }
        received
    }

    /// Reads one packet, which may concern another address. Fails if no packet is waiting.
    fn receive_one(&self, buffer: &mut [u8]) -> io::Result<Option<Packet>> {
        match self.address {
            IpAddr::V4(ip) => {
                let length = self.socket.recv(buffer)?;
                if packet::is_arp_question(&buffer[..length], ip) {
                    return Ok(Some(Packet::Question));
                }
                Ok(packet::read_arp(&buffer[..length], ip).map(Packet::Claim))
            }
            IpAddr::V6(ip) => {
                let (length, from) = self.socket.recv_from(buffer)?;
                if packet::is_solicitation(&buffer[..length], ip) {
                    return Ok(Some(Packet::Question));
                }

                // No router forwards a link-local source, so only a neighbor can take the address.
                let is_neighbor =
                    matches!(from, SocketAddr::V6(source) if source.ip().is_unicast_link_local());
                let claim = packet::read_advertisement(&buffer[..length], ip);
                Ok(claim.map(|claim| {
                    Packet::Claim(Claim {
                        is_announcement: claim.is_announcement && is_neighbor,
                        ..claim
                    })
                }))
            }
        }
    }
}
