//! The data path port, and which nodes and tasks can receive traffic.

use std::net::IpAddr;

use cluster_state::State;
use types::{Node, NodeState, Task, TaskState};

/// The default data path port, which is IANA's port for VXLAN.
pub const VXLAN_PORT_DEFAULT: u16 = 4_789;

/// The UDP port of the cluster's VXLAN traffic.
pub fn data_path_port(view: &State) -> u16 {
    view.cluster()
        .and_then(|cluster| u16::try_from(cluster.vxlan_udp_port).ok())
        .filter(|port| *port != 0)
        .unwrap_or(VXLAN_PORT_DEFAULT)
}

/// Whether a task should get new connections: it is healthy and not asked to stop.
pub(crate) fn serves(task: &Task) -> bool {
    task.status.is_healthy() && task.desired_state <= TaskState::Complete
}

pub(crate) fn answers_probes(node: &Node) -> bool {
    node.status.state != NodeState::Down && node.conditions().answers_probes()
}

/// Returns a node's data path address, if other nodes can reach it.
pub(crate) fn host_of(node: &Node) -> Option<IpAddr> {
    let is_link_local = |ip: &IpAddr| matches!(ip, IpAddr::V6(ip) if ip.is_unicast_link_local());
    let host = node.data_path_ip();
    host.filter(|ip| !ip.is_loopback() && !is_link_local(ip))
}
