//! Computes the updates for one node, by comparing the registry with what the node was sent.

use std::collections::{BTreeMap, BTreeSet};
use std::net::Ipv4Addr;
use std::sync::Arc;

use imbl::ordmap::DiffItem;
use types::{NetworkId, NodeId};

use crate::diff::differences;
use crate::directory::DirectoryEntry;
use crate::encryption::Encryption;
use crate::mesh::{Mesh, MeshUpdate};
use crate::registry::{Endpoints, Member, Registry};
use crate::reserved::NetworkReservations;
use crate::senders::Senders;
use crate::update::NetworkUpdate;

/// The maximum number of entries in one update. Each takes a few hundred bytes.
pub const UPDATE_ENTRIES_MAX: usize = 1_000;

/// The state that was last sent to one node.
#[derive(Debug)]
pub struct NodeSubscription {
    node: NodeId,
    endpoints: BTreeMap<NetworkId, Arc<Endpoints>>,
    reserved: BTreeMap<NetworkId, NetworkReservations>,
    senders: Senders,
    mesh: Option<Mesh>,
    encryption: Option<Encryption>,
}

impl NodeSubscription {
    /// Starts a subscription on which nothing was sent.
    pub fn new(node: NodeId) -> Self {
        Self {
            node,
            endpoints: BTreeMap::new(),
            reserved: BTreeMap::new(),
            senders: Senders::default(),
            mesh: None,
            encryption: None,
        }
    }

    fn encryption_update(&mut self, registry: &Registry) -> Option<NetworkUpdate> {
        let is_user = registry.tunnel_users.contains(self.node);
        let known = if is_user { registry.encryption.as_ref() } else { None };

        let sent = std::mem::replace(&mut self.encryption, known.cloned());
        Encryption::diff(sent.as_ref(), known).map(NetworkUpdate::Encryption)
    }

    /// Returns the updates that bring the node up to date, and records them as sent.
    pub fn updates(&mut self, registry: &Registry) -> Vec<NetworkUpdate> {
        let mut updates = Vec::from_iter(self.encryption_update(registry));

        let joined = registry.networks_of.get(&self.node).into_iter().flatten();
        let is_known = |id: &&NetworkId| registry.endpoints.contains_key(*id);
        let networks: BTreeSet<_> = joined.filter(is_known).copied().collect();

        self.endpoints.retain(|id, _| {
            let stays = networks.contains(id);
            if !stays {
                updates.push(NetworkUpdate::Left(*id));
            }
            stays
        });

        for (id, endpoints) in networks.iter().filter_map(|id| registry.endpoints.get_key_value(id))
        {
            let sent = self.endpoints.insert(*id, endpoints.clone());
            if sent.as_ref().is_some_and(|sent| Arc::ptr_eq(sent, endpoints)) {
                continue;
            }

            if sent.is_none() {
                updates.push(NetworkUpdate::Joined {
                    network: endpoints.network.clone(),
                    vxlan_port: registry.vxlan_port,
                });
            }
            let changes = changes(self.node, *id, sent.as_deref(), endpoints);
            updates.extend(chunked_updates(*id, &changes));
        }

        self.reserved_updates(registry, &mut updates);
        self.mesh_updates(registry, &mut updates);
        updates.extend(self.senders_update(registry));
        updates
    }

    /// A node that is on no network has nothing to protect, and gets the senders with its first.
    fn senders_update(&mut self, registry: &Registry) -> Option<NetworkUpdate> {
        let is_on_network = !self.endpoints.is_empty() || self.mesh.is_some();
        if !is_on_network || self.senders == registry.senders {
            return None;
        }

        self.senders = registry.senders.clone();
        Some(NetworkUpdate::Senders(self.senders.clone()))
    }

    fn reserved_updates(&mut self, registry: &Registry, updates: &mut Vec<NetworkUpdate>) {
        self.reserved.retain(|id, _| self.endpoints.contains_key(id));
        for network in self.endpoints.keys().copied() {
            let known = registry.reserved.on(network);
            let sent = self.reserved.insert(network, known.clone());
            let changes = differences(&sent.unwrap_or_default(), &known);
            updates.extend(
                changes
                    .chunks(UPDATE_ENTRIES_MAX)
                    .map(|part| NetworkUpdate::Reserved { network, services: part.to_vec() }),
            );
        }
    }

    fn mesh_updates(&mut self, registry: &Registry, updates: &mut Vec<NetworkUpdate>) {
        let mesh = registry.mesh.as_ref().filter(|mesh| mesh.nodes.contains_key(&self.node));
        let network_id = mesh.map(|mesh| mesh.network.id);
        if let Some(left) = self.mesh.take_if(|sent| Some(sent.network.id) != network_id) {
            updates.push(NetworkUpdate::Left(left.network.id));
        }

        let Some(mesh) = mesh else { return };
        let sent = self.mesh.take().unwrap_or_else(|| {
            let network = mesh.network.clone();
            let vxlan_port = mesh.vxlan_port;
            updates.push(NetworkUpdate::Joined { network: network.clone(), vxlan_port });
            Mesh::new(network, vxlan_port)
        });

        let MeshUpdate { nodes, backends } = sent.diff(mesh);
        let nodes = nodes
            .chunks(UPDATE_ENTRIES_MAX)
            .map(|part| MeshUpdate { nodes: part.to_vec(), ..MeshUpdate::default() });
        let backends = backends
            .chunks(UPDATE_ENTRIES_MAX)
            .map(|part| MeshUpdate { backends: part.to_vec(), ..MeshUpdate::default() });
        updates.extend(nodes.chain(backends).map(NetworkUpdate::Mesh));
        self.mesh = Some(mesh.clone());
    }
}

/// Returns the changed addresses with their new endpoints. `None` marks a removal.
fn changes(
    node: NodeId,
    network: NetworkId,
    sent: Option<&Endpoints>,
    endpoints: &Endpoints,
) -> Vec<(Ipv4Addr, Option<DirectoryEntry>)> {
    let sent = sent.map(|sent| sent.owners_for(node)).unwrap_or_default();
    let owners = endpoints.owners_for(node);
    let differences = sent.diff(&owners);
    let change = |difference: DiffItem<'_, '_, Ipv4Addr, Member>| match difference {
        DiffItem::Add(address, member) => (*address, member.entry(network)),
        DiffItem::Update { new: (address, member), .. } => (*address, member.entry(network)),
        DiffItem::Remove(address, _) => (*address, None),
    };
    differences.map(change).collect()
}

fn chunked_updates(
    network: NetworkId,
    changes: &[(Ipv4Addr, Option<DirectoryEntry>)],
) -> impl Iterator<Item = NetworkUpdate> {
    changes.chunks(UPDATE_ENTRIES_MAX).map(move |part| {
        let entries = part.iter().filter_map(|(a, entry)| Some((*a, entry.clone()?)));
        let gone = part.iter().filter(|(_, entry)| entry.is_none());
        NetworkUpdate::Changed {
            network,
            entries: entries.collect(),
            gone: gone.map(|(address, _)| *address).collect(),
        }
    })
}
