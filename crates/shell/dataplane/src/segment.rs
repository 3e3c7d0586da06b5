//! One network in this node's kernel: a namespace with a bridge, a VXLAN device, and a veth pair
//! for each task.
//!
//! ```text
//! container ── veth pair ──┐
//! container ── veth pair ── bridge ── VXLAN device ── underlay ── other nodes
//! ```
//!
//! The bridge has the gateway address, at which the DNS server listens, and the virtual IPs, which
//! nftables balances over the tasks. The *underlay* is the machines' own network, or WireGuard.
//!
//! A [`Segment`] remembers what it has applied. It clears each such record before it changes the
//! kernel, so the call after a failure assumes nothing. See `design/networks.md`.

use std::collections::BTreeSet;
use std::io;
use std::mem::discriminant;
use std::net::{IpAddr, Ipv4Addr, SocketAddrV4, TcpListener, UdpSocket};
use std::sync::Arc;

use overlay::{Directory, Underlay};
use socket2::{Domain, Socket, Type};
use types::dual_stack::DualStack;
use types::network::IpamConfig;
use types::{Network, NodeId, Subnet};

use crate::conntrack::Attempts;
use crate::family::Family;
use crate::host::{DNS_PORT, set_sysctl};
use crate::namespace::{CommandError, Namespace, Tool, ensure_wireguard_namespace, on_own_thread};
use crate::script::{BRIDGE, Changes, Forwarding, Services, mac, rules};
use crate::{conntrack, mtu, return_path};

/// The prefix of swarmd's namespaces.
const PREFIX: &str = "swarmd-";

/// The prefix of the bridge's end of a veth pair.
const OUTER: &str = "so";

/// The prefix of the container's end.
const INNER: &str = "si";

/// The number of characters of an endpoint's ID in the names of its veth pair.
const ENDPOINT_CHARS: usize = 12;

/// The TCP backlog of the DNS server, as in the standard library.
const DNS_BACKLOG: i32 = 128;

/// The sysctls of each namespace.
const SETTINGS: [(&str, &str); 5] = [
    ("ipv4/ip_forward", "1"),
    ("ipv4/conf/all/rp_filter", "0"),
    ("ipv4/conf/default/rp_filter", "0"),
    // Redirects would make clients bypass the virtual IP.
    ("ipv4/conf/all/send_redirects", "0"),
    ("ipv4/conf/default/send_redirects", "0"),
];

/// The interface names of a task's veth pair.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Port {
    /// Its end on the bridge.
    pub(crate) outer: String,
    /// Its end in the container, until the engine renames it.
    pub(crate) inner: String,
}

/// A network on this node.
#[derive(Debug, Clone)]
pub(crate) struct Segment {
    namespace: Namespace,
    vni: u32,
    device: String,
    /// The applied underlay, or `None` if unknown.
    underlay: Option<Underlay>,
    /// The applied [`mtu::path_mtu`], or `None` if unknown.
    path_mtu: Option<u16>,
    gateway: Ipv4Addr,
    /// The applied entries, or `None` if they must be read from the kernel.
    forwarding: Option<Forwarding>,
    rules: String,
    /// The applied backends, or `None` if unknown.
    backends: Option<Backends>,
}

/// The pairs of a virtual IP and a task that serves it.
type Backends = BTreeSet<(IpAddr, IpAddr)>;

/// The virtual IPs of one address family.
struct FamilyServices {
    family: Family,
    services: Services,
}

/// The sockets of a network's DNS server.
#[derive(Debug)]
pub(crate) struct DnsSockets {
    pub(crate) udp: UdpSocket,
    pub(crate) tcp: TcpListener,
}

/// Returns the gateway address of a subnet, and its prefix length.
fn parse_gateway(subnet: Option<&IpamConfig>) -> Option<(Ipv4Addr, u8)> {
    let config = subnet?;
    let subnet: Subnet = config.subnet.parse().ok()?;
    Some((config.gateway.parse().ok()?, subnet.prefix_len()))
}

pub(crate) fn device_of(vni: u32) -> String {
    format!("vx{vni}")
}

/// The VXLAN device of a network whose packets go through WireGuard.
fn encrypted_device_of(vni: u32) -> String {
    format!("wx{vni}")
}

/// Creates a VXLAN device from the namespace in which its socket must live.
pub(crate) async fn add_vxlan(script: String, is_encrypted: bool) -> Result<(), CommandError> {
    let add = move || Tool::Ip.script(&script);
    if is_encrypted {
        ensure_wireguard_namespace().await?.within(add).await
    } else {
        on_own_thread(add).await
    }
}

pub(crate) fn namespace_of(vni: u32) -> Namespace {
    Namespace::named(&format!("{PREFIX}{vni}"))
}

impl Segment {
    /// Adopts the segment of an earlier process, or creates it.
    pub(crate) async fn open(directory: &Directory) -> Result<Self, CommandError> {
        let network = &directory.network;
        let name = &network.spec.annotations.name;
        let unusable = || CommandError::Io(io::Error::other(format!("{name} has no subnet")));
        let vni = network.vni().ok_or_else(unusable)?;
        let (gateway, prefix_len) = parse_gateway(network.subnet()).ok_or_else(unusable)?;

        let segment = Self {
            namespace: namespace_of(vni),
            vni,
            device: device_of(vni),
            underlay: None,
            path_mtu: None,
            gateway,
            forwarding: None,
            rules: String::new(),
            backends: None,
        };

        if segment.namespace.exists() {
            if segment.is_complete(format!("{gateway}/{prefix_len}")).await? {
                return Ok(segment);
            }
            segment.namespace.remove(segment.device.clone()).await;
        }

        if let Err(error) = segment.create(prefix_len, network).await {
            segment.close().await;
            return Err(error);
        }
        Ok(segment)
    }

    /// Whether the gateway address exists, which is the last step of creation.
    async fn is_complete(&self, gateway_cidr: String) -> Result<bool, CommandError> {
        let check = || Tool::Ip.run(&["-4", "-o", "addr", "show"]);
        match self.namespace.within(check).await {
            Ok(addresses) => Ok(addresses.split_whitespace().any(|word| word == gateway_cidr)),
            Err(error) if is_invalid_namespace(&error) => Ok(false),
            Err(error) => Err(error),
        }
    }

    async fn create(&self, prefix_len: u8, network: &Network) -> Result<(), CommandError> {
        let name = self.namespace.name().to_owned();
        on_own_thread(move || Tool::Ip.run(&["netns", "add", &name])).await?;

        let mtu = network.mtu();
        let bridge = format!(
            "link set lo up\n\
             link add {BRIDGE} address {} type bridge mcast_snooping 0\n\
             link set {BRIDGE} mtu {mtu} up\n",
            mac(self.gateway)
        );
        let gateway = self.gateway;
        let dual_stack = network.dual_stack();
        let host_filter = return_path::bridge_filter();

        let prepare = move || {
            return_path::install(gateway, prefix_len, host_filter.as_deref())?;
            for (setting, value) in SETTINGS {
                set_sysctl(setting, value)?;
            }

            Tool::Ip.script(&bridge)?;
            if let Some(dual_stack) = dual_stack {
                add_ipv6(gateway, dual_stack)?;
            }
            Tool::Ip.script(&format!("addr add {gateway}/{prefix_len} dev {BRIDGE}\n"))
        };
        self.namespace.within(prepare).await
    }

    /// Connects the bridge to the plain or the encrypted VXLAN device, as the underlay requires. A
    /// device of the other kind is removed first.
    async fn connect(
        &mut self,
        directory: &Directory,
        underlay: &Underlay,
    ) -> Result<(), CommandError> {
        let is_encrypted = underlay.is_encrypted();
        let family = family_of(underlay);
        let vni = self.vni;
        let (device, other_device) = if is_encrypted {
            (encrypted_device_of(vni), device_of(vni))
        } else {
            (device_of(vni), encrypted_device_of(vni))
        };
        self.device = device.clone();
        self.forwarding = None;

        let wanted = device.clone();
        let has_device = self
            .namespace
            .within(move || remove_unfit_devices(&wanted, &other_device, family))
            .await?;
        if !has_device {
            let mtu = directory.network.mtu();
            let port = directory.vxlan_port;
            let vxlan = format!(
                "link add {device} netns {} mtu {mtu} \
                 type vxlan id {vni} dstport {port} nolearning proxy{}\n",
                self.namespace.name(),
                family.vxlan_options()
            );
            add_vxlan(vxlan, is_encrypted).await?;
        }

        let connect = move || {
            Tool::Ip.script(&format!("link set {device} master {BRIDGE} up\n"))?;
            Tool::Bridge.script(&format!("link set dev {device} learning off\n"))
        };
        self.namespace.within(connect).await
    }

    /// Whether this underlay and path MTU are the applied ones.
    pub(crate) fn uses(&self, underlay: &Underlay, path_mtu: u16) -> bool {
        self.underlay.as_ref() == Some(underlay) && self.path_mtu == Some(path_mtu)
    }

    /// Fits the network's packets to the path between the nodes.
    pub(crate) async fn fit(
        &mut self,
        network: &Arc<Network>,
        path_mtu: u16,
    ) -> Result<(), CommandError> {
        if self.path_mtu.take() != Some(path_mtu) {
            let network = network.clone();
            let fit = move || mtu::fit(&network, path_mtu);
            self.namespace.within(fit).await?;
        }
        self.path_mtu = Some(path_mtu);
        Ok(())
    }

    /// Reconciles the segment with a directory. After a failure, the next call rereads the kernel.
    pub(crate) async fn apply(
        &mut self,
        directory: &Arc<Directory>,
        node: NodeId,
        underlay: &Underlay,
    ) -> Result<(), CommandError> {
        let has_same_kind = self
            .underlay
            .take()
            .is_some_and(|applied| discriminant(&applied) == discriminant(underlay));
        if !has_same_kind {
            self.connect(directory, underlay).await?;
        }

        // Work out the changes to the peers and the virtual IPs.
        let wanted = Forwarding::wanted(directory, node, underlay);
        let was_known = self.forwarding.is_some();
        let mut applied = match self.forwarding.take() {
            Some(applied) => applied,
            None => self.read_forwarding().await?,
        };
        let removals = applied.removals(&wanted, &self.device);
        if !was_known {
            // A peer may be only partly programmed, so add all of them again.
            applied.peers.clear();
        }
        let additions = applied.additions(&wanted, &self.device);
        let with_new_peers = (!additions.bridge.is_empty()).then(|| wanted.clone());

        // Work out the changes to load balancing.
        let tables = services_by_family(&wanted, directory, node);
        let rules: String =
            tables.iter().map(|table| rules(&table.services, table.family)).collect();
        let changed_rules = (rules != self.rules).then(|| rules.clone());
        self.rules.clear();
        let backends = backends_of(&tables);
        let has_lost_backend = self.backends.take().is_none_or(|old| !old.is_subset(&backends));

        let program = move || {
            // A new peer may have taken over the address of a local container.
            if let Some(wanted) = with_new_peers {
                let shown = Tool::Bridge.run(&["fdb", "show"])?;
                Tool::Ip.try_script(&wanted.fence(&shown));
            }
            apply_changes(&removals, &additions)?;
            if let Some(rules) = changed_rules {
                install_rules(&rules, &tables)?;
            }
            Ok(if has_lost_backend { stale_attempts(&tables) } else { Vec::new() })
        };
        for attempts in self.namespace.within(program).await? {
            attempts.forget();
        }

        self.forwarding = Some(wanted);
        self.rules = rules;
        self.backends = Some(backends);
        self.underlay = Some(underlay.clone());
        Ok(())
    }

    async fn read_forwarding(&self) -> Result<Forwarding, CommandError> {
        let device = self.device.clone();
        let read = move || {
            let forwarding = Tool::Bridge.run(&["fdb", "show", "dev", &device])?;
            Ok(Forwarding::read(&forwarding, &bridge_addresses()?))
        };
        self.namespace.within(read).await
    }

    /// Whether a container still has a port here.
    pub(crate) async fn is_in_use(&self) -> bool {
        self.namespace.is_in_use().await
    }

    /// Removes the network from this node. Its sockets must be closed.
    pub(crate) async fn close(self) {
        self.namespace.remove(device_of(self.vni)).await;
    }
}

/// Removes the VXLAN device `other` from the current namespace, and also `wanted` if it has the
/// wrong family. Returns whether `wanted` exists afterwards.
fn remove_unfit_devices(wanted: &str, other: &str, family: Family) -> Result<bool, CommandError> {
    let links = Tool::Ip.run(&["-o", "link", "show"])?;
    if links.contains(&format!(": {other}")) {
        Tool::Ip.run(&["link", "del", other])?;
    }

    let Ok(shown) = Tool::Ip.run(&["-d", "link", "show", "dev", wanted]) else {
        return Ok(false);
    };
    if Family::of_vxlan(&shown) != family {
        Tool::Ip.run(&["link", "del", wanted])?;
        return Ok(false);
    }
    Ok(true)
}

/// The family in which the VXLAN packets of an underlay travel.
pub(crate) fn family_of(underlay: &Underlay) -> Family {
    match underlay {
        Underlay::PlainIpv6 => Family::V6,
        Underlay::Plain | Underlay::Encrypted(_) => Family::V4,
    }
}

/// Configures IPv6 on the bridge in the current namespace, which must be new.
fn add_ipv6(gateway: Ipv4Addr, dual: DualStack) -> Result<(), CommandError> {
    return_path::install_ipv6(gateway, dual.subnet())?;
    set_sysctl("ipv6/conf/all/disable_ipv6", "0")?;
    set_sysctl("ipv6/conf/all/forwarding", "1")?;

    let cidr = dual.cidr_of(gateway).unwrap_or_default();
    Tool::Ip6.script(&format!("addr add {cidr} dev {BRIDGE} nodad\n"))
}

fn services_by_family(
    wanted: &Forwarding,
    directory: &Directory,
    node: NodeId,
) -> Vec<FamilyServices> {
    let families: &[Family] =
        if wanted.dual_stack.is_some() { &[Family::V4, Family::V6] } else { &[Family::V4] };
    families
        .iter()
        .map(|&family| FamilyServices {
            family,
            services: wanted.services(directory, node, family),
        })
        .collect()
}

/// Replaces the load balancing rules in the current namespace.
fn install_rules(rules: &str, tables: &[FamilyServices]) -> Result<(), CommandError> {
    Tool::Nft.script(rules)?;
    return_path::translate_outside_window()?;

    for table in tables {
        forget_udp_flows(table.family, &table.services);
    }
    Ok(())
}

/// Deletes the UDP flows that lead to tasks which do not serve any more.
fn forget_udp_flows(family: Family, services: &Services) {
    conntrack::forget(family, |flow| {
        let serving = services.get(&flow.original.ip());
        serving.is_some_and(|serving| !serving.contains(&flow.target.ip()))
    });
}

/// Finds the unanswered TCP connection attempts that lead to tasks which do not serve any more.
/// Only virtual IPs use DNAT here, so an unknown destination is one that has lost its last task.
fn stale_attempts(tables: &[FamilyServices]) -> Vec<Attempts> {
    tables
        .iter()
        .filter_map(|table| {
            Attempts::find(table.family, |flow| {
                let serving = table.services.get(&flow.original.ip());
                serving.is_none_or(|serving| !serving.contains(&flow.target.ip()))
            })
        })
        .collect()
}

fn backends_of(tables: &[FamilyServices]) -> Backends {
    tables
        .iter()
        .flat_map(|table| &table.services)
        .flat_map(|(ip, tasks)| tasks.iter().map(move |task| (*ip, *task)))
        .collect()
}

/// Opens the DNS sockets in the namespace of an existing segment.
pub(crate) async fn dns_sockets(network: &Network) -> Result<DnsSockets, CommandError> {
    let unusable = || CommandError::Io(io::Error::other("the network has no subnet"));
    let (gateway, _) = parse_gateway(network.subnet()).ok_or_else(unusable)?;
    let namespace = namespace_of(network.vni().ok_or_else(unusable)?);
    let address = SocketAddrV4::new(gateway, DNS_PORT);

    let open = move || {
        let udp = bind_reusable(address, Type::DGRAM)?;
        let tcp = bind_reusable(address, Type::STREAM)?;
        tcp.listen(DNS_BACKLOG)?;
        Ok(DnsSockets { udp: udp.into(), tcp: tcp.into() })
    };
    namespace.within(open).await
}

/// Binds with `SO_REUSEPORT`, so that the daemon and the keep-alive process can overlap.
fn bind_reusable(address: SocketAddrV4, kind: Type) -> io::Result<Socket> {
    let socket = Socket::new(Domain::IPV4, kind, None)?;
    socket.set_reuse_address(kind == Type::STREAM)?;
    socket.set_reuse_port(true)?;
    socket.set_nonblocking(true)?;
    socket.bind(&address.into())?;
    Ok(socket)
}

/// Applies removals and then additions in the current namespace.
pub(crate) fn apply_changes(removals: &Changes, additions: &Changes) -> Result<(), CommandError> {
    Tool::Bridge.try_script(&removals.bridge);
    Tool::Ip.try_script(&removals.ip);
    Tool::Ip.script(&additions.ip)?;
    Tool::Bridge.script(&additions.bridge)
}

/// Whether a namespace path is a regular file, which an interrupted creation leaves behind.
fn is_invalid_namespace(error: &CommandError) -> bool {
    matches!(error, CommandError::Io(error) if error.raw_os_error() == Some(nix::libc::EINVAL))
}

fn bridge_addresses() -> Result<String, CommandError> {
    Tool::Ip.run(&["-4", "-o", "addr", "show", "dev", BRIDGE])
}

/// Creates a veth pair and connects it to a network's bridge.
pub(crate) async fn add_port(
    directory: &Directory,
    endpoint: &str,
    address: Ipv4Addr,
) -> Result<Port, CommandError> {
    let port = Port::of(endpoint);
    let namespace = namespace_of(directory.network.vni().unwrap_or_default());

    let Port { outer, inner } = port.clone();
    let name = namespace.name();
    let mtu = directory.network.mtu();
    let mac = mac(address);
    let script = format!(
        "link add {inner} address {mac} mtu {mtu} \
         type veth peer name {outer} netns {name} mtu {mtu}\n"
    );
    on_own_thread(move || Tool::Ip.script(&script)).await?;

    let connect = move || {
        Tool::Ip.script(&format!("link set {outer} master {BRIDGE} up\n"))?;
        // Hairpin mode lets a task reach itself through its virtual IP. Flooding would leak
        // packets.
        Tool::Bridge.script(&format!(
            "link set dev {outer} hairpin on flood off\n\
             fdb replace {mac} dev {outer} master static\n"
        ))
    };

    namespace.within(connect).await?;
    Ok(port)
}

/// Removes a port, unless it has already disappeared with its container.
pub(crate) async fn remove_port(endpoint: &str) {
    let Port { outer, inner } = Port::of(endpoint);
    let remove = move || Tool::Ip.run(&["link", "del", &inner]);
    if on_own_thread(remove).await.is_ok() {
        return;
    }

    // The inner end is not on the host, so look for the outer end in each network.
    for namespace in segment_namespaces() {
        let outer = outer.clone();
        let remove = move || Tool::Ip.run(&["link", "del", &outer]);
        if namespace.within(remove).await.is_ok() {
            return;
        }
    }
}

/// Removes the ports that the engine moved back to the host while the driver was not running. No
/// container may be starting during this call.
pub(crate) async fn remove_stray_ports() -> Result<(), CommandError> {
    let removal = |line: &str| {
        let (name, _) = line.split_whitespace().nth(1)?.split_once('@')?;
        let id = name.strip_prefix(INNER)?;
        let is_ours = id.len() == ENDPOINT_CHARS && id.bytes().all(|b| b.is_ascii_hexdigit());
        is_ours.then(|| format!("link del {name}\n"))
    };

    on_own_thread(move || {
        let links = Tool::Ip.run(&["-o", "link", "show", "type", "veth"])?;
        Tool::Ip.try_script(&links.lines().filter_map(removal).collect::<String>());
        Ok(())
    })
    .await
}

impl Port {
    /// Derives the names from an endpoint ID. Interface names are limited to 15 characters.
    fn of(endpoint: &str) -> Self {
        let short: String = endpoint.chars().take(ENDPOINT_CHARS).collect();
        Self { outer: format!("{OUTER}{short}"), inner: format!("{INNER}{short}") }
    }
}

impl Namespace {
    /// Whether a container still has a port in it.
    async fn is_in_use(&self) -> bool {
        let check = || Tool::Ip.run(&["-o", "link", "show", "master", BRIDGE]);
        match self.within(check).await {
            Ok(ports) => ports.contains(&format!(": {OUTER}")),
            // A missing bridge or an invalid namespace has no ports.
            Err(CommandError::Failed { .. }) => false,
            Err(error) => !is_invalid_namespace(&error),
        }
    }

    /// Removes the namespace. The VXLAN device goes first: a lingering socket or process would keep
    /// it alive, and prevent the network from being created again.
    pub(crate) async fn remove(&self, device: String) {
        let remove = move || {
            let encrypted = device.replacen("vx", "wx", 1);
            Tool::Ip.try_script(&format!("link del {device}\nlink del {encrypted}\n"));
            Ok(())
        };
        let _not_there = self.within(remove).await;

        let name = self.name().to_owned();
        let _not_there = on_own_thread(move || Tool::Ip.run(&["netns", "del", &name])).await;
    }
}

/// The namespaces of networks.
fn segment_namespaces() -> impl Iterator<Item = Namespace> {
    Namespace::all().into_iter().filter(|namespace| namespace.name().starts_with(PREFIX))
}

/// Removes all unused segments other than `vnis`. Returns whether none of the others remain.
pub(crate) async fn remove_others(vnis: &[u32]) -> bool {
    let mut is_clean = true;
    for namespace in segment_namespaces() {
        let Some(Ok(vni)) = namespace.name().strip_prefix(PREFIX).map(str::parse::<u32>) else {
            continue;
        };
        if vnis.contains(&vni) {
            continue;
        }

        if namespace.is_in_use().await {
            is_clean = false;
        } else {
            namespace.remove(device_of(vni)).await
        }
    }
    is_clean
}

/// Creates, programs and removes a segment, to check that the machine supports it.
pub(crate) async fn probe(directory: &Arc<Directory>, node: NodeId) -> Result<(), CommandError> {
    let mut segment = Segment::open(directory).await?;
    let applied = segment.apply(directory, node, &Underlay::Plain).await;
    segment.close().await;
    applied
}
