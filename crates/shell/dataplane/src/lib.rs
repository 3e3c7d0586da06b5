//! Carries packets between tasks on the networks of the cluster, and tells them each other's names.
//!
//! Each network has a network namespace on each node with tasks on it, with a bridge, a VXLAN
//! device and one port for each task. Managers say who is where, so nothing is learnt from packets,
//! nothing floods and nobody gossips. The node owns the plane ([`LazyPlane`]), and a runtime
//! connects containers through [`Ports`]. [`DockerPlugin`] is the adapter that does so for Docker.
//!
//! | file | |
//! |---|---|
//! | `plane` | makes the kernel hold what managers say |
//! | `ports`, `running` | what a runtime asks for and reports |
//! | `segment` | one network in the kernel |
//! | `mesh` | the ports that every node opens |
//! | `uplink`, `family` | IPv6 between tasks and the world outside |
//! | `wireguard` | the interface that carries encrypted networks, its peers and its keys |
//! | `drain` | holds the stop of a task back until nothing is sent to it |
//! | `conntrack` | deletes UDP flows that lead to tasks which have gone |
//! | `probe`, `firewall`, `trouble` | whether packets pass between nodes, and what else is wrong |
//! | `diagnosis` | measurements for `swarmctl doctor` |
//! | `script` | what is told to `ip`, `bridge` and `nft`: texts, made by pure functions |
//! | `plugin` | the protocol by which the engine asks for the ports of containers |
//! | `resolver`, `message` | answers what names mean |
//! | `host` | the machine's own addresses, routes and ports |
//! | `namespace` | running commands, and work in other namespaces |
//!
//! Nothing here chooses addresses or knows what a task runs. What it made stays when the process
//! ends: tasks go on talking to each other, and the next process takes it over.

mod answers;
mod conntrack;
mod diagnosis;
mod drain;
mod family;
mod firewall;
mod host;
mod mesh;
mod message;
mod namespace;
mod plane;
mod plugin;
mod ports;
mod probe;
mod resolver;
mod running;
mod script;
mod search;
mod segment;
mod trouble;
mod uplink;
mod wireguard;

pub use diagnosis::{KernelSettings, PathProbe, probe_paths};
pub use family::has_ipv6;
pub use host::{is_own_interface, routes};
pub use mesh::address_of;
pub use namespace::CommandError;
pub use plane::{LazyPlane, Plane};
pub use plugin::{
    ADDRESS_OPTION, ATTACHMENT_OPTION, Attaching, DRIVER, DockerPlugin, Granted,
    IPV6_ADDRESS_OPTION, NETWORK_OPTION, NO_OWN_MAC, PLUGIN_DIR, Pending, PluginError, TASK_OPTION,
    TRY_AGAIN,
};
pub use ports::Ports;
pub use resolver::{Names, name_servers};
pub use running::Stage;
pub use script::MAC_PREFIX;
pub use wireguard::{USERSPACE_LAUNCHER, check_wireguard, run_userspace_wireguard};
