//! Who is on which network of the cluster, where, and under which names.
//!
//! Managers read it from the tables ([`Registry`]) and tell each node of the networks that its
//! tasks are on ([`Told`]); a node keeps what it was told ([`Attached`]) and answers from it what a
//! name means. The ports that every node opens are known in the same way ([`Mesh`]). Nothing here
//! chooses an address (the allocator does), sends a message or touches a kernel.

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
    ATTACHED_SUFFIX, Next, SHORT_ID_LEN, attached_network_name, engine_network_name,
    read_attached_network_name,
};
pub use news::{ENTRIES_PER_NEWS_MAX, News, Told};
pub use registry::{Registry, VXLAN_PORT_DEFAULT, data_path_port};
pub use reserved::{Reservation, ReservedNames};
