//! The network updates that the leader sends to nodes.

use std::net::Ipv4Addr;
use std::sync::Arc;

use types::{Network, NetworkId};

use crate::diff::differences;
use crate::directory::{Directory, DirectoryEntry};
use crate::encryption::EncryptionUpdate;
use crate::mesh::MeshUpdate;
use crate::reserved::{NetworkReservations, Reservation};
use crate::senders::Senders;

/// A change of a node's networks.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum NetworkUpdate {
    /// The node has joined a network, or the routing mesh if this is the ingress network. The
    /// endpoints follow in later updates.
    Joined {
        /// The network.
        network: Arc<Network>,
        /// UDP port of the traffic between nodes.
        vxlan_port: u16,
    },
    /// Endpoints were added, changed or removed.
    Changed {
        /// The network.
        network: NetworkId,
        /// The new and changed endpoints, by address.
        entries: Vec<(Ipv4Addr, DirectoryEntry)>,
        /// The removed addresses.
        gone: Vec<Ipv4Addr>,
    },
    /// Services of stacks reserved or released DNS names.
    Reserved {
        /// The network.
        network: NetworkId,
        /// The services whose names changed.
        services: Vec<Reservation>,
    },
    /// The mesh changed.
    Mesh(MeshUpdate),
    /// The WireGuard settings or peers changed.
    Encryption(EncryptionUpdate),
    /// The addresses of the members changed.
    Senders(Senders),
    /// The node is not on this network any more.
    Left(NetworkId),
}

impl NetworkUpdate {
    /// Returns the updates that rebuild a directory from scratch.
    pub fn of(directory: &Directory) -> [Self; 3] {
        let entries = directory.entries().iter();
        [
            Self::Joined { network: directory.network.clone(), vxlan_port: directory.vxlan_port },
            Self::Changed {
                network: directory.network.id,
                entries: entries.map(|(at, entry)| (*at, entry.clone())).collect(),
                gone: Vec::new(),
            },
            Self::Reserved {
                network: directory.network.id,
                services: differences(&NetworkReservations::new(), &directory.reserved),
            },
        ]
    }
}
