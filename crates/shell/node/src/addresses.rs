//! Determines a node's listen and advertise addresses.
//!
//! The advertise address is either *configured*, by a flag of this or an earlier start, or
//! *detected* from the routing table. A configured address may name a network interface. Detected
//! addresses and interfaces are resolved again at each start, and when they stop working.

use std::collections::BTreeSet;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr, TcpListener, ToSocketAddrs, UdpSocket};

use tokio::net::TcpSocket;
use types::conditions::ADVERTISED_MAX;
use types::node_addresses::is_remote;

use crate::config::{NodeConfig, Start};
use crate::error::NodeError;
use crate::ingress::floating::fixed_addresses;
use crate::saved_state::SavedState;

/// The listen backlog. All nodes of a cluster may connect at once.
const BACKLOG: u32 = 4_096;

/// A documentation address (RFC 5737) for route lookups. No packet is sent to it.
const EXTERNAL_ADDR: &str = "198.51.100.1:9";

/// The kernel's table of IPv4 routes.
const ROUTES: &str = "/proc/net/route";

/// Addresses of this node's manager.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Addresses {
    /// The listen address.
    pub listen: SocketAddr,
    /// The address that other nodes dial.
    pub advertise: String,
    /// Whether the advertise address was detected instead of configured.
    pub is_detected: bool,
    /// The network interface that was given as the advertise address, as `NAME[:PORT]`.
    pub interface: Option<String>,
}

impl Addresses {
    /// Resolves the addresses from the flags, then the saved state, then the routing table.
    ///
    /// # Errors
    /// If a given address is invalid, or the machine's address cannot be detected.
    pub fn resolve(config: &NodeConfig, saved: &SavedState) -> Result<Self, NodeError> {
        let resolved = Self::find(config, saved)?;

        let port = resolved.advertise.rsplit(':').next();
        // Only a new cluster rejects port 0: a joining node may remain a worker, which is never
        // dialed.
        let creates_cluster = matches!(config.start, Start::Init | Start::Restore { .. });
        if creates_cluster && port.is_some_and(|port| port.parse() == Ok(0u16)) {
            let why = "others cannot reach port 0; give a port here or with --listen-addr";
            return Err(bad_address(&resolved.advertise, why));
        }
        Ok(resolved)
    }

    fn find(config: &NodeConfig, saved: &SavedState) -> Result<Self, NodeError> {
        let default = SocketAddr::from(([0, 0, 0, 0], types::defaults::LISTEN_PORT));
        let saved_listen = saved.listen_addr.parse().ok();
        let listen = config.listen_addr.or(saved_listen).unwrap_or(default);

        if let Some(addr) = configured_advertise_addr(config, saved) {
            return Self::from_configured(addr, listen, config, saved);
        }

        let advertise = detect_address(listen, config.given_managers().next(), saved)?;
        Ok(Self {
            listen: listen_addr_for(listen, &advertise),
            advertise,
            is_detected: true,
            interface: None,
        })
    }

    /// Resolves the configured advertise address `addr`: an IP address, host name or interface.
    fn from_configured(
        addr: &str,
        listen: SocketAddr,
        config: &NodeConfig,
        saved: &SavedState,
    ) -> Result<Self, NodeError> {
        let name_and_port = with_port(addr, listen.port())?;

        // Fall back to the saved address, because an interface may get its address after this node
        // has started.
        let was_interface = saved.advertise_interface.as_deref() == Some(addr);
        let (advertise, interface) = match resolve_interface(&name_and_port) {
            Some(current) => (current, Some(addr.to_owned())),
            None if was_interface => (saved.advertise_addr.clone(), Some(addr.to_owned())),
            None => (name_and_port, None),
        };

        // Only a new node checks that the name resolves, because a node may restart before DNS is
        // available.
        let is_new = !matches!(config.start, Start::Run { .. });
        if is_new && advertise.to_socket_addrs().is_err() {
            let why = "it is not an IP address, a network interface that has one, or a known \
                host name";
            return Err(bad_address(addr, why));
        }

        Ok(Self {
            listen: config.listen_addr.unwrap_or_else(|| listen_addr_for(listen, &advertise)),
            advertise,
            is_detected: false,
            interface,
        })
    }

    /// Resolves `INTERFACE:PORT` to the interface's current address.
    pub fn of_interface(named: &str) -> Option<SocketAddr> {
        resolve_interface(named)?.parse().ok()
    }

    /// Returns the value of [`types::EngineLabel::AdvertisedAddresses`], if the operator has named
    /// an address or a host. It may block on DNS.
    pub(crate) fn advertised_label(&self) -> Option<String> {
        if self.is_detected || self.interface.is_some() {
            return None;
        }

        let resolved = self.advertise.to_socket_addrs().into_iter().flatten();
        let mut ips: Vec<_> = resolved.map(|addr| addr.ip()).filter(|ip| is_remote(*ip)).collect();
        // A name may also list other machines, so this machine's own addresses come first.
        ips.sort_by_cached_key(|ip| (UdpSocket::bind((*ip, 0)).is_err(), ip.is_ipv6(), *ip));
        ips.dedup();

        // Debian resolves a machine's own name to a loopback address, and DNS may be unavailable.
        if ips.is_empty() && self.advertise.parse::<SocketAddr>().is_err() {
            let listen_ip = Some(self.listen.ip()).filter(|ip| !ip.is_unspecified());
            let own = listen_ip.or_else(|| source_address(EXTERNAL_ADDR));
            ips.extend(own.or_else(|| only_address().ok()).filter(|ip| is_remote(*ip)));
        }

        let texts: Vec<_> = ips.iter().take(ADVERTISED_MAX).map(IpAddr::to_string).collect();
        (!texts.is_empty()).then(|| texts.join(" "))
    }

    /// Records the addresses for the next start.
    pub(crate) fn save_to(&self, saved: &mut SavedState) {
        saved.listen_addr = self.listen.to_string();
        saved.advertise_addr.clone_from(&self.advertise);
        saved.advertise_guessed = self.is_detected;
        saved.advertise_interface.clone_from(&self.interface);
    }

    /// Returns whether the advertise address is an IP address that this machine does not have.
    pub(crate) fn is_foreign(&self) -> bool {
        let Ok(mut addr) = self.advertise.parse::<SocketAddr>() else {
            return false;
        };
        // The kernel binds only local addresses. Port 0 avoids a conflict with a port in use.
        addr.set_port(0);
        UdpSocket::bind(addr)
            .is_err_and(|error| error.kind() == std::io::ErrorKind::AddrNotAvailable)
    }

    /// Returns whether the advertise address follows changes of the machine's address.
    pub(crate) fn is_dynamic(&self) -> bool {
        (self.is_detected || self.interface.is_some()) && self.listen.ip().is_unspecified()
    }

    /// Binds the manager's port.
    ///
    /// # Errors
    /// If the address is in use or unavailable.
    pub fn bind(&self) -> Result<TcpListener, NodeError> {
        let socket = match self.listen {
            SocketAddr::V4(_) => TcpSocket::new_v4(),
            SocketAddr::V6(_) => TcpSocket::new_v6(),
        };
        let bound = socket.and_then(|socket| {
            socket.set_reuseaddr(true)?;
            socket.bind(self.listen)?;
            socket.listen(BACKLOG)?.into_std()
        });
        Ok(bound.map_err(|error| transport::BindError::new(self.listen.to_string(), error))?)
    }
}

/// Returns the advertise address that the operator gave with this start or an earlier one.
fn configured_advertise_addr<'a>(config: &'a NodeConfig, saved: &'a SavedState) -> Option<&'a str> {
    if let Some(addr) = config.advertise_addr.as_ref().or(saved.advertise_interface.as_ref()) {
        return Some(addr);
    }
    if saved.advertise_addr.is_empty() || saved.advertise_guessed {
        return None;
    }
    Some(&saved.advertise_addr)
}

/// Widens a wildcard listen address to `[::]`, which includes IPv4, if the advertise address is
/// IPv6.
fn listen_addr_for(listen: SocketAddr, advertise: &str) -> SocketAddr {
    let is_v6 = advertise.parse().is_ok_and(|addr: SocketAddr| addr.is_ipv6());
    if listen.ip().is_unspecified() && is_v6 {
        SocketAddr::from((Ipv6Addr::UNSPECIFIED, listen.port()))
    } else {
        listen
    }
}

fn bad_address(addr: &str, why: &str) -> NodeError {
    NodeError::Address { flag: "--advertise-addr", value: addr.to_owned(), why: why.to_owned() }
}

/// Resolves `NAME:PORT` to the first address of that interface, preferring IPv4.
fn resolve_interface(named: &str) -> Option<String> {
    let (name, port) = named.rsplit_once(':')?;
    let ip = fixed_addresses()
        .into_iter()
        .filter(|interface| interface.name == name && !interface.is_link_local())
        .map(|interface| interface.ip())
        .min_by_key(IpAddr::is_ipv6)?;
    Some(SocketAddr::new(ip, port.parse().ok()?).to_string())
}

/// Validates an advertise address, and appends `port` if it has none.
fn with_port(addr: &str, port: u16) -> Result<String, NodeError> {
    let bad = |why: &str| bad_address(addr, why);

    if addr.contains('/') {
        return Err(bad("expected HOST or HOST:PORT, without a prefix length or a scheme"));
    }

    let ip = types::network::parse_host_ip(addr).map(|ip| SocketAddr::new(ip, port));
    if let Some(numeric) = ip.or_else(|| addr.parse().ok()) {
        return if numeric.ip().is_unspecified() {
            Err(bad("others cannot reach an unspecified address; give the machine's own"))
        } else {
            Ok(numeric.to_string())
        };
    }

    match addr.rsplit_once(':') {
        Some((host, digits)) if !host.is_empty() && digits.parse::<u16>().is_ok() => {
            Ok(addr.to_owned())
        }
        Some(_) => Err(bad("expected HOST or HOST:PORT")),
        None if addr.is_empty() => Err(bad("expected HOST or HOST:PORT")),
        None => Ok(format!("{addr}:{port}")),
    }
}

/// Detects the source address of packets to the other managers. Without a route, falls back to the
/// previous address or to the machine's only address.
fn detect_address(
    listen: SocketAddr,
    given_manager: Option<&str>,
    saved: &SavedState,
) -> Result<String, NodeError> {
    if !listen.ip().is_unspecified() {
        return Ok(listen.to_string());
    }

    // Skip host names, because DNS may not be available yet.
    let is_other =
        |addr: &&String| **addr != saved.advertise_addr && addr.parse::<SocketAddr>().is_ok();
    // A route of its own says more than the default route, which also leads to a manager that has
    // detected its public address by mistake.
    let by_default_route = source_address(EXTERNAL_ADDR);
    let lacks_own_route = |addr: &&String| {
        source_address(addr.as_str()).is_none_or(|source| Some(source) == by_default_route)
    };
    let others = saved.managers.values().filter(is_other);
    let saved_manager = others.min_by_key(lacks_own_route).map(String::as_str);
    let destination = given_manager.or(saved_manager).unwrap_or(EXTERNAL_ADDR);

    let local = match source_address(destination) {
        None if !saved.advertise_addr.is_empty() => return Ok(saved.advertise_addr.clone()),
        None => by_default_route.map_or_else(only_address, Ok)?,
        Some(local) => local,
    };
    Ok(SocketAddr::new(local, listen.port()).to_string())
}

/// Returns the source address of packets to `addr`, if there is a route.
fn source_address(addr: impl ToSocketAddrs) -> Option<IpAddr> {
    addr.to_socket_addrs().ok()?.find_map(|addr| {
        let any: IpAddr = match addr {
            SocketAddr::V4(_) => Ipv4Addr::UNSPECIFIED.into(),
            SocketAddr::V6(_) => Ipv6Addr::UNSPECIFIED.into(),
        };
        let socket = UdpSocket::bind((any, 0)).ok()?;
        // Connecting a UDP socket selects a route without sending a packet.
        socket.connect(addr).ok()?;
        Some(socket.local_addr().ok()?.ip())
    })
}

/// Returns the machine's address if it is on exactly one network.
fn only_address() -> Result<IpAddr, NodeError> {
    let routes = std::fs::read_to_string(ROUTES).unwrap_or_default();
    let found: BTreeSet<IpAddr> = neighbours(&routes)
        .filter_map(|neighbour| source_address((neighbour, 9)))
        .filter(|addr| !addr.is_loopback())
        .collect();

    match found.first() {
        Some(only) if found.len() == 1 => Ok(*only),
        _ => Err(NodeError::NoAddress { found: found.iter().map(IpAddr::to_string).collect() }),
    }
}

/// Returns one address in each directly connected network of the routing table. Docker's bridges
/// are skipped, because other nodes cannot reach them.
fn neighbours(routes: &str) -> impl Iterator<Item = Ipv4Addr> {
    routes.lines().skip(1).filter_map(|line| {
        let fields: Vec<_> = line.split_ascii_whitespace().collect();

        // The kernel prints the address in network byte order, as a native integer.
        let octets = |field: usize| {
            let number = u32::from_str_radix(fields.get(field)?, 16).ok()?;
            Some(number.to_ne_bytes())
        };
        let [a, b, c, d] = octets(1)?;
        let gateway = octets(2)?;

        let is_direct = gateway == [0; 4] && !fields.first()?.starts_with("docker");
        // Avoid the network address.
        is_direct.then(|| Ipv4Addr::new(a, b, c, d | 1))
    })
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;
    use std::path::PathBuf;
    use std::sync::Arc;

    use executor_sim::{SimConfig, SimExecutor};
    use types::node::Availability;

    use super::*;
    use crate::config::ExecutorSettings;

    #[test]
    fn advertise_address_defaults_to_the_listen_port() {
        assert_eq!(with_port("10.0.0.1", 2377).unwrap(), "10.0.0.1:2377");
        assert_eq!(with_port("10.0.0.1:99", 2377).unwrap(), "10.0.0.1:99");
        assert_eq!(with_port("fd00::1", 2377).unwrap(), "[fd00::1]:2377");
        assert_eq!(with_port("manager", 1).unwrap(), "manager:1");
        assert!(with_port("manager:x", 2377).is_err());
    }

    #[test]
    fn rejects_an_unspecified_advertise_address() {
        for nowhere in ["0.0.0.0:2377", "0.0.0.0", "[::]:2377", "::"] {
            let error = with_port(nowhere, 2377).unwrap_err().to_string();
            assert!(error.contains("unspecified"), "{nowhere}: {error}");
        }
    }

    #[test]
    fn ipv6_advertise_address_selects_an_ipv6_listener_by_default() {
        let mut config = NodeConfig {
            state_dir: PathBuf::new(),
            listen_addr: None,
            advertise_addr: Some("fd00::1".to_owned()),
            control_socket: PathBuf::new(),
            executor: Arc::new(SimExecutor::new(SimConfig::default())),
            plane: Arc::default(),
            runner: ExecutorSettings::default(),
            hostname: None,
            labels: BTreeMap::new(),
            availability: Availability::Active,
            start: Start::Init,
            unlock_key: None,
            metrics_addr: None,
            managers: Vec::new(),
            address_pool: None,
            data_path: crate::DataPathOptions::default(),
            reboot: crate::RebootOptions::default(),
        };
        let resolved = Addresses::resolve(&config, &SavedState::default()).unwrap();
        assert_eq!(resolved.advertise, "[fd00::1]:2377");
        assert_eq!(resolved.listen.to_string(), "[::]:2377");
        let asked = SocketAddr::from(([0, 0, 0, 0], 99));
        config.listen_addr = Some(asked);
        let resolved = Addresses::resolve(&config, &SavedState::default()).unwrap();
        assert_eq!(resolved.listen, asked);
        config.listen_addr = Some(SocketAddr::from(([0, 0, 0, 0], 0)));
        let refusal = Addresses::resolve(&config, &SavedState::default()).unwrap_err();
        assert!(refusal.to_string().contains("port 0"), "{refusal}");
    }

    #[test]
    fn a_specified_listen_address_is_advertised() {
        let listen = "127.0.0.3:2377".parse().unwrap();
        let own = detect_address(listen, None, &SavedState::default());
        assert_eq!(own.unwrap(), "127.0.0.3:2377");
    }

    #[test]
    fn detects_the_address_again_unless_there_is_no_route() {
        let everywhere = "0.0.0.0:2377".parse().unwrap();
        let saved = |other: &str| SavedState {
            advertise_addr: "192.0.2.7:2377".into(),
            managers: [("n2".to_owned(), other.to_owned())].into(),
            ..SavedState::default()
        };
        let now = detect_address(everywhere, None, &saved("127.0.0.9:2377"));
        assert_eq!(now.unwrap(), "127.0.0.1:2377");
        // Connecting to the broadcast address fails, as if there were no route.
        let without_route = detect_address(everywhere, None, &saved("255.255.255.255:2377"));
        assert_eq!(without_route.unwrap(), "192.0.2.7:2377");
    }

    #[test]
    fn joining_over_ipv6_advertises_and_listens_on_ipv6() {
        if UdpSocket::bind("[::1]:0").is_err() {
            test_skip::skip("needs IPv6");
            return;
        }
        let everywhere = "0.0.0.0:2377".parse().unwrap();
        let own = detect_address(everywhere, Some("[::1]:2377"), &SavedState::default()).unwrap();
        assert_eq!(own, "[::1]:2377");
        assert_eq!(listen_addr_for(everywhere, &own).to_string(), "[::]:2377");
        assert_eq!(listen_addr_for(everywhere, "192.0.2.7:2377"), everywhere);
    }

    #[test]
    fn finds_directly_connected_networks_except_docker_bridges() {
        let number = |addr: [u8; 4]| format!("{:08X}", u32::from_ne_bytes(addr));
        let row = |name: &str, to, through| {
            let (to, through) = (number(to), number(through));
            format!("{name}\t{to}\t{through}\t0001\t0\t0\t0\t00FFFFFF\t0\t0\t0\n")
        };
        let routes = [
            "Iface\tDestination\tGateway\n".to_owned(),
            row("eth0", [192, 168, 7, 0], [0; 4]),
            row("eth0", [10, 0, 0, 0], [192, 168, 7, 1]),
            row("docker0", [172, 17, 0, 0], [0; 4]),
        ];
        let found: Vec<_> = neighbours(&routes.concat()).collect();
        assert_eq!(found, [Ipv4Addr::new(192, 168, 7, 1)]);
    }
}
