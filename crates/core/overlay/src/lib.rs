//! The control plane of overlay networks: endpoints, service discovery and the routing mesh.
//!
//! Managers derive a [`Registry`] from the cluster state. A [`NodeSubscription`] turns it into the
//! [`NetworkUpdate`]s for one node. The node applies them to its [`NodeNetworks`], which resolves
//! DNS names and includes the routing [`Mesh`].
//!
//! This crate does no I/O. `allocator` assigns the addresses, and `dataplane` programs the kernel.

mod data_path;
mod default_ports;
mod diff;
mod directory;
mod dns;
mod drain;
mod encryption;
mod engine_names;
pub mod host_ports;
mod last_endpoints;
pub mod lost_peers;
mod mesh;
mod node_networks;
pub mod reach;
mod registry;
mod replication_link;
mod reserved;
mod senders;
mod silent_peers;
mod srv;
mod subscription;
mod update;

#[cfg(test)]
mod tests;

pub use data_path::{VXLAN_PORT_DEFAULT, data_path_port};
pub use directory::{Directory, DirectoryEntry};
pub use dns::Upstream;
pub use drain::{Confirmations, is_draining};
pub use encryption::{
    Encryption, EncryptionSettings, EncryptionUpdate, KeyStep, Peer, TunnelUsers, Underlay,
};
pub use engine_names::{
    ATTACHED_SUFFIX, SHORT_ID_LEN, attached_network_name, engine_network_name,
    read_attached_network_name,
};
pub use mesh::{Backend, Mesh, MeshNode, MeshUpdate};
pub use node_networks::NodeNetworks;
pub use registry::Registry;
pub use replication_link::{REPLICATION_PORTS, replication_port};
pub use reserved::{Reservation, ReservedNames};
pub use senders::{Senders, UnknownSenders, parse_sources};
pub use silent_peers::SilentPeers;
pub use srv::SrvRecord;
pub use subscription::{NodeSubscription, UPDATE_ENTRIES_MAX};
pub use update::NetworkUpdate;
