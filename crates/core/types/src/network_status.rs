//! The network status that a node reports in its engine labels.

use crate::{Node, Subnet};

/// The node's current network problem and how to fix it. Absent if there is none.
pub const PROBLEM_LABEL: &str = "swarm.network-trouble";

/// The subnets that the machine has routes to, separated by spaces; at most [`ROUTES_MAX`].
pub const ROUTES_LABEL: &str = "swarm.routes";

/// The maximum number of routes that a node reports. Every manager stores them for every node.
pub const ROUTES_MAX: usize = 32;

/// Present on nodes that answer probes of the UDP port between nodes.
pub const PROBES_LABEL: &str = "swarm.network-probes";

/// The MTU of the link that carries the traffic of the node's tasks. Absent before 0.4.0.
pub const LINK_MTU_LABEL: &str = "swarm.link-mtu";

fn label<'a>(node: &'a Node, key: &str) -> Option<&'a str> {
    Some(node.description.as_ref()?.engine.labels.get(key)?)
}

/// Returns the node's current network problem.
pub fn problem(node: &Node) -> Option<&str> {
    label(node, PROBLEM_LABEL)
}

/// See [`ROUTES_LABEL`].
pub fn routes(node: &Node) -> impl Iterator<Item = Subnet> {
    let routes = label(node, ROUTES_LABEL).unwrap_or_default().split(' ');
    routes.take(ROUTES_MAX).filter_map(|text| text.parse().ok())
}

/// See [`PROBES_LABEL`].
pub fn answers_probes(node: &Node) -> bool {
    label(node, PROBES_LABEL).is_some()
}

/// See [`LINK_MTU_LABEL`].
pub fn link_mtu(node: &Node) -> Option<u16> {
    label(node, LINK_MTU_LABEL)?.parse().ok()
}

/// The only driver option of a task's network that has an effect: sysctls of its interface.
pub const SYSCTLS_OPTION: &str = "com.docker.network.endpoint.sysctls";

/// The network plugin that a node lists if its daemon and its engine apply [`SYSCTLS_OPTION`].
pub const SYSCTLS_PLUGIN: &str = "swarmd-interface-sysctls";
