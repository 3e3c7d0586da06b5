//! Swarm-scoped networks with a local driver: `macvlan`, `ipvlan` or `bridge`.
//!
//! Each engine builds such a *local network* itself, so it has no virtual IPs and no names. If its
//! spec has a subnet, the cluster allocates the addresses. Otherwise each engine does, usually from
//! the config-only network that `config_from` names. See `design/networks.md`.

use std::fmt;

use crate::capabilities::{Capability, Family, Plugin};
use crate::network::OVERLAY;
use crate::{Network, NetworkSpec, Node, Subnet};

/// The driver whose networks stay within a node.
pub const BRIDGE: &str = "bridge";

/// The driver option that names the node's interface on the LAN.
pub const PARENT_OPTION: &str = "parent";

/// Whether this is the name of a local driver.
pub fn is_driver(name: &str) -> bool {
    ["macvlan", "ipvlan", BRIDGE].contains(&name)
}

/// Returns the interface that a parent needs. The engine creates a VLAN such as `eth0.10` itself.
pub fn base_interface(parent: &str) -> &str {
    parent.split_once('.').map_or(parent, |(base, _)| base)
}

/// Returns the entry by which a node reports a subnet of a config-only network.
pub fn subnet_plugin(config: &str, subnet: &str) -> Plugin {
    Plugin::Named(Family::NetworkSubnet, format!("{config}/{subnet}"))
}

/// Returns the subnets that a node has reported for a config-only network.
pub fn reported_subnets(node: &Node, config: &str) -> Vec<Subnet> {
    let prefix = format!("{config}/");
    let names = node.description.iter().flat_map(|d| d.engine.plugins.names(Family::NetworkSubnet));
    names.filter_map(|name| name.strip_prefix(&prefix)?.parse().ok()).collect()
}

/// What a node must have to run a task on a local network. Nodes list what they have among their
/// [capabilities](crate::capabilities), by which the scheduler filters them.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Prerequisite<'a> {
    /// Support for local networks.
    Support,
    /// A network interface.
    Interface(&'a str),
    /// A config-only network whose parent interface exists.
    Config(&'a str),
}

impl<'a> Prerequisite<'a> {
    /// Returns the entry that a node lists for it.
    pub fn plugin(self) -> Plugin {
        match self {
            Self::Support => Capability::LocalNetworks.into(),
            Self::Interface(name) => Plugin::Named(Family::Interface, name.to_owned()),
            Self::Config(name) => Plugin::Named(Family::NetworkConfig, name.to_owned()),
        }
    }

    /// Reverses [`Self::plugin`].
    pub fn from_plugin(plugin: &'a Plugin) -> Option<Self> {
        match plugin {
            Plugin::Capability(Capability::LocalNetworks) => Some(Self::Support),
            Plugin::Named(Family::Interface, name) => Some(Self::Interface(name)),
            Plugin::Named(Family::NetworkConfig, name) => Some(Self::Config(name)),
            _ => None,
        }
    }
}

/// Names the prerequisite and how to get it, to follow the words "has no".
impl fmt::Display for Prerequisite<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Support => f.write_str("support for this network driver, which needs swarmd"),
            Self::Interface(name) => write!(
                f,
                "parent interface {name} (add it, or name each node's own with --config-from)"
            ),
            Self::Config(name) => write!(
                f,
                "config-only network {name} with an existing parent interface (create it there \
                 with `docker network create --config-only`)"
            ),
        }
    }
}

impl NetworkSpec {
    /// Returns the name of the driver.
    pub fn driver_name(&self) -> &str {
        match &self.driver {
            Some(driver) if !driver.name.is_empty() => &driver.name,
            _ => OVERLAY,
        }
    }

    /// Whether this is a [local network](crate::local_network).
    pub fn is_local(&self) -> bool {
        is_driver(self.driver_name())
    }

    /// Whether its tasks send traffic straight to the LAN, where their node cannot reach them.
    pub fn bypasses_node(&self) -> bool {
        self.is_local() && self.driver_name() != BRIDGE && !self.internal
    }

    /// Returns what a node needs for this network, or `None` for an overlay network.
    pub fn prerequisite(&self) -> Option<Prerequisite<'_>> {
        if !self.is_local() {
            return None;
        }
        let parent = self.driver.as_ref()?.options.get(PARENT_OPTION);
        Some(match (&self.config_from, parent) {
            (Some(config), _) => Prerequisite::Config(config),
            (None, Some(parent)) => Prerequisite::Interface(base_interface(parent)),
            (None, None) => Prerequisite::Support,
        })
    }
}

impl Network {
    /// Whether each engine allocates the addresses, instead of the cluster.
    pub fn has_engine_ipam(&self) -> bool {
        self.spec.is_local() && self.subnet().is_none()
    }
}
