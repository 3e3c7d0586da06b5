//! The control plane of overlay networks: endpoints, service discovery and the routing mesh.
//!
//! Managers derive a [`Registry`] from the cluster state. A [`NodeSubscription`] turns it into the
//! [`NetworkUpdate`]s for one node. The node applies them to its [`NodeNetworks`], which resolves
//! DNS names and includes the routing [`Mesh`].
//!
//! This crate does no I/O. `allocator` assigns the addresses, and `dataplane` programs the kernel.

mod directory;
mod drain;
mod encryption;
mod mesh;
mod names;
mod news;
mod registry;
mod reserved;

#[cfg(test)]
mod tests;

pub use directory::{Attached, Directory, Entry};
pub use drain::{Receipts, is_draining};
pub use encryption::{Encryption, EncryptionNews, EncryptionSettings, KeyStep, Peer, Underlay};
pub use mesh::{Backend, Gate, Mesh, MeshNews};
pub use names::{
    ATTACHED_SUFFIX, SHORT_ID_LEN, Upstream, attached_network_name, engine_network_name,
    read_attached_network_name,
};
pub use news::{News, Told, UPDATE_ENTRIES_MAX};
pub use registry::{Registry, VXLAN_PORT_DEFAULT, data_path_port};
pub use reserved::{Reservation, ReservedNames};
