//! The managers' index of all network endpoints, derived from the cluster state.

use std::iter;
use std::net::{IpAddr, Ipv4Addr};
use std::sync::Arc;

use cluster_state::{Change, State};
use imbl::{OrdMap, OrdSet};
use template::spec::{TemplateContext, expand_text};
use types::naming::{RESOLVE_STARTING_LABEL, STACK_LABEL};
use types::network::ipv4_without_prefix;
use types::{
    Attachment, Network, NetworkId, Node, NodeId, NodeState, Task, TaskId, TaskState, Timestamp,
};

use crate::data_path::{answers_probes, data_path_port, host_of, serves};
use crate::diff::put;
use crate::directory::DirectoryEntry;
use crate::encryption::{Encryption, Peer, TunnelUsers};
use crate::engine_names::SHORT_ID_LEN;
use crate::last_endpoints::LastEndpoints;
use crate::mesh::{Backend, Mesh, MeshNode, MeshUpdate, is_reachable};
use crate::reach::{data_nodes_of_task, has_defaults};
use crate::replication_link::has_copies;
use crate::reserved::Reservations;
use crate::senders::Senders;

/// The endpoints of all networks. A clone is a cheap snapshot.
#[derive(Debug, Clone)]
pub struct Registry {
    version: u64,
    pub(crate) endpoints: OrdMap<NetworkId, Arc<Endpoints>>,
    /// The networks that a node has tasks on.
    pub(crate) networks_of: OrdMap<NodeId, OrdSet<NetworkId>>,
    pub(crate) vxlan_port: u16,
    pub(crate) mesh: Option<Mesh>,
    /// The backends whose ports are open on some nodes only. Any node change may affect them.
    constrained: OrdSet<TaskId>,
    last_endpoints: LastEndpoints,
    pub(crate) reserved: Reservations,
    pub(crate) senders: Senders,
    pub(crate) encryption: Option<Encryption>,
    pub(crate) tunnel_users: TunnelUsers,
}

/// The endpoints of one network.
#[derive(Debug, Clone)]
pub(crate) struct Endpoints {
    pub(crate) network: Arc<Network>,
    /// The task that currently owns each address.
    pub(crate) members: OrdMap<Ipv4Addr, Member>,
    /// Other tasks with the same address, which wait for it or have handed it over.
    standby: OrdMap<Ipv4Addr, Vec<Member>>,
    /// The addresses that a replacement has taken from a task which is still meant to run.
    lent: OrdSet<Ipv4Addr>,
    /// The number of task addresses that each node has on the network.
    pub(crate) nodes: OrdMap<NodeId, usize>,
}

/// A task on a network, and where it is.
#[derive(Debug, Clone)]
pub(crate) struct Member {
    task: Arc<Task>,
    node: NodeId,
    at: Reachability,
    hostname: Arc<str>,
    is_last_endpoint: bool,
}

/// How a node is reached.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
struct Reachability {
    /// Its address, once that is known.
    host: Option<IpAddr>,
    is_up: bool,
    answers_probes: bool,
}

impl Registry {
    /// Builds the registry from the cluster state.
    pub fn new(view: &State) -> Self {
        let mut registry = Self {
            version: view.version(),
            endpoints: OrdMap::new(),
            networks_of: OrdMap::new(),
            vxlan_port: data_path_port(view),
            encryption: Encryption::read(view),
            tunnel_users: TunnelUsers::of(view),
            mesh: None,
            constrained: OrdSet::new(),
            last_endpoints: LastEndpoints::of(view),
            reserved: Reservations::default(),
            senders: Senders::for_nodes(view),
        };

        for service in view.services().iter() {
            registry.reserved.set(service.id, Some(service), view);
        }
        for task in view.tasks().iter() {
            registry.put(task, view);
        }
        registry.read_mesh(view);
        registry
    }

    fn read_mesh(&mut self, view: &State) {
        let backend = |task: &Task| Backend::of(task, view, &self.last_endpoints);
        let ingress = view.networks().iter().find(|network| network.spec.ingress);
        self.mesh = ingress.map(|network| {
            let mut mesh = Mesh::new(network.clone(), self.vxlan_port);
            let id = network.id;
            let mesh_nodes = view.nodes().iter().map(|node| (node.id, MeshNode::of(node, id)));
            let backends = view.tasks().iter().map(|task| (task.id, backend(task)));
            mesh.apply(MeshUpdate {
                nodes: mesh_nodes.collect(),
                backends: backends.filter(|(_, backend)| backend.is_some()).collect(),
            });
            mesh
        });
        let backends = self.mesh.iter().flat_map(|mesh| &mesh.backends);
        let constrained = backends.filter(|(_, backend)| !backend.matching.is_empty());
        self.constrained = constrained.map(|(task, _)| *task).collect();
    }

    /// Applies a change that `view` already contains. Returns whether it affected the registry.
    pub fn observe(&mut self, change: &Change, view: &State) -> bool {
        let of_last_endpoints = self.observe_last_endpoints(change, view);
        let of_encryption = self.observe_encryption(change, view);
        let of_mesh = self.observe_mesh(change, view);
        let of_networks = self.observe_networks(change, view);
        let of_senders = self.observe_senders(change, view);
        let changed = of_last_endpoints || of_encryption || of_mesh || of_networks || of_senders;
        if changed {
            self.version = view.version();
        }
        changed
    }

    /// Returns the version of the cluster state at the last relevant change.
    pub fn version(&self) -> u64 {
        self.version
    }

    /// Updates the tasks that gain or lose their traffic because another task has changed.
    fn observe_last_endpoints(&mut self, change: &Change, view: &State) -> bool {
        let changed = self.last_endpoints.observe(change, view);
        for task in changed.iter().filter_map(|id| view.tasks().get(*id)) {
            if let Some(mesh) = &mut self.mesh {
                put(&mut mesh.backends, task.id, Backend::of(task, view, &self.last_endpoints));
            }

            let is_last = self.last_endpoints.contains(task);
            for attached in task.networks.iter() {
                if let Some(endpoints) = self.endpoints.get_mut(&attached.network.id) {
                    Arc::make_mut(endpoints).set_last_endpoint(task, is_last);
                }
            }
        }
        !changed.is_empty()
    }

    fn observe_senders(&mut self, change: &Change, view: &State) -> bool {
        if !Senders::depend_on(change) {
            return false;
        }
        let before = std::mem::replace(&mut self.senders, Senders::for_nodes(view));
        before != self.senders
    }

    fn observe_encryption(&mut self, change: &Change, view: &State) -> bool {
        match (change, &mut self.encryption) {
            (Change::Node(diff), Some(known)) => {
                let peer = diff.new.as_ref().and_then(|node| Peer::of(node, view));
                return put(&mut known.peers, diff.latest().id, peer);
            }
            // Read the port again: the first manager builds its registry before the cluster object
            // exists.
            (Change::Cluster(_), _) => self.vxlan_port = data_path_port(view),
            (Change::Network(diff), _) if diff.latest().spec.is_encrypted() => {}
            (Change::ReplicationGroup(_), _) => {}
            (Change::Inventory(diff), _)
                if diff.old.as_deref().is_some_and(has_copies)
                    != diff.new.as_deref().is_some_and(has_copies) => {}
            _ => return false,
        }
        let before = std::mem::replace(&mut self.encryption, Encryption::read(view));
        let users = std::mem::replace(&mut self.tunnel_users, TunnelUsers::of(view));
        before != self.encryption || users != self.tunnel_users
    }

    fn observe_mesh(&mut self, change: &Change, view: &State) -> bool {
        if let Change::Network(diff) = change
            && diff.latest().spec.ingress
        {
            self.read_mesh(view);
            return true;
        }

        let Some(mesh) = &mut self.mesh else {
            return false;
        };
        let mut changed = false;
        if let Change::Node(diff) = change {
            let mesh_node = diff.new.as_ref().and_then(|node| MeshNode::of(node, mesh.network.id));
            changed = put(&mut mesh.nodes, diff.latest().id, mesh_node);
        }

        for id in affected_backends(change, view, &self.constrained) {
            let task = view.tasks().get(id);
            let backend = task.and_then(|task| Backend::of(task, view, &self.last_endpoints));
            if backend.as_ref().is_some_and(|backend| !backend.matching.is_empty()) {
                self.constrained.insert(id);
            } else {
                self.constrained.remove(&id);
            }
            changed |= put(&mut mesh.backends, id, backend);
        }
        changed
    }

    fn observe_networks(&mut self, change: &Change, view: &State) -> bool {
        match change {
            Change::Task(diff) => {
                let touched = |task: &Option<Arc<Task>>| task.as_deref().is_some_and(is_placed);
                if !touched(&diff.old) && !touched(&diff.new) {
                    return false;
                }
                diff.old.iter().for_each(|old| self.take(old));
                diff.new.iter().for_each(|new| self.put(new, view));
                true
            }
            Change::Service(diff) => self.reserved.set(diff.latest().id, diff.new.as_deref(), view),
            Change::Node(diff) => {
                let old = diff.old.as_deref().map(reachability);
                let new = diff.new.as_deref().map(reachability);
                old != new && self.update_node(diff.latest().id, new.unwrap_or_default())
            }
            _ => false,
        }
    }

    fn put(&mut self, task: &Arc<Task>, view: &State) {
        let Some(node) = task.node_id else { return };
        if !is_placed(task) {
            return;
        }

        let known = view.nodes().get(node).map(|node| &**node);
        let member = Member {
            task: task.clone(),
            node,
            at: known.map(reachability).unwrap_or_default(),
            hostname: hostname(task, known).unwrap_or_default().into(),
            is_last_endpoint: self.last_endpoints.contains(task),
        };

        // Engines carry the traffic of local networks themselves.
        for attached in task.networks.iter().filter(|attached| !attached.network.spec.is_local()) {
            let shared = self
                .endpoints
                .entry(attached.network.id)
                .or_insert_with(|| Arc::new(Endpoints::new(attached.network.clone())));
            let endpoints = Arc::make_mut(shared);
            for address in attached.addresses.iter().filter_map(|cidr| ipv4_without_prefix(cidr)) {
                endpoints.change(address, |members| members.push(member.clone()));
                *endpoints.nodes.entry(node).or_default() += 1;
            }

            let networks = self.networks_of.entry(node).or_default();
            networks.insert(attached.network.id);
        }
    }

    fn take(&mut self, task: &Task) {
        let Some(node) = task.node_id else { return };
        if !is_placed(task) {
            return;
        }

        for attached in task.networks.iter() {
            let Some(endpoints) = self.endpoints.get_mut(&attached.network.id) else {
                continue;
            };
            let endpoints = Arc::make_mut(endpoints);
            for address in attached.addresses.iter().filter_map(|cidr| ipv4_without_prefix(cidr)) {
                endpoints
                    .change(address, |members| members.retain(|member| member.task.id != task.id));
                endpoints.leave(node);
            }

            let has_node_left = !endpoints.nodes.contains_key(&node);
            if has_node_left && let Some(networks) = self.networks_of.get_mut(&node) {
                networks.remove(&attached.network.id);
                if networks.is_empty() {
                    self.networks_of.remove(&node);
                }
            }

            if endpoints.nodes.is_empty() {
                debug_assert!(endpoints.members.is_empty(), "a network without nodes has no tasks");
                self.endpoints.remove(&attached.network.id);
            }
        }
    }

    /// Updates the reachability of a node. Returns whether the node has tasks on any network.
    fn update_node(&mut self, node: NodeId, reachability: Reachability) -> bool {
        let networks = self.networks_of.get(&node).cloned().unwrap_or_default();
        for id in &networks {
            let Some(endpoints) = self.endpoints.get_mut(id) else {
                continue;
            };
            let endpoints = Arc::make_mut(endpoints);

            let addresses: Vec<_> = endpoints
                .members
                .iter()
                .filter(|(_, member)| member.node == node)
                .map(|(address, _)| address)
                .chain(endpoints.standby.keys())
                .copied()
                .collect();
            for address in addresses {
                endpoints.change(address, |members| {
                    for member in members.iter_mut().filter(|member| member.node == node) {
                        member.at = reachability;
                    }
                });
            }
        }
        !networks.is_empty()
    }
}

impl Endpoints {
    /// Whether a task has an address here, and gets new connections at it.
    pub(crate) fn routes_to(&self, task: &Task) -> bool {
        let addresses = task.networks.iter().flat_map(|one| &one.addresses);
        let mut members = addresses.filter_map(|one| self.members.get(&ipv4_without_prefix(one)?));
        members.any(|member| member.task.id == task.id && member.serves())
    }

    /// Returns the owner of each address, as a node is to know it. A node disconnects a container
    /// for good once its address has moved, so it is not told while its own task may get it back.
    pub(crate) fn owners_for(&self, node: NodeId) -> OrdMap<Ipv4Addr, Member> {
        let mut owners = self.members.clone();
        for address in &self.lent {
            let mut lenders = self.standby.get(address).into_iter().flatten();
            if let Some(own) = lenders.find(|member| member.node == node && member.is_to_run()) {
                owners.insert(*address, own.clone());
            }
        }
        owners
    }

    fn new(network: Arc<Network>) -> Self {
        Self {
            network,
            members: OrdMap::new(),
            standby: OrdMap::new(),
            lent: OrdSet::new(),
            nodes: OrdMap::new(),
        }
    }

    /// Edits the tasks that list an address, and makes the one with the best claim its owner.
    fn change(&mut self, address: Ipv4Addr, change: impl FnOnce(&mut Vec<Member>)) {
        let mut members = self.standby.remove(&address).unwrap_or_default();
        members.extend(self.members.remove(&address));
        debug_assert!(members.is_sorted_by_key(Member::claim), "the address led to the best claim");
        change(&mut members);
        members.sort_by_key(Member::claim);
        self.members.extend(members.pop().map(|best| (address, best)));

        if members.iter().any(Member::is_to_run) {
            self.lent.insert(address);
        } else {
            self.lent.remove(&address);
        }
        if !members.is_empty() {
            self.standby.insert(address, members);
        }
    }

    fn set_last_endpoint(&mut self, task: &Task, is_last: bool) {
        let addresses = task.networks.iter().flat_map(|attached| &attached.addresses);
        for address in addresses.filter_map(|cidr| ipv4_without_prefix(cidr)) {
            self.change(address, |members| {
                for member in members.iter_mut().filter(|member| member.task.id == task.id) {
                    member.is_last_endpoint = is_last;
                }
            });
        }
    }

    fn leave(&mut self, node: NodeId) {
        debug_assert!(self.nodes.contains_key(&node), "only a node that is on it leaves");
        let left = self.nodes.get(&node).map_or(0, |count| count.saturating_sub(1));
        match left {
            0 => self.nodes.remove(&node),
            left => self.nodes.insert(node, left),
        };
    }
}

impl Member {
    /// Returns the task's directory entry, or `None` if it is not on this network.
    pub(crate) fn entry(&self, network: NetworkId) -> Option<DirectoryEntry> {
        let task = &self.task;
        let spec = &task.service_spec;
        let attached = task.networks.iter().find(|attached| attached.network.id == network)?;
        let virtual_ip = task
            .endpoint
            .iter()
            .flat_map(|endpoint| &endpoint.virtual_ips)
            .filter(|ip| ip.network_id == network)
            .find_map(|ip| ipv4_without_prefix(&ip.addr));
        let nameservers = spec.task.container().and_then(|container| container.dns.as_ref());
        let stack = spec.annotations.labels.get(STACK_LABEL);

        let entry = DirectoryEntry {
            node: self.node,
            host: self.at.host,
            task: task.id,
            name: types::naming::task_name(task),
            service: spec.annotations.name.clone(),
            aliases: attached.aliases.clone(),
            virtual_ip,
            serves: self.serves(),
            is_fallback: self.is_fallback(),
            is_given_up: self.is_given_up(),
            member: member_name(task).unwrap_or_default(),
            has_nameservers: nameservers.is_some_and(|dns| !dns.nameservers.is_empty()),
            hostname: self.hostname.to_string(),
            container: self.container().to_owned(),
            stack: stack.cloned().unwrap_or_default(),
            answers_probes: self.at.answers_probes,
            endpoint: String::new(),
            ports: crate::srv::listening_ports(spec),
        };

        // A standalone container brings its own names.
        Some(match Attachment::of(task) {
            None => entry,
            Some(attachment) => DirectoryEntry {
                aliases: attachment.aliases,
                has_nameservers: attachment.has_nameservers,
                hostname: attachment.hostname,
                container: attachment.container.chars().take(SHORT_ID_LEN).collect(),
                endpoint: attachment.endpoint,
                ..entry
            },
        })
    }

    /// Returns the short container ID. It must be hexadecimal, or a node could claim any DNS name.
    fn container(&self) -> &str {
        let container = self.task.status.container.as_ref();
        container
            .and_then(|container| container.container_id.get(..SHORT_ID_LEN))
            .filter(|id| id.bytes().all(|byte| byte.is_ascii_hexdigit()))
            .unwrap_or_default()
    }

    /// Returns the sort key among tasks that share an address; the highest owns the address. A
    /// stopping task keeps the address to finish its requests, until its successor may start or its
    /// node is down. A replacement keeps it from a task that is meant to run too, until the
    /// orchestrator has stopped one of them.
    fn claim(&self) -> (Option<Timestamp>, bool, bool, Timestamp, TaskId) {
        let task = &self.task;
        let to_run_since = self.is_to_run().then_some(task.meta.created_at);
        let has_started = task.status.state >= TaskState::Starting;
        (to_run_since, self.at.is_up, has_started, task.meta.created_at, task.id)
    }

    fn is_to_run(&self) -> bool {
        (TaskState::Running..=TaskState::Complete).contains(&self.task.desired_state)
    }

    fn serves(&self) -> bool {
        self.is_last_endpoint || (self.at.is_up && serves(&self.task))
    }

    fn is_given_up(&self) -> bool {
        !self.at.is_up && !self.task.is_runnable()
    }

    fn is_fallback(&self) -> bool {
        let task = &self.task;
        let labels = &task.service_annotations().labels;
        let is_found_starting = self.at.is_up
            && task.status.state == TaskState::Starting
            && task.is_runnable()
            && labels.get(RESOLVE_STARTING_LABEL).is_some_and(|value| value == "true");
        self.is_last_endpoint || is_found_starting
    }
}

/// Compares only the parts of an entry that can change after a task's addresses are allocated.
impl PartialEq for Member {
    fn eq(&self, other: &Self) -> bool {
        self.task.id == other.task.id
            && self.at == other.at
            && self.hostname == other.hostname
            && self.container() == other.container()
            && self.serves() == other.serves()
            && self.is_fallback() == other.is_fallback()
            && self.is_given_up() == other.is_given_up()
            && Attachment::of(&self.task) == Attachment::of(&other.task)
    }
}

/// Returns the tasks whose backends a change may alter. `constrained` has those whose ports are
/// open on some nodes only.
fn affected_backends(change: &Change, view: &State, constrained: &OrdSet<TaskId>) -> Vec<TaskId> {
    let stored = || constrained.iter().filter_map(|id| view.tasks().get(*id));
    match change {
        Change::Task(diff) => {
            let task = diff.latest();
            let mut affected = vec![task.id];

            // A port is open where the data of all tasks of its service is.
            if let Some(service) = task.service_id.and_then(|id| view.services().get(id))
                && has_defaults(&service.spec)
                && iter::once(&service.spec)
                    .chain(&service.previous_spec)
                    .any(|spec| volume_claims::may_have_claims(spec))
            {
                let siblings = view.tasks().of_service(service.id);
                let pinned = siblings.filter(|other| !data_nodes_of_task(view, other).is_empty());
                affected.extend(pinned.map(|other| other.id));
            }
            affected
        }
        Change::Service(diff) => {
            // The tasks of a removed service keep their ports as they are until they stop.
            let Some(new) = &diff.new else { return Vec::new() };
            let old_specs =
                diff.old.iter().flat_map(|old| iter::once(&old.spec).chain(&old.previous_spec));
            if !old_specs.chain([&new.spec]).any(|spec| has_defaults(spec)) {
                return Vec::new();
            }
            view.tasks().of_service(new.id).map(|task| task.id).collect()
        }
        Change::Node(diff) => {
            // The node may now match the constraints of other ports.
            let mut affected: Vec<_> = constrained.iter().copied().collect();

            // Which tasks of a node serve depends on why it is unreachable.
            if !is_reachable(diff.old.as_ref()) || !is_reachable(diff.new.as_ref()) {
                affected.extend(view.tasks().on_node(diff.latest().id).map(|task| task.id));
            }
            affected
        }
        Change::Ingress(_) | Change::Cluster(_) => constrained.iter().copied().collect(),
        Change::Claim(_) | Change::Inventory(_) | Change::ReplicationGroup(_) => {
            stored().filter(|task| volume_claims::needs_review(task)).map(|task| task.id).collect()
        }
        _ => Vec::new(),
    }
}

/// Whether a task is on a network and on a node.
fn is_placed(task: &Task) -> bool {
    !task.networks.is_empty() && task.is_active() && task.node_id.is_some()
}

fn member_name(task: &Task) -> Option<String> {
    let spec = &task.service_spec;
    types::members::is_member(spec).then(|| types::members::member_name(spec, task.slot))
}

/// The host name that the spec of a task gives it on a node.
fn hostname(task: &Task, node: Option<&Node>) -> Option<String> {
    let template = &task.spec().container()?.hostname;
    if template.is_empty() {
        return member_name(task);
    }
    let node = node?.description.clone().unwrap_or_default();
    let facts = TemplateContext::of(task, task.node_id, &node.hostname, &node.platform);
    let name = expand_text(template, &facts).ok()?;
    // A node chooses its own host name, and must not use it to hijack an external domain.
    let is_claimed =
        name != *template && node.hostname.contains('.') && name.contains(&node.hostname);
    // DNS names are limited to 253 bytes, and a template can expand to far more.
    (!is_claimed && name.len() <= 253).then_some(name)
}

fn reachability(node: &Node) -> Reachability {
    Reachability {
        host: host_of(node),
        is_up: node.status.state != NodeState::Down,
        answers_probes: answers_probes(node),
    }
}
