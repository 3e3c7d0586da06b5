//! How the traffic between tasks reaches a node, and whether it is encrypted with WireGuard.

use std::net::{IpAddr, Ipv4Addr};

use crate::{Capability, Node, NodeId, NodeState, Timestamp};

/// What a node needs to list [`Capability::Encryption`].
pub const REQUIREMENTS: &str =
    "swarmd with Docker, wireguard-tools, and wireguard-go if the kernel has no WireGuard";

/// The metadata key under which a joining machine with overlay networks says whether it can
/// encrypt, as `true` or `false`.
pub const CAN_ENCRYPT_KEY: &str = "swarm-can-encrypt";

/// The metadata key under which a manager of an encrypted cluster tells a joining machine its
/// WireGuard endpoint: the caller's address as the manager sees it, with the cluster's port.
pub const ENDPOINT_KEY: &str = "swarm-wireguard-endpoint";

/// The metadata key with which that machine asks the manager to send [`PROBE`] to that endpoint.
pub const PROBE_KEY: &str = "swarm-wireguard-probe";

/// The datagram that shows a joining machine that its WireGuard port is open.
pub const PROBE: &[u8] = b"swarmd port probe";

/// The beginning of the engine version that a simulated node reports.
pub const SIMULATED_VERSION_PREFIX: &str = "sim-";

/// The maximum number of interfaces, and of addresses, that are stored per node.
pub const LINKS_MAX: usize = 32;

/// The node label with further addresses or subnets from which the node's packets arrive,
/// separated by commas.
pub const SOURCES_LABEL: &str = "swarmd.data-path-sources";

/// Whether all networks and the routing mesh are encrypted.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum TrafficEncryption {
    /// Only networks with the option `encrypted` are encrypted.
    #[default]
    Off,
    /// As `Off`, until every node reaches every other one through WireGuard.
    Preparing,
    /// All traffic is encrypted.
    On,
}

/// A WireGuard public key.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct PublicKey(pub [u8; 32]);

/// What the cluster stores about the data path of a node.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct DataPath {
    /// The address that its operator chose. Without one, the address that managers see is used.
    pub addr: Option<IpAddr>,
    /// Whether the cluster encrypts all traffic, because scheduler filters see only the node. For a
    /// node that can encrypt, it is set by the node's first report after encryption was turned on,
    /// so it also tells whether the node has learned of that.
    pub must_encrypt: bool,
    /// The node's WireGuard interface; `None` unless the interface is up.
    pub tunnel: Option<Box<Tunnel>>,
    /// The node's interfaces and addresses; `None` until the node has reported them.
    pub links: Option<Box<Links>>,
}

/// The machine's own interfaces and addresses, without those of containers.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Links {
    /// Interface names.
    pub interfaces: Vec<String>,
    /// IPv4 and IPv6 addresses.
    pub addresses: Vec<IpAddr>,
}

/// What a node reports about its data path.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct DataPathReport {
    /// See [`DataPath::addr`].
    pub addr: Option<IpAddr>,
    /// The node's WireGuard interface, if it has one.
    pub tunnel: Option<TunnelReport>,
    /// See [`DataPath::links`].
    pub links: Option<Links>,
}

/// The WireGuard interface of a node.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Tunnel {
    /// Its address inside WireGuard.
    pub address: Ipv4Addr,
    /// The key that peers accept.
    pub key: PublicKey,
    /// When that key was published.
    pub key_since: Timestamp,
    /// The generation of the key. The key is due for rotation once the cluster's generation is
    /// higher.
    pub generation: u64,
    /// Whether the node uses `wireguard-go` instead of the kernel module.
    pub is_userspace: bool,
    /// Whether it has reached all other nodes while the cluster prepares to encrypt.
    pub is_ready: bool,
}

/// What a node reports about its WireGuard interface.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct TunnelReport {
    /// The key in use.
    pub key: PublicKey,
    /// The node's next key. The node switches to it as soon as the managers have published it.
    pub next_key: Option<PublicKey>,
    /// See [`Tunnel::is_userspace`].
    pub is_userspace: bool,
    /// The peers that answer. Empty unless the cluster prepares to encrypt.
    pub answering: Vec<NodeId>,
    /// Whether the node waits for the managers to act on this report, and so repeats it.
    pub is_pending: bool,
}

/// The UDP port of WireGuard in a cluster with this data path port.
pub fn wireguard_port(data_path_port: u16) -> u16 {
    data_path_port.saturating_add(1)
}

impl Node {
    /// Where other nodes send the traffic of its tasks.
    pub fn data_path_ip(&self) -> Option<IpAddr> {
        let ip = self.data_path.addr.or_else(|| self.status.ip());
        ip.map(|ip| ip.to_canonical())
    }

    /// Returns whether the node reports that it can encrypt traffic.
    pub fn can_encrypt(&self) -> bool {
        self.has(Capability::Encryption)
    }

    /// In a cluster that encrypts all traffic, returns whether this node may not know that. Its
    /// containers run on without the daemon, and keep sending cleartext.
    pub fn may_have_missed_encryption(&self) -> bool {
        match self.status.state {
            NodeState::Ready => false,
            _ if self.can_encrypt() => !self.data_path.must_encrypt,
            // Such a node confirms nothing. It leaves its networks only while it is connected.
            state => state == NodeState::Down && self.carries_networks(),
        }
    }

    /// Returns whether the node reports that it can run tasks on overlay networks.
    pub fn carries_networks(&self) -> bool {
        self.has(Capability::OverlayNetworks)
    }

    /// Returns whether the node sends packets on overlay networks, which a simulated one does not.
    pub fn sends_traffic(&self) -> bool {
        let version = self.description.as_ref().map(|description| &description.engine.version);
        self.carries_networks()
            && !version.is_some_and(|version| version.starts_with(SIMULATED_VERSION_PREFIX))
    }

    /// Returns whether the node reports that the routing mesh cannot reach its tasks.
    pub fn blocks_mesh(&self) -> bool {
        self.has(Capability::BlockedMesh)
    }
}
