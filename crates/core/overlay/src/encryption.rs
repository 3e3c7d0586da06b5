//! Which nodes are WireGuard peers of each other, and which traffic goes through WireGuard.

use std::collections::BTreeMap;
use std::net::{IpAddr, Ipv4Addr};

use cluster_state::State;
use imbl::{OrdMap, OrdSet};
use types::data_path::{PublicKey, TrafficEncryption, wireguard_port};
use types::{Network, Node, NodeId, NodeState};

use crate::data_path::data_path_port;
use crate::diff::{differences, put};
use crate::replication_link::replication_nodes;

/// How a cluster uses WireGuard.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct EncryptionSettings {
    /// Whether all traffic is encrypted.
    pub mode: TrafficEncryption,
    /// The UDP port of WireGuard on every node.
    pub port: u16,
}

/// The nodes that must run WireGuard.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum TunnelUsers {
    /// The traffic of some tasks is encrypted, and they may run on any node.
    All,
    /// Only these nodes, which replicate volumes.
    Only(OrdSet<NodeId>),
}

/// A node that runs WireGuard.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Peer {
    /// The node's public key. No other key is accepted from the node.
    pub key: PublicKey,
    /// Its address inside WireGuard.
    pub address: Ipv4Addr,
    /// The address at which the node is reached, unless it is behind NAT.
    pub endpoint: Option<IpAddr>,
    /// Its other [candidates](Node::candidate_ips), which are tried while it does not answer.
    pub other_endpoints: Vec<IpAddr>,
    /// See [`Node::is_behind_nat`].
    pub is_behind_nat: bool,
    /// Whether it is expected to answer.
    pub is_up: bool,
    /// Whether its key is due for rotation.
    pub is_key_due: bool,
}

/// What every node knows while the cluster uses WireGuard.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Encryption {
    /// The settings.
    pub settings: EncryptionSettings,
    /// All nodes that have published a key.
    pub peers: OrdMap<NodeId, Peer>,
}

/// A change of [`Encryption`].
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct EncryptionUpdate {
    /// `None` when the cluster stops using WireGuard.
    pub settings: Option<EncryptionSettings>,
    /// The peers that changed; `None` for those that are gone.
    pub peers: Vec<(NodeId, Option<Peer>)>,
}

/// What carries the VXLAN packets of a network between nodes.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub enum Underlay {
    /// The machine's own network, over IPv4.
    #[default]
    Plain,
    /// The machine's own network, over IPv6. A VXLAN device uses only one family.
    PlainIpv6,
    /// WireGuard, in which nodes have these addresses.
    Encrypted(BTreeMap<NodeId, Ipv4Addr>),
}

/// A node's next step in key rotation.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum KeyStep {
    /// Keep the current key.
    Keep,
    /// Generate the next key and report it.
    Propose,
    /// Use the next key, which the peers now expect.
    Switch,
}

impl KeyStep {
    /// Returns the next step for a node with the current `key` and the proposed `next` key.
    /// `published` is the entry that the managers distribute for that node.
    pub fn of(published: Option<&Peer>, key: PublicKey, next: Option<PublicKey>) -> Self {
        match (published, next) {
            (Some(own), Some(next)) if own.key == next => Self::Switch,
            (Some(own), None) if own.key == key && own.is_key_due => Self::Propose,
            _ => Self::Keep,
        }
    }
}

impl EncryptionSettings {
    /// Returns the cluster's settings, or `None` if nothing in the cluster is encrypted.
    pub fn of(view: &State) -> Option<Self> {
        let mode = view.cluster().map(|c| c.traffic_encryption);
        (TunnelUsers::of(view) != TunnelUsers::Only(OrdSet::new())).then(|| Self {
            mode: mode.unwrap_or_default(),
            port: wireguard_port(data_path_port(view)),
        })
    }
}

impl TunnelUsers {
    /// Returns the nodes of a cluster that must run WireGuard.
    pub fn of(view: &State) -> Self {
        let mode = view.cluster().map(|c| c.traffic_encryption);
        let has_network = || view.networks().iter().any(|n| n.spec.is_encrypted());
        if mode.unwrap_or_default() != TrafficEncryption::Off || has_network() {
            Self::All
        } else {
            Self::Only(replication_nodes(view))
        }
    }

    /// Whether a node is one of them.
    pub fn contains(&self, node: NodeId) -> bool {
        match self {
            Self::All => true,
            Self::Only(nodes) => nodes.contains(&node),
        }
    }
}

impl Peer {
    /// Describes a node as a peer, or returns `None` if the node has no key.
    pub fn of(node: &Node, view: &State) -> Option<Self> {
        let tunnel = node.data_path.tunnel.as_ref()?;
        let generation = view.cluster().map_or(0, |c| c.traffic_key_generation);
        let endpoint = node.data_path_ip().filter(|ip| !ip.is_loopback());
        let mut other_endpoints = node.candidate_ips();
        other_endpoints.retain(|ip| Some(*ip) != endpoint);

        Some(Self {
            key: tunnel.key,
            address: tunnel.address,
            endpoint,
            other_endpoints,
            is_behind_nat: node.is_behind_nat(),
            is_up: node.status.state != NodeState::Down,
            is_key_due: tunnel.generation < generation,
        })
    }
}

impl Encryption {
    pub(crate) fn read(view: &State) -> Option<Self> {
        let settings = EncryptionSettings::of(view)?;
        let nodes = view.nodes().iter();
        let peers = nodes.filter_map(|node| Some((node.id, Peer::of(node, view)?)));
        Some(Self { settings, peers: peers.collect() })
    }

    /// Whether the traffic of a network must go through WireGuard.
    pub(crate) fn covers(known: Option<&Self>, network: &Network) -> bool {
        network.spec.is_encrypted()
            || known.is_some_and(|known| known.settings.mode == TrafficEncryption::On)
    }

    /// Returns the difference from `sent` to `known`, if any.
    pub(crate) fn diff(sent: Option<&Self>, known: Option<&Self>) -> Option<EncryptionUpdate> {
        let none = OrdMap::new();
        let before = sent.map_or(&none, |sent| &sent.peers);
        let update = EncryptionUpdate {
            settings: known.map(|known| known.settings),
            peers: known.map_or_else(Vec::new, |known| differences(before, &known.peers)),
        };
        (update.settings != sent.map(|sent| sent.settings) || !update.peers.is_empty())
            .then_some(update)
    }

    pub(crate) fn apply(known: Option<Self>, update: EncryptionUpdate) -> Option<Self> {
        let mut peers = known.map(|known| known.peers).unwrap_or_default();
        for (node, peer) in update.peers {
            put(&mut peers, node, peer);
        }
        update.settings.map(|settings| Self { settings, peers })
    }
}

impl Underlay {
    /// Whether the underlay is WireGuard.
    pub fn is_encrypted(&self) -> bool {
        matches!(self, Self::Encrypted(_))
    }

    /// Returns the VXLAN destination for a node with the address `host`. It is never `host` if the
    /// underlay is encrypted.
    pub fn destination(&self, node: NodeId, host: Option<IpAddr>) -> Option<IpAddr> {
        match self {
            Self::Plain => host.filter(IpAddr::is_ipv4),
            Self::PlainIpv6 => host.filter(IpAddr::is_ipv6),
            Self::Encrypted(addresses) => addresses.get(&node).copied().map(IpAddr::V4),
        }
    }
}
