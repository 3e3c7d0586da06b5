//! The endpoints and DNS names of one network, as a node knows them.

use std::collections::BTreeMap;
use std::net::{IpAddr, Ipv4Addr};
use std::sync::Arc;

use imbl::OrdMap;
use types::{Network, NetworkId, NodeId, TaskId};

use crate::encryption::Encryption;
use crate::mesh::{Mesh, MeshNews};
use crate::names::NameKind;
use crate::news::News;
use crate::reserved::NetworkReservations;

/// A task or standalone container on a network.
#[derive(Debug, Clone, PartialEq, Eq)]
// RENAME: DirectoryEntry
pub struct Entry {
    /// The node that runs it.
    pub node: NodeId,
    /// The data path address of its node, if known.
    pub host: Option<IpAddr>,
    /// Task.
    pub task: TaskId,
    /// Its name, such as `web.1.9glogtc6m7sbjzd`. Without the ID, this names its slot.
    pub name: String,
    /// Name of its service.
    pub service: String,
    /// Other names of the service on this network.
    pub aliases: Vec<String>,
    /// The virtual IP of its service on this network, if any.
    pub virtual_ip: Option<Ipv4Addr>,
    /// Whether load balancing sends it new connections.
    pub serves: bool,
    /// Whether its spec sets upstream DNS servers.
    pub has_nameservers: bool,
    /// The host name that its spec gives it; empty if there is none.
    pub hostname: String,
    /// Short id of its container, which is the host name by default; empty until it runs.
    pub container: String,
    /// The stack of its service; empty if there is none.
    pub stack: String,
    /// Whether its node is up and answers probes of the UDP port.
    pub answers_probes: bool,
    /// The engine's endpoint ID for a standalone container; empty for tasks.
    pub endpoint: String,
}

/// One network as a node knows it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Directory {
    /// The network.
    pub network: Arc<Network>,
    /// UDP port of the traffic between nodes.
    pub vxlan_port: u16,
    pub(crate) entries: OrdMap<Ipv4Addr, Entry>,
    /// The addresses of each lowercase DNS name.
    pub(crate) names: OrdMap<String, OrdMap<Ipv4Addr, NameKind>>,
    pub(crate) reserved: NetworkReservations,
}

/// All networks that the tasks of a node are on.
#[derive(Debug, Clone, PartialEq, Eq)]
// RENAME: NodeNetworks
pub struct Attached {
    /// The node.
    pub node: NodeId,
    /// The [registry version](crate::Registry::version) of the last update, or 0 if unknown.
    pub version: u64,
    /// The networks, by ID.
    pub networks: BTreeMap<NetworkId, Arc<Directory>>,
    /// The routing mesh, if this node is part of it.
    pub mesh: Option<Arc<Mesh>>,
    /// Present while the cluster uses WireGuard.
    pub encryption: Option<Encryption>,
    /// The data path address of this node, once an update has included it.
    pub(crate) host: Option<IpAddr>,
}

impl Attached {
    /// A node that is on no network.
    pub fn new(node: NodeId) -> Self {
        Self {
            node,
            version: 0,
            networks: BTreeMap::new(),
            mesh: None,
            encryption: None,
            host: None,
        }
    }

    /// Extracts this node's data path address from an update.
    fn own_host(&self, update: &News) -> Option<IpAddr> {
        match update {
            News::Changed { entries, .. } => {
                let mut own = entries.iter().filter(|(_, entry)| entry.node == self.node);
                own.find_map(|(_, entry)| entry.host)
            }
            News::Mesh(MeshNews { nodes, .. }) => {
                let (_, mesh_node) = nodes.iter().find(|(node, _)| *node == self.node)?;
                mesh_node.as_ref()?.host
            }
            _ => None,
        }
    }

    /// Applies an update from the leader.
    // RENAME: apply
    pub fn learn(&mut self, update: News) {
        self.host = self.own_host(&update).or(self.host);
        match update {
            News::Joined {
                network,
                vxlan_port,
            } if network.spec.ingress => {
                self.mesh = Some(Arc::new(Mesh::new(network, vxlan_port)));
            }
            News::Joined {
                network,
                vxlan_port,
            } => {
                let id = network.id;
                let directory = Directory::new(network, vxlan_port);
                self.networks.insert(id, Arc::new(directory));
            }
            News::Changed {
                network,
                entries,
                gone,
            } => {
                let Some(directory) = self.networks.get_mut(&network) else {
                    return;
                };
                let directory = Arc::make_mut(directory);
                gone.iter().for_each(|address| directory.remove(*address));
                for (address, entry) in entries {
                    directory.insert(address, entry);
                }
            }
            News::Reserved { network, services } => {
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
            News::Mesh(update) => {
                let mesh = self.mesh.as_mut();
                mesh.into_iter()
                    .for_each(|mesh| Arc::make_mut(mesh).apply(update.clone()));
            }
            News::Encryption(update) => {
                self.encryption = Encryption::apply(self.encryption.take(), update);
            }
            News::Left(network) => {
                self.networks.remove(&network);
                self.mesh.take_if(|mesh| mesh.network.id == network);
            }
        }
    }
}

impl Directory {
    /// Creates an empty directory.
    pub fn new(network: Arc<Network>, vxlan_port: u16) -> Self {
        Self {
            network,
            vxlan_port,
            entries: OrdMap::new(),
            names: OrdMap::new(),
            reserved: OrdMap::new(),
        }
    }

    /// Returns the endpoints, by address.
    pub fn entries(&self) -> &OrdMap<Ipv4Addr, Entry> {
        &self.entries
    }

    /// Returns each virtual IP with the addresses of its serving tasks.
    pub fn virtual_ips(&self) -> BTreeMap<Ipv4Addr, Vec<Ipv4Addr>> {
        let mut all: BTreeMap<_, Vec<_>> = BTreeMap::new();
        for (address, entry) in &self.entries {
            if let Some(virtual_ip) = entry.virtual_ip {
                let serving = all.entry(virtual_ip).or_default();
                serving.extend(entry.serves.then_some(*address));
            }
        }
        all
    }

    fn insert(&mut self, address: Ipv4Addr, entry: Entry) {
        self.remove(address);
        for (name, kind) in entry.names(&self.network) {
            self.names.entry(name).or_default().insert(address, kind);
        }
        self.entries.insert(address, entry);
    }

    fn remove(&mut self, address: Ipv4Addr) {
        debug_assert!(
            !self.entries.is_empty() || self.names.is_empty(),
            "names go with their tasks"
        );
        let Some(entry) = self.entries.remove(&address) else {
            return;
        };
        for (name, _) in entry.names(&self.network) {
            if let Some(addresses) = self.names.get_mut(&name) {
                addresses.remove(&address);
                if addresses.is_empty() {
                    self.names.remove(&name);
                }
            }
        }
    }
}
