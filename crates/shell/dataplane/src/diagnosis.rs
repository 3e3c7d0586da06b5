//! Measurements of the data path for `swarmctl doctor`. They change nothing.
//!
//! A probe is a UDP datagram to a closed port, which the peer's kernel answers with an ICMP error.
//! Between nodes that share a network, the probe travels through the VXLAN segment of
//! [`crate::probe`]. Otherwise it is sent directly to the peer's data path port. That port is
//! closed only while the peer has no network, so only such a peer answers a direct probe.

use std::collections::BTreeMap;
use std::fs;
use std::io::{self, ErrorKind};
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr, UdpSocket};
use std::time::Duration;

use tokio::task::JoinSet;
use types::mtu::{ETHERNET, WIREGUARD_BYTES};

use crate::family::Family;
use crate::host;
use crate::namespace::{CommandError, Tool, on_own_thread, wireguard_namespace};
use crate::probe::{PORT, VNI, inner_address};
use crate::reserved::TUNNEL;
use crate::script::Forwarding;
use crate::segment::{device_of, namespace_of};

/// The IPv4 and UDP headers.
const HEADER_BYTES: u16 = 28;

/// How long to wait for each response. After a short burst, the kernel sends only one ICMP error
/// per second to a host.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(1);
const ATTEMPTS: usize = 3;

/// Which packets reach another node.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct PathProbe {
    /// The node.
    pub peer: IpAddr,
    /// Whether the probes went through VXLAN or WireGuard.
    pub is_tunneled: bool,
    /// Whether a small packet was answered.
    pub small_passes: bool,
    /// Whether a packet of [`Self::large_bytes`] was answered.
    pub large_passes: bool,
    /// The largest packet that this node's link carries, at most 1,500 bytes.
    pub large_bytes: u16,
}

/// The kernel's settings that networks depend on.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct KernelSettings {
    /// `net.ipv4.ip_forward`.
    pub forwards_ipv4: bool,
    /// The `rp_filter` in effect on the device of the routing mesh; 0 if there is no such device.
    pub mesh_rp_filter: u32,
    /// Tracked connections.
    pub conntrack_count: u64,
    /// The size of the conntrack table, or 0 if unknown.
    pub conntrack_max: u64,
    /// Whether a socket is bound to the data path port.
    pub uses_port: bool,
}

impl KernelSettings {
    /// Reads the settings. `port` is the cluster's data path port.
    pub fn read(port: u16) -> Self {
        let rp_filter = |device| read_sysctl::<u32>(&format!("ipv4/conf/{device}/rp_filter"));
        let global_rp_filter = rp_filter("all").unwrap_or_default();
        let sockets = ["/proc/net/udp", "/proc/net/udp6"].map(fs::read_to_string);

        Self {
            forwards_ipv4: read_sysctl("ipv4/ip_forward") != Some(0_u8),
            mesh_rp_filter: rp_filter(TUNNEL)
                .map_or(0, |of_device| of_device.max(global_rp_filter)),
            conntrack_count: read_sysctl("netfilter/nf_conntrack_count").unwrap_or_default(),
            conntrack_max: read_sysctl("netfilter/nf_conntrack_max").unwrap_or_default(),
            uses_port: sockets.iter().flatten().any(|table| is_bound(table, port)),
        }
    }
}

fn read_sysctl<T: std::str::FromStr>(name: &str) -> Option<T> {
    let text = fs::read_to_string(format!("/proc/sys/net/{name}")).ok()?;
    text.trim().parse().ok()
}

/// Whether a table in the format of `/proc/net/udp` has a socket on this local port.
fn is_bound(table: &str, port: u16) -> bool {
    let suffix = format!(":{port:04X}");
    table
        .lines()
        .filter_map(|line| line.split_whitespace().nth(1))
        .any(|local_address| local_address.ends_with(&suffix))
}

/// Probes these nodes at the same time, for at most six seconds. Those that cannot be probed are
/// left out.
pub async fn probe_paths(peers: &[IpAddr], port: u16) -> Vec<PathProbe> {
    let tunnels = tunneled_peers().await;
    let probes = peers
        .iter()
        .map(|peer| probe_path(*peer, port, tunnels.contains_key(&inner_address(*peer))));
    let probed = probes.collect::<JoinSet<_>>().join_all().await;
    probed.into_iter().flatten().collect()
}

/// Returns the peers of the probe segment.
async fn tunneled_peers() -> BTreeMap<Ipv4Addr, IpAddr> {
    let show = || Tool::Bridge.run(&["fdb", "show", "dev", &device_of(VNI)]);
    let shown = namespace_of(VNI).within(show).await.unwrap_or_default();
    Forwarding::read(&shown, "").peers
}

/// Probes the peers of an encrypted data path, like [`probe_paths`]. Each peer is given by its
/// own address and its address inside WireGuard.
pub async fn probe_encrypted_paths(peers: &[(IpAddr, Ipv4Addr)]) -> Vec<PathProbe> {
    let probe = |&(peer, inner): &(IpAddr, Ipv4Addr)| async move {
        let large_bytes = large_probe_bytes(peer).await?;
        let route = ProbeRoute {
            target: (inner, PORT).into(),
            is_tunneled: true,
            overhead_bytes: HEADER_BYTES + WIREGUARD_BYTES,
        };
        wireguard_namespace().within(move || measure(peer, route, large_bytes)).await
    };

    let probes: JoinSet<_> = peers.iter().map(probe).collect();
    probes.join_all().await.into_iter().flatten().collect()
}

/// The size of the large probe. Networks send more than Ethernet's MTU only if theirs is raised.
async fn large_probe_bytes(peer: IpAddr) -> Result<u16, CommandError> {
    let link = on_own_thread(move || Ok(host::mtu_towards(peer))).await?;
    Ok(link.map_or(ETHERNET, |mtu| mtu.min(ETHERNET)))
}

/// How a probe reaches a peer.
#[derive(Clone, Copy)]
struct ProbeRoute {
    target: SocketAddr,
    is_tunneled: bool,
    /// The size of all headers around the payload.
    overhead_bytes: u16,
}

/// Sends a small probe, and one that has `large_bytes` with its headers.
fn measure(peer: IpAddr, route: ProbeRoute, large_bytes: u16) -> Result<PathProbe, CommandError> {
    let ProbeRoute { target, is_tunneled, overhead_bytes } = route;
    let small_passes = is_answered(target, 1)?;
    let payload = large_bytes.saturating_sub(overhead_bytes);

    Ok(PathProbe {
        peer,
        is_tunneled,
        small_passes,
        large_passes: small_passes && is_answered(target, payload)?,
        large_bytes,
    })
}

async fn probe_path(peer: IpAddr, port: u16, is_tunneled: bool) -> Result<PathProbe, CommandError> {
    let large_bytes = large_probe_bytes(peer).await?;
    let vxlan_bytes = Family::of(peer).vxlan_bytes();
    let (target, overhead_bytes) = if is_tunneled {
        ((inner_address(peer), PORT).into(), HEADER_BYTES + vxlan_bytes)
    } else {
        // Add the extra size of an IPv6 header, which equals the difference in VXLAN overhead.
        ((peer, port).into(), HEADER_BYTES + vxlan_bytes - Family::V4.vxlan_bytes())
    };

    let route = ProbeRoute { target, is_tunneled, overhead_bytes };
    let work = move || measure(peer, route, large_bytes);
    if is_tunneled { namespace_of(VNI).within(work).await } else { on_own_thread(work).await }
}

/// Whether a datagram comes back as "port unreachable".
fn is_answered(target: SocketAddr, payload_bytes: u16) -> io::Result<bool> {
    let socket = match target {
        SocketAddr::V4(_) => UdpSocket::bind((Ipv4Addr::UNSPECIFIED, 0))?,
        SocketAddr::V6(_) => UdpSocket::bind((Ipv6Addr::UNSPECIFIED, 0))?,
    };
    socket.set_read_timeout(Some(RESPONSE_TIMEOUT))?;

    let payload = vec![0; payload_bytes.into()];
    for _ in 0..ATTEMPTS {
        let answer = socket
            .connect(target)
            .and_then(|()| socket.send(&payload))
            .and_then(|_| socket.recv(&mut [0]));
        if answer.is_err_and(|error| error.kind() == ErrorKind::ConnectionRefused) {
            return Ok(true);
        }
    }
    Ok(false)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn is_bound_matches_only_the_local_port() {
        let table = "sl local_address rem_address\n 7: 00000000:12B5 0100007F:0035 07\n";
        assert!(is_bound(table, 4789));
        assert!(!is_bound(table, 53));
    }
}
