//! The data plane of overlay networks: VXLAN, load balancing, the routing mesh, DNS and WireGuard.
//!
//! On each node with tasks on it, a network is a network namespace with a bridge, a VXLAN device
//! and one port per task. Managers distribute all endpoints, so there is no MAC learning, flooding
//! or gossip. The node owns the plane ([`LazyPlane`]), and a runtime connects containers through
//! [`Ports`]. [`DockerPlugin`] is the adapter for Docker.
//!
//! | Module | Purpose |
//! |---|---|
//! | `plane` | reconciles the kernel with the managers' state |
//! | `ports`, `process` | the interface to container runtimes |
//! | `plugin` | Docker's network driver protocol |
//! | `segment`, `return_path` | one network in the kernel |
//! | `mesh` | the routing mesh |
//! | `listeners` | reaches servers that listen only on their host name |
//! | `mtu` | fits packets to a small link |
//! | `dns` | the DNS server of each network |
//! | `nominal_gateway` | makes older engines forward the DNS queries of internal networks |
//! | `sender_filter` | drops the VXLAN packets of machines outside the cluster |
//! | `uplink`, `family` | external IPv6 connectivity |
//! | `floating` | the floating addresses of the ingress |
//! | `sealed` | the link on which previews with data can only answer |
//! | `outbound` | keeps previews from the nodes and from link-local addresses |
//! | `wireguard` | traffic encryption |
//! | `replication_link` | carries the replication of volumes through WireGuard |
//! | `drain`, `conntrack` | connection draining, and removal of stale flows |
//! | `lost_connections` | ends the connections to lost tasks |
//! | `probe`, `firewall`, `problems` | detection of network problems |
//! | `silence` | steers traffic away from peers that miss their probes |
//! | `changes` | lets periodic checks pause while the kernel announces no change |
//! | `diagnosis` | measurements for `swarmctl doctor` |
//! | `script` | pure generators of `ip`, `bridge` and `nft` scripts |
//! | `host`, `reserved` | the host's configuration, and swarmd's reserved names and marks |
//! | `namespace` | runs commands, optionally in another network namespace |
//!
//! The kernel state outlives the process. Tasks keep communicating, and the next process adopts it.
//! See `design/networks.md`.

mod admitted_ports;
mod changes;
mod conntrack;
mod diagnosis;
mod dns;
mod drain;
mod family;
mod firewall;
pub mod floating;
mod host;
mod listeners;
mod lost_connections;
mod mesh;
mod mtu;
mod namespace;
mod nominal_gateway;
pub mod outbound;
mod plane;
mod plugin;
mod ports;
mod probe;
mod problems;
mod process;
mod replication_link;
mod reserved;
mod return_path;
mod script;
pub mod sealed;
mod segment;
mod sender_filter;
mod silence;
mod uplink;
mod wireguard;

pub use changes::ChangeWatch;
pub use diagnosis::{KernelSettings, PathProbe, probe_encrypted_paths, probe_paths};
pub use dns::{SnapshotResolver, name_servers};
pub use family::has_ipv6;
pub use host::{address_of, interface_mtu, is_own_interface, outbound_mtu, routes};
pub use listeners::{
    ContainerPort, connect_from_inside, follow_listeners, listens_only_on_loopback,
};
pub use namespace::CommandError;
pub use nominal_gateway::remove_nominal_gateway;
pub use plane::{LazyPlane, Plane};
pub use plugin::{
    ADDRESS_OPTION, ATTACHMENT_OPTION, AttachmentHandler, DRIVER, DockerPlugin, GATEWAY_OPTION,
    GrantedAddress, HandlerFuture, IPV6_ADDRESS_OPTION, NETWORK_OPTION, NO_OWN_MAC, PLUGIN_DIR,
    PluginError, TASK_OPTION, TRY_AGAIN,
};
pub use ports::Ports;
pub use process::ProcessStage;
pub use replication_link::replication_address;
pub use script::MAC_PREFIX;
pub use wireguard::{USERSPACE_LAUNCHER, check_wireguard, run_userspace_wireguard};
