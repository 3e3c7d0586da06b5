//! Decides where the ports are open that a compose file leaves to the defaults.
//!
//! `compose up` lists such ports in service labels ([`types::port_set`]), so that a change
//! replaces no task of the mesh. [`PortDefaults`] has the rules that follow from a spec alone, and
//! [`ServiceReach`] adds those that depend on the cluster. The routing mesh, the report of a deploy
//! and the check for harmful changes all ask them. See "Where a port is open" in
//! `design/networks.md`.

use std::collections::{BTreeMap, BTreeSet};
use std::net::{IpAddr, Ipv4Addr};
use std::{fmt, iter};

use cluster_state::State;
use types::port_scope::{Bind, PortScope};
use types::port_set::{
    LABEL_PREFIX, OF_DATABASES_LABEL, PortSet, WITHOUT_ADDRESS_LABEL, WITHOUT_MODE_LABEL,
};
use types::route::Route;
use types::route::middleware::is_protection;
use types::service::{Endpoint, PortConfig, Protocol, PublishMode};
use types::{Node, NodeId, ServiceId, ServiceSpec, Task};
use volume_claims::databases::is_database;

/// The maximum number of nodes that a message names.
const NAMES_MAX: usize = 5;

/// Why a port is open only on localhost, on every node.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Confinement {
    /// It leads to a well-known database: the service, or one that shares its network namespace.
    Database,
    /// The port would bypass the protection of the route with this address.
    Route(String),
}

impl fmt::Display for Confinement {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Database => f.write_str("it belongs to a database"),
            Self::Route(route) => write!(f, "it would bypass the protection of {route}"),
        }
    }
}

/// Where a port is open.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Reach {
    /// Where its own address, interface and constraints say.
    AsPublished,
    /// Only on localhost.
    Localhost(Confinement),
    /// On some nodes.
    Nodes(OpenNodes),
}

/// The nodes on which a port is open.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct OpenNodes {
    /// The nodes that open it at all their addresses.
    pub open: BTreeSet<NodeId>,
    /// The nodes that would open it if their firewalls admitted it.
    pub firewalled: BTreeSet<NodeId>,
    /// The addresses at which the other nodes open it.
    pub elsewhere: Vec<IpAddr>,
}

/// Lists nodes for a message about a port.
pub fn node_names(state: &State, nodes: &BTreeSet<NodeId>) -> String {
    let mut names: Vec<_> = nodes.iter().map(|node| state.node_name(*node)).collect();
    names.sort_unstable();
    if names.len() > NAMES_MAX {
        names.truncate(NAMES_MAX);
        return format!("{} and {} more", names.join(", "), nodes.len() - NAMES_MAX);
    }
    names.join(", ")
}

/// Returns whether a spec leaves any port to the defaults.
pub fn has_defaults(spec: &ServiceSpec) -> bool {
    spec.annotations.labels.keys().any(|key| key.starts_with(LABEL_PREFIX))
}

/// Returns the allocated ports, in which those that a spec opens only on localhost have that
/// address.
pub fn effective_ports(spec: &ServiceSpec, endpoint: &Endpoint) -> Vec<PortConfig> {
    let defaults = PortDefaults::of(spec);
    let mut ports = endpoint.ports.clone();
    for (port, asked) in iter::zip(&mut ports, &endpoint.spec.ports) {
        if defaults.confinement(asked).is_some() {
            port.name = localhost_name(asked);
        }
    }
    ports
}

/// Returns the name that binds a port to localhost, on the nodes that its constraints choose.
pub(crate) fn localhost_name(port: &PortConfig) -> String {
    let bind = Bind::Address(Ipv4Addr::LOCALHOST.into());
    let scope = PortScope { bind, ..port.scope().unwrap_or_default() };
    scope.name().unwrap_or_else(|_| types::service::LOCALHOST_PORT.to_owned())
}

/// The ports that a spec leaves to the defaults.
#[derive(Debug)]
pub struct PortDefaults<'a> {
    spec: &'a ServiceSpec,
    without_address: PortSet,
    without_mode: PortSet,
    of_databases: PortSet,
}

impl<'a> PortDefaults<'a> {
    /// Reads the labels of a spec.
    pub fn of(spec: &'a ServiceSpec) -> Self {
        let read = |key: &str| {
            spec.annotations.labels.get(key).map(|text| PortSet::read(text)).unwrap_or_default()
        };
        Self {
            spec,
            without_address: read(WITHOUT_ADDRESS_LABEL),
            without_mode: read(WITHOUT_MODE_LABEL),
            of_databases: read(OF_DATABASES_LABEL),
        }
    }

    /// Returns whether the file gives no address for a port of the spec.
    pub fn lacks_address(&self, asked: &PortConfig) -> bool {
        is_listed(&self.without_address, asked)
    }

    /// Returns whether the file does not choose the nodes for a port of the spec.
    pub fn lacks_mode(&self, asked: &PortConfig) -> bool {
        asked.publish_mode == PublishMode::Ingress
            && is_listed(&self.without_mode, asked)
            && !asked.is_scoped()
    }

    /// Returns why a port of the spec is open only on localhost, if it is.
    pub fn confinement(&self, asked: &PortConfig) -> Option<Confinement> {
        if !self.lacks_address(asked) {
            return None;
        }
        if is_database(self.spec) || is_listed(&self.of_databases, asked) {
            return Some(Confinement::Database);
        }
        self.bypassed_route(asked).map(|route| Confinement::Route(route.address()))
    }

    fn bypassed_route(&self, asked: &PortConfig) -> Option<&'a Route> {
        let routes = &self.spec.options.routes;
        let leads_to_port = |route: &Route| u32::from(route.port) == asked.target_port;
        if asked.protocol != Protocol::Tcp || !routes.values().any(leads_to_port) {
            return None;
        }

        // A route that denies a path has no port, and protects a part of the other routes.
        routes.values().find(|route| {
            (leads_to_port(route) || route.port == 0)
                && route.middlewares.iter().any(|(key, _)| is_protection(key))
        })
    }
}

/// A label may outlast its port, so it says nothing about one that has an address.
fn is_listed(set: &PortSet, asked: &PortConfig) -> bool {
    set.contains(asked.protocol, asked.published_port)
        && asked.scope().is_some_and(|scope| scope.bind == Bind::Any)
}

/// Where the ports of one spec are open in a cluster.
#[derive(Debug)]
pub struct ServiceReach<'a> {
    view: &'a State,
    service: Option<ServiceId>,
    defaults: PortDefaults<'a>,
    /// The nodes that may run the service, by its constraints and its data.
    own_nodes: BTreeSet<NodeId>,
    /// The ports that each node with a firewall admits.
    firewalls: BTreeMap<NodeId, PortSet>,
}

impl<'a> ServiceReach<'a> {
    /// Looks up the nodes for a spec of a service, which need not be its current one.
    pub fn new(view: &'a State, service: Option<ServiceId>, spec: &'a ServiceSpec) -> Self {
        let defaults = PortDefaults::of(spec);
        let mut reach = Self {
            view,
            service,
            defaults,
            own_nodes: BTreeSet::new(),
            firewalls: BTreeMap::new(),
        };
        if !has_defaults(spec) {
            return reach;
        }

        let data_nodes = service.and_then(|service| data_nodes(view, service));
        for node in view.nodes().iter() {
            let has_data = data_nodes.as_ref().is_none_or(|nodes| nodes.contains(&node.id));
            if has_data && constraint::constraints_hold(node, &spec.task) {
                reach.own_nodes.insert(node.id);
            }
            if let Some(admitted) = node.conditions().admitted_ports() {
                reach.firewalls.insert(node.id, admitted);
            }
        }
        reach
    }

    /// Returns the rules of the spec.
    pub fn defaults(&self) -> &PortDefaults<'a> {
        &self.defaults
    }

    /// Returns where a port of the spec is open. `number` is the one that it was given.
    pub fn of(&self, asked: &PortConfig, number: u32) -> Reach {
        if let Some(confinement) = self.defaults.confinement(asked) {
            return Reach::Localhost(confinement);
        }
        let lacks_address = self.defaults.lacks_address(asked);
        let lacks_mode = self.defaults.lacks_mode(asked);
        if !lacks_address && !lacks_mode {
            return Reach::AsPublished;
        }
        if asked.publish_mode == PublishMode::Host {
            return self.of_host_port(asked);
        }

        let constraints = asked.scope().unwrap_or_default().constraints;
        let is_chosen = |node: &Node| {
            (!lacks_mode || self.own_nodes.contains(&node.id))
                && constraint::check_all(&constraints, node)
        };
        let admits = |node: &NodeId| {
            let firewall = self.firewalls.get(node);
            !lacks_address || firewall.is_none_or(|ports| ports.contains(asked.protocol, number))
        };
        let chosen = self.view.nodes().iter().filter(|node| is_chosen(node));
        let (open, firewalled) = chosen.map(|node| node.id).partition(admits);

        // The constraints of a port close it completely on the other nodes.
        let mut elsewhere: Vec<IpAddr> = Vec::new();
        if constraints.is_empty() {
            elsewhere.push(Ipv4Addr::LOCALHOST.into());
            for floating in self.view.ingress().into_iter().flat_map(|ingress| &ingress.addresses) {
                if floating.holder.as_ref().is_some_and(admits) {
                    elsewhere.push(floating.address);
                }
            }
        }
        Reach::Nodes(OpenNodes { open, firewalled, elsewhere })
    }

    /// A firewall matters to a port in mode host only where a task runs. The other nodes count as
    /// open, because nothing closes there.
    fn of_host_port(&self, asked: &PortConfig) -> Reach {
        let tasks = self.service.into_iter().flat_map(|id| self.view.tasks().of_service(id));
        let firewalled: BTreeSet<_> = tasks
            .filter(|task| task.is_runnable())
            .filter_map(|task| task.node_id)
            .filter(|node| {
                let firewall = self.firewalls.get(node);
                firewall.is_some_and(|ports| !ports.contains(asked.protocol, asked.published_port))
            })
            .collect();
        if firewalled.is_empty() {
            return Reach::AsPublished;
        }

        let nodes = self.view.nodes().iter().map(|node| node.id);
        let open = nodes.filter(|node| !firewalled.contains(node)).collect();
        Reach::Nodes(OpenNodes { open, firewalled, elsewhere: Vec::new() })
    }
}

/// Returns the nodes to which their data ties the tasks of a service, or `None` if a task may run
/// elsewhere.
fn data_nodes(view: &State, service: ServiceId) -> Option<BTreeSet<NodeId>> {
    let mut nodes = BTreeSet::new();
    for task in view.tasks().of_service(service).filter(|task| task.is_active()) {
        let of_task = data_nodes_of_task(view, task);
        // A task gets its first claims together with its node.
        if of_task.is_empty() && task.node_id.is_some() {
            return None;
        }
        nodes.extend(of_task);
    }
    (!nodes.is_empty()).then_some(nodes)
}

/// Returns the nodes with the volumes that a task waits for, and with their standby copies.
pub(crate) fn data_nodes_of_task(view: &State, task: &Task) -> Vec<NodeId> {
    let mut nodes = Vec::new();
    for used in volume_claims::uses(view, task) {
        if let Some(claim) = used.claim(view)
            && used.waits
        {
            nodes.push(claim.node);
            let group = view.replication_group_of(&used.volume);
            nodes.extend(group.and_then(|group| group.spec.standby));
        }
    }
    nodes
}
