//! A node's copy of the state of its networks.

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::sync::Arc;

use types::{Network, NetworkId, NodeId};

use crate::directory::Directory;
use crate::encryption::{Encryption, Underlay};
use crate::mesh::{Mesh, MeshUpdate};
use crate::senders::Senders;
use crate::update::NetworkUpdate;

/// All networks that the tasks of a node are on.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct NodeNetworks {
    /// The node.
    pub node: NodeId,
    /// The [registry version](crate::Registry::version) of the last update, or 0 if unknown.
    pub version: u64,
    /// Counts the streams of updates that the node has opened. It may have missed updates, or have
    /// counted as down, between two of them.
    pub session: u64,
    /// The networks, by ID.
    pub networks: BTreeMap<NetworkId, Arc<Directory>>,
    /// The addresses from which this node accepts VXLAN packets outside WireGuard.
    pub senders: Senders,
    /// The routing mesh, if this node is part of it.
    pub mesh: Option<Arc<Mesh>>,
    /// Present while the cluster uses WireGuard.
    pub encryption: Option<Encryption>,
    /// The data path address of this node, once an update has included it.
    pub(crate) host: Option<IpAddr>,
}

impl NodeNetworks {
    /// A node that is on no network.
    pub fn new(node: NodeId) -> Self {
        Self {
            node,
            version: 0,
            session: 0,
            networks: BTreeMap::new(),
            senders: Senders::default(),
            mesh: None,
            encryption: None,
            host: None,
        }
    }

    /// This node's data path address, once it is on a network or in the routing mesh.
    pub fn host(&self) -> Option<IpAddr> {
        self.host
    }

    /// Extracts this node's data path address from an update.
    fn own_host(&self, update: &NetworkUpdate) -> Option<IpAddr> {
        match update {
            NetworkUpdate::Changed { entries, .. } => {
                let mut own = entries.iter().filter(|(_, entry)| entry.node == self.node);
                own.find_map(|(_, entry)| entry.host)
            }
            NetworkUpdate::Mesh(MeshUpdate { nodes, .. }) => {
                let (_, mesh_node) = nodes.iter().find(|(node, _)| *node == self.node)?;
                mesh_node.as_ref()?.host
            }
            _ => None,
        }
    }

    /// Applies an update from the leader.
    pub fn apply(&mut self, update: NetworkUpdate) {
        self.host = self.own_host(&update).or(self.host);

        match update {
            NetworkUpdate::Joined { network, vxlan_port } if network.spec.ingress => {
                self.mesh = Some(Arc::new(Mesh::new(network, vxlan_port)));
            }
            NetworkUpdate::Joined { network, vxlan_port } => {
                let id = network.id;
                let directory = Directory::new(network, vxlan_port);
                self.networks.insert(id, Arc::new(directory));
            }
            NetworkUpdate::Changed { network, entries, gone } => {
                let Some(directory) = self.networks.get_mut(&network) else {
                    return;
                };

                let directory = Arc::make_mut(directory);
                for address in gone {
                    directory.remove(address);
                }
                for (address, entry) in entries {
                    directory.insert(address, entry);
                }
            }
            NetworkUpdate::Reserved { network, services } => {
                let Some(directory) = self.networks.get_mut(&network) else {
                    return;
                };

                let reserved = &mut Arc::make_mut(directory).reserved;
                for (service, names) in services {
                    match names {
                        Some(names) => reserved.insert(service, names),
                        None => reserved.remove(&service),
                    };
                }
            }
            NetworkUpdate::Mesh(update) => {
                if let Some(mesh) = &mut self.mesh {
                    Arc::make_mut(mesh).apply(update);
                }
            }
            NetworkUpdate::Encryption(update) => {
                self.encryption = Encryption::apply(self.encryption.take(), update);
            }
            NetworkUpdate::Senders(senders) => self.senders = senders,
            NetworkUpdate::Left(network) => {
                self.networks.remove(&network);
                self.mesh.take_if(|mesh| mesh.network.id == network);
            }
        }
    }

    /// Returns the underlay of a network or of the routing mesh.
    pub fn underlay(&self, network: &Network) -> Underlay {
        if !Encryption::covers(self.encryption.as_ref(), network) {
            return match self.host {
                Some(IpAddr::V6(_)) => Underlay::PlainIpv6,
                _ => Underlay::Plain,
            };
        }
        let peers = self.encryption.iter().flat_map(|known| &known.peers);
        Underlay::Encrypted(peers.map(|(node, peer)| (*node, peer.address)).collect())
    }
}
