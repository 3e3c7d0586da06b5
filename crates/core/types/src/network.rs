//! Networks and attachments to them.

use std::net::{IpAddr, Ipv4Addr};
use std::sync::Arc;

use crate::id::NetworkId;
use crate::meta::{Annotations, Driver, Labels, Meta};

/// Networks that every node has by itself, by their names. They need nothing from the cluster.
pub const NODE_NETWORKS: [&str; 3] = ["bridge", "host", "none"];

/// The driver of networks that reach across nodes.
pub const OVERLAY: &str = "overlay";

/// Name of the network of the routing mesh.
pub const INGRESS: &str = "ingress";

/// Driver option with the number that tells a network from others on the wire (VNI); Docker's name.
pub const VNI_OPTION: &str = "com.docker.network.driver.overlay.vxlanid_list";

/// Driver option with the size of the largest packet in bytes; Docker's name.
pub const MTU_OPTION: &str = "com.docker.network.driver.mtu";

/// Driver option that encrypts a network; Docker's name. As in Docker, any value turns it on.
pub const ENCRYPTED_OPTION: &str = "encrypted";

/// What fits where machines send packets of 1,500 bytes: VXLAN takes 50 of them.
pub const MTU_DEFAULT: u16 = 1_450;

/// The same where VXLAN travels over IPv6, which takes 20 more.
pub const MTU_OVER_IPV6: u16 = 1_430;

/// What a leader of 0.1.0 says of an attachable network.
pub const OLD_LEADERS_REFUSAL: &str = "only tasks of services can be attached";

/// A network as declared.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct NetworkSpec {
    /// Name and labels.
    pub annotations: Annotations,
    /// Driver; `None` is overlay.
    pub driver: Option<Driver>,
    /// Has IPv6 addresses too.
    pub ipv6_enabled: bool,
    /// No way out.
    pub internal: bool,
    /// Address management.
    pub ipam: Option<IpamOptions>,
    /// Containers of `docker run` may attach.
    pub attachable: bool,
    /// Is the routing mesh.
    pub ingress: bool,
    /// Takes its settings from this network of the node.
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
    /// Part of it that addresses are taken from.
    pub range: String,
    /// Gateway.
    pub gateway: String,
    /// Addresses that are taken, by name.
    pub reserved: Labels,
}

impl IpamConfig {
    /// Whether its subnet is written as one of IPv6. Clients leave the family out.
    pub fn is_ipv6(&self) -> bool {
        self.subnet.contains(':')
    }
}

/// Address family. Numbers are SwarmKit's.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum IpFamily {
    /// Not said.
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
    /// Record facts.
    pub meta: Meta,
    /// As declared.
    pub spec: NetworkSpec,
    /// What the driver needs on the nodes.
    pub driver_state: Option<Driver>,
    /// Addresses as allocated.
    pub ipam: Option<IpamOptions>,
    /// Removal has begun.
    pub pending_delete: bool,
}

impl Network {
    /// The number that tells it from others on the wire; `None` if it does not reach across nodes.
    pub fn vni(&self) -> Option<u32> {
        self.option(VNI_OPTION)?.parse().ok()
    }

    /// Size of its largest packet in bytes.
    pub fn mtu(&self) -> u16 {
        let asked = self.option(MTU_OPTION).and_then(|text| text.parse().ok());
        asked.unwrap_or(MTU_DEFAULT)
    }

    /// Its subnet and where that is left from, as allocated.
    pub fn subnet(&self) -> Option<&IpamConfig> {
        self.ipam.as_ref()?.configs.first()
    }

    fn option(&self, name: &str) -> Option<&str> {
        let driver = self.driver_state.as_ref()?;
        let options = (driver.name == OVERLAY).then_some(&driver.options)?;
        options.get(name).map(String::as_str)
    }
}

/// An address without the length of its prefix, of which records hold both: `10.0.0.5/24`.
pub fn plain_address(text: &str) -> Option<Ipv4Addr> {
    let (address, _) = text.split_once('/').unwrap_or((text, ""));
    match address.parse().ok()? {
        IpAddr::V4(address) => Some(address),
        IpAddr::V6(_) => None,
    }
}

/// A wish to be attached to a network.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct NetworkAttachmentConfig {
    /// Network, by id or name.
    pub target: String,
    /// Names on that network.
    pub aliases: Vec<String>,
    /// Addresses asked for.
    pub addresses: Vec<String>,
    /// Options for the driver.
    pub driver_attachment_opts: Labels,
}

/// An attachment as allocated.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct NetworkAttachment {
    /// Network, shared with the table.
    pub network: Arc<Network>,
    /// Addresses in CIDR notation.
    pub addresses: Vec<String>,
    /// Names on that network.
    pub aliases: Vec<String>,
    /// Options for the driver.
    pub driver_attachment_opts: Labels,
}
