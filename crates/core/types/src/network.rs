//! Networks and attachments to them.

use std::net::{IpAddr, Ipv4Addr};
use std::sync::Arc;

use crate::id::NetworkId;
use crate::meta::{Annotations, Driver, Labels, Meta};

/// The predefined networks of every node. The cluster allocates nothing for them.
pub const NODE_NETWORKS: [&str; 3] = ["bridge", "host", "none"];

/// The driver of networks that span nodes.
pub const OVERLAY: &str = "overlay";

/// Name of the network of the routing mesh.
pub const INGRESS: &str = "ingress";

/// Docker's driver option for the VXLAN network identifier (VNI).
pub const VNI_OPTION: &str = "com.docker.network.driver.overlay.vxlanid_list";

/// Docker's driver option for the MTU.
pub const MTU_OPTION: &str = "com.docker.network.driver.mtu";

/// Driver option that encrypts a network; Docker's name. As in Docker, any value turns it on.
pub const ENCRYPTED_OPTION: &str = "encrypted";

/// The only driver option of a task's network that has an effect: sysctls of its interface.
pub const SYSCTLS_OPTION: &str = "com.docker.network.endpoint.sysctls";

/// The default MTU: 1,500 bytes less 50 for VXLAN.
pub const MTU_DEFAULT: u16 = 1_450;

/// The user-defined part of a network.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct NetworkSpec {
    /// Name and labels.
    pub annotations: Annotations,
    /// Driver; `None` is overlay.
    pub driver: Option<Driver>,
    /// Has IPv6 addresses too.
    pub ipv6_enabled: bool,
    /// Whether the network has no external connectivity.
    pub internal: bool,
    /// Address management.
    pub ipam: Option<IpamOptions>,
    /// Containers of `docker run` may attach.
    pub attachable: bool,
    /// Whether this is the network of the routing mesh.
    pub ingress: bool,
    /// The node-local network from which the configuration is copied.
    pub config_from: Option<String>,
}

impl NetworkSpec {
    /// Whether it has the option [`ENCRYPTED_OPTION`].
    pub fn is_encrypted(&self) -> bool {
        let driver = self.driver.as_ref();
        driver.is_some_and(|driver| driver.options.contains_key(ENCRYPTED_OPTION))
    }
}

/// Address management of a network.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct IpamOptions {
    /// Driver; `None` is the default one.
    pub driver: Option<Driver>,
    /// Subnets.
    pub configs: Vec<IpamConfig>,
}

/// A subnet.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct IpamConfig {
    /// Address family.
    pub family: IpFamily,
    /// Subnet in CIDR notation.
    pub subnet: String,
    /// The range within the subnet from which addresses are allocated.
    pub range: String,
    /// Gateway.
    pub gateway: String,
    /// Reserved addresses, by name.
    pub reserved: Labels,
}

impl IpamConfig {
    /// Returns whether the subnet is in IPv6 notation. Clients do not set the family.
    pub fn is_ipv6(&self) -> bool {
        self.subnet.contains(':')
    }
}

/// Address family. Numbers are SwarmKit's.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum IpFamily {
    /// Unspecified.
    #[default]
    Unknown,
    /// IPv4.
    V4,
    /// IPv6.
    V6,
}

/// A network.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Network {
    /// Id.
    pub id: NetworkId,
    /// Version and timestamps.
    pub meta: Meta,
    /// The user-defined part.
    pub spec: NetworkSpec,
    /// The allocated driver options, which nodes use.
    pub driver_state: Option<Driver>,
    /// Addresses as allocated.
    pub ipam: Option<IpamOptions>,
    /// Removal has begun.
    pub pending_delete: bool,
}

impl Network {
    /// Returns the VXLAN network identifier, or `None` if this is not an overlay network.
    pub fn vni(&self) -> Option<u32> {
        self.option(VNI_OPTION)?.parse().ok()
    }

    /// Returns the MTU in bytes.
    pub fn mtu(&self) -> u16 {
        let asked = self.option(MTU_OPTION).and_then(|text| text.parse().ok());
        asked.unwrap_or(MTU_DEFAULT)
    }

    /// Returns the allocated subnet and gateway.
    pub fn subnet(&self) -> Option<&IpamConfig> {
        self.ipam.as_ref()?.configs.first()
    }

    fn option(&self, name: &str) -> Option<&str> {
        let driver = self.driver_state.as_ref()?;
        let options = (driver.name == OVERLAY).then_some(&driver.options)?;
        options.get(name).map(String::as_str)
    }
}

/// Parses an IPv4 address and drops its prefix length, as in `10.0.0.5/24`.
pub fn ipv4_without_prefix(text: &str) -> Option<Ipv4Addr> {
    let (address, _) = text.split_once('/').unwrap_or((text, ""));
    match address.parse().ok()? {
        IpAddr::V4(address) => Some(address),
        IpAddr::V6(_) => None,
    }
}

/// Parses a host that is an IP address. An IPv6 address may be in brackets, as before a port.
pub fn parse_host_ip(text: &str) -> Option<IpAddr> {
    match text.strip_prefix('[') {
        Some(rest) => rest.strip_suffix(']')?.parse().ok().map(IpAddr::V6),
        None => text.parse().ok(),
    }
}

/// A request to attach to a network.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct NetworkAttachmentConfig {
    /// Network, by id or name.
    pub target: String,
    /// DNS aliases on that network.
    pub aliases: Vec<String>,
    /// Requested static addresses.
    pub addresses: Vec<String>,
    /// Options for the driver.
    pub driver_attachment_opts: Labels,
}

/// An attachment as allocated.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct NetworkAttachment {
    /// The network, shared with the cluster state.
    pub network: Arc<Network>,
    /// Addresses in CIDR notation.
    pub addresses: Vec<String>,
    /// DNS aliases on that network.
    pub aliases: Vec<String>,
    /// Options for the driver.
    pub driver_attachment_opts: Labels,
}
