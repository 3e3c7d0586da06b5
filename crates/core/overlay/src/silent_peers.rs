//! Leaves the tasks of peers that a node cannot reach out of its load balancing and DNS answers.

use std::collections::BTreeSet;
use std::sync::Arc;

use types::service::Protocol;
use types::{Network, NodeId};

use crate::directory::{Directory, DirectoryEntry};
use crate::encryption::Encryption;
use crate::mesh::{Backend, Mesh};
use crate::node_networks::NodeNetworks;

/// The peers that do not answer a node's probes. The two paths use different ports, so one may
/// work without the other.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct SilentPeers {
    /// Those that are silent on unencrypted networks.
    pub plain: BTreeSet<NodeId>,
    /// Those that are silent through WireGuard.
    pub encrypted: BTreeSet<NodeId>,
}

impl NodeNetworks {
    /// Returns a copy in which the tasks of silent peers do not serve, unless their service or
    /// port would be left without a task. They keep their addresses and their own names.
    pub fn avoiding(&self, silent: &SilentPeers) -> Self {
        let silent_on = |network: &Network| {
            if Encryption::covers(self.encryption.as_ref(), network) {
                &silent.encrypted
            } else {
                &silent.plain
            }
        };

        let mut steered = self.clone();
        for directory in steered.networks.values_mut() {
            let nodes = silent_on(&directory.network);
            avoid_in_directory(directory, nodes);
        }
        if let Some(mesh) = &mut steered.mesh {
            let nodes = silent_on(&mesh.network);
            avoid_in_mesh(mesh, nodes);
        }
        steered
    }
}

/// Keeps the same `Arc` if nothing changes, because the data plane then skips the network.
fn avoid_in_directory(directory: &mut Arc<Directory>, silent: &BTreeSet<NodeId>) {
    if silent.is_empty() {
        return;
    }

    // Standalone containers are not replicas of each other.
    let is_serving_task = |entry: &DirectoryEntry| entry.serves && !entry.is_attachment();
    let reachable_services: BTreeSet<_> = (directory.entries.values())
        .filter(|entry| is_serving_task(entry) && !silent.contains(&entry.node))
        .map(|entry| &entry.service)
        .collect();
    let avoided: Vec<_> = (directory.entries.iter())
        .filter(|(_, entry)| is_serving_task(entry) && silent.contains(&entry.node))
        .filter(|(_, entry)| reachable_services.contains(&entry.service))
        .map(|(address, _)| *address)
        .collect();

    for address in avoided {
        if let Some(entry) = Arc::make_mut(directory).entries.get_mut(&address) {
            entry.serves = false;
        }
    }
}

/// A published port, for the clients of one IP version.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
struct Listener {
    protocol: Protocol,
    port: u32,
    is_ipv6: bool,
}

fn listeners(backend: &Backend) -> impl Iterator<Item = Listener> {
    backend.ports().flat_map(move |config| {
        let ipv4 =
            Listener { protocol: config.protocol, port: config.published_port, is_ipv6: false };
        let ipv6 = backend.has_ipv6.then_some(Listener { is_ipv6: true, ..ipv4 });
        [ipv4].into_iter().chain(ipv6)
    })
}

fn avoid_in_mesh(mesh: &mut Arc<Mesh>, silent: &BTreeSet<NodeId>) {
    if silent.is_empty() {
        return;
    }

    let reachable: BTreeSet<_> = (mesh.backends.values())
        .filter(|backend| backend.serves && !silent.contains(&backend.node))
        .flat_map(listeners)
        .collect();
    let avoided: Vec<_> = (mesh.backends.iter())
        .filter(|(_, backend)| backend.serves && silent.contains(&backend.node))
        .filter(|(_, backend)| listeners(backend).all(|listener| reachable.contains(&listener)))
        .map(|(task, _)| *task)
        .collect();

    for task in avoided {
        if let Some(backend) = Arc::make_mut(mesh).backends.get_mut(&task) {
            backend.serves = false;
        }
    }
}
