//! The nodes and backends of the routing mesh.

use std::collections::{BTreeMap, BTreeSet};
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};
use std::sync::Arc;

use cluster_state::State;
use imbl::OrdMap;
use types::network::ipv4_without_prefix;
use types::port_scope::Bind;
use types::service::{Endpoint, PortConfig, PublishMode};
use types::{Network, NetworkId, Node, NodeId, NodeState, Task, TaskId};

use crate::data_path::{answers_probes, host_of, serves};
use crate::default_ports::{self, ScopedEndpoint};
use crate::diff::{differences, put};
use crate::last_endpoints::LastEndpoints;
use crate::lost_peers::is_given_up;

/// The state of the routing mesh. Every participating node has a full copy.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Mesh {
    /// The ingress network.
    pub network: Arc<Network>,
    /// UDP port of the traffic between nodes.
    pub vxlan_port: u16,
    /// The nodes that take part.
    pub nodes: OrdMap<NodeId, MeshNode>,
    /// The tasks that have ingress ports.
    pub backends: OrdMap<TaskId, Backend>,
}

/// A node of the mesh.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct MeshNode {
    /// Its address in the tunnels.
    pub address: Ipv4Addr,
    /// Its data path address, if known.
    pub host: Option<IpAddr>,
    /// The IPv6 addresses from which the machine may connect.
    pub ipv6_addresses: Vec<Ipv6Addr>,
    /// Whether it is up and answers probes of the UDP port.
    pub answers_probes: bool,
}

/// A task that has ingress ports.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Backend {
    /// The node that runs it.
    pub node: NodeId,
    /// All of its ports, including host-mode ones.
    pub endpoint: Arc<Endpoint>,
    /// Whether load balancing sends it new connections.
    pub serves: bool,
    /// Whether its ports are open to IPv6 clients.
    pub has_ipv6: bool,
    /// The nodes that match the constraints of a port, by the port's name.
    pub matching: BTreeMap<String, BTreeSet<NodeId>>,
}

/// A change of the mesh. `None` marks a removal.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct MeshUpdate {
    /// Nodes.
    pub nodes: Vec<(NodeId, Option<MeshNode>)>,
    /// Tasks.
    pub backends: Vec<(TaskId, Option<Backend>)>,
}

impl Mesh {
    /// Creates an empty mesh.
    pub fn new(network: Arc<Network>, vxlan_port: u16) -> Self {
        Self { network, vxlan_port, nodes: OrdMap::new(), backends: OrdMap::new() }
    }

    /// Applies an update.
    pub(crate) fn apply(&mut self, update: MeshUpdate) {
        for (node, mesh_node) in update.nodes {
            put(&mut self.nodes, node, mesh_node);
        }
        for (task, backend) in update.backends {
            put(&mut self.backends, task, backend);
        }
    }

    /// Returns the difference from `self` to `newer`.
    pub(crate) fn diff(&self, newer: &Self) -> MeshUpdate {
        MeshUpdate {
            nodes: differences(&self.nodes, &newer.nodes),
            backends: differences(&self.backends, &newer.backends),
        }
    }
}

impl Backend {
    /// Returns the ingress ports.
    pub fn ports(&self) -> impl Iterator<Item = &PortConfig> {
        ingress_ports(&self.endpoint)
    }

    /// Returns the address or interface on which `node` publishes a port, if it does.
    pub fn bind(&self, port: &PortConfig, node: NodeId) -> Option<Bind> {
        let scope = port.scope()?;
        let matching = self.matching.get(&port.name);
        let is_here = scope.constraints.is_empty() || matching.is_some_and(|m| m.contains(&node));
        if is_here {
            return Some(scope.bind);
        }

        let addresses = default_ports::addresses_elsewhere(&scope);
        (!addresses.is_empty()).then_some(Bind::Addresses(addresses))
    }

    /// Describes a task, if it has ingress ports, is active, and has not been given up.
    pub(crate) fn of(task: &Task, view: &State, last_endpoints: &LastEndpoints) -> Option<Self> {
        let endpoint = task.endpoint.as_ref()?;
        if !task.is_active() || ingress_ports(endpoint).next().is_none() {
            return None;
        }
        let node = task.node_id?;

        // The other nodes end the connections to a lost task when it leaves the mesh.
        if is_given_up(view, task) {
            return None;
        }

        let ScopedEndpoint { endpoint, mut matching } = default_ports::apply(view, task, endpoint);

        // A range of ports shares one name.
        for port in ingress_ports(&endpoint).filter(|port| port.is_scoped()) {
            if !matching.contains_key(&port.name)
                && let Some(nodes) = matching_nodes(port, view)
            {
                matching.insert(port.name.clone(), nodes);
            }
        }

        let record = view.nodes().get(node);
        let is_last = last_endpoints.contains(task) && record.is_some_and(|n| !n.blocks_mesh());
        Some(Self {
            node,
            endpoint,
            serves: is_last || (is_reachable(record) && serves(task)),
            has_ipv6: task.has_external_ipv6(),
            matching,
        })
    }
}

/// The nodes that match the constraints of a port; `None` if it has none.
fn matching_nodes(port: &PortConfig, view: &State) -> Option<BTreeSet<NodeId>> {
    let constraints = constraint::parse_all(&port.scope()?.constraints).ok()?;
    constraints.first()?;
    let matches = |node: &Node| constraints.iter().all(|c| constraint::matches(c, node));
    let nodes = view.nodes().iter().filter(|node| matches(node));
    Some(nodes.map(|node| node.id).collect())
}

/// Whether the mesh may send connections to the tasks of a node.
pub(crate) fn is_reachable(node: Option<&Arc<Node>>) -> bool {
    node.is_some_and(|node| node.status.state != NodeState::Down && !node.blocks_mesh())
}

impl MeshNode {
    /// Describes a node, if it has an address on the ingress network.
    pub(crate) fn of(node: &Node, mesh: NetworkId) -> Option<Self> {
        let attached = node.attachments.iter().find(|a| a.network.id == mesh)?;
        let own = node.data_path.links.iter().flat_map(|links| &links.addresses);
        let ipv6 = own.filter_map(|address| match address {
            IpAddr::V6(address) => Some(*address),
            IpAddr::V4(_) => None,
        });
        Some(Self {
            ipv6_addresses: ipv6.collect(),
            address: ipv4_without_prefix(attached.addresses.first()?)?,
            host: host_of(node),
            answers_probes: answers_probes(node),
        })
    }
}

fn ingress_ports(endpoint: &Endpoint) -> impl Iterator<Item = &PortConfig> {
    let ports = endpoint.ports.iter();
    ports.filter(|p| p.publish_mode == PublishMode::Ingress && p.published_port != 0)
}
