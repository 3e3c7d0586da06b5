//! What a node reports of its machine's networking, in engine labels of its description.

use crate::{Node, Subnet};

/// What is wrong with the networks of the cluster on a node, with the way out. Absent while
/// nothing is.
pub const TROUBLE_LABEL: &str = "swarm.network-trouble";

/// The subnets that the machine has routes to, separated by blanks, at most [`ROUTES_MAX`].
pub const ROUTES_LABEL: &str = "swarm.routes";

/// Most routes that a node reports. Every manager keeps them for every node.
pub const ROUTES_MAX: usize = 32;

/// Present on nodes that answer probes of the UDP port between nodes.
pub const PROBES_LABEL: &str = "swarm.network-probes";

fn label<'a>(node: &'a Node, key: &str) -> Option<&'a str> {
    Some(node.description.as_ref()?.engine.labels.get(key)?)
}

/// See [`TROUBLE_LABEL`].
pub fn trouble(node: &Node) -> Option<&str> {
    label(node, TROUBLE_LABEL)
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

/// The only driver option of a task's network that has an effect: sysctls of its interface.
pub const SYSCTLS_OPTION: &str = "com.docker.network.endpoint.sysctls";

/// The network plugin that a node lists if its daemon and its engine apply [`SYSCTLS_OPTION`].
pub const SYSCTLS_PLUGIN: &str = "swarmd-interface-sysctls";
