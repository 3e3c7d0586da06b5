//! Computes the targets to which a node forwards each published port.

use std::collections::{BTreeMap, BTreeSet};
use std::net::{IpAddr, Ipv4Addr};

use overlay::{Backend, Mesh};
use types::port_scope::Bind;
use types::service::{PortConfig, Protocol};
use types::{NodeId, TaskId};

use super::tunnel::far_end;
use crate::conntrack::Flow;
use crate::family::Family;
use crate::host::is_local_resolver;
use crate::process::ProcessStage;
use crate::reserved::{MARK, MARK_MASK};

/// A published port.
pub(crate) type Port = (Protocol, u32);

/// A DNAT target: an address, which [`Family::address`] maps, and a port.
pub(crate) type Target = (Ipv4Addr, u32);

/// The tasks that run here, with their addresses.
pub(crate) type Local = BTreeMap<TaskId, (Ipv4Addr, ProcessStage)>;

/// The forwarding table of one node and address family.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct PortTargets {
    pub(crate) family: Family,
    /// The targets for connections from clients.
    pub(crate) clients: BTreeMap<Port, Vec<Target>>,
    /// The local targets for connections that other nodes forward.
    pub(crate) peers: BTreeMap<Port, Vec<Target>>,
    /// Ports that are open at one address or interface.
    pub(crate) bound: BTreeMap<Port, Bind>,
}

/// Returns the address or interface to which this node binds each restricted port. `None` means
/// that the port is closed on this node.
///
/// During an update, the tasks behind a port may have different scopes. A restriction of one task
/// then applies to all tasks, so that no task is exposed where it must not be. If two restrictions
/// differ, the first is used, since the user has requested both.
fn scopes(mesh: &Mesh, node: NodeId) -> BTreeMap<Port, Option<Bind>> {
    let mut scopes = BTreeMap::new();
    for backend in mesh.backends.values() {
        for port in backend.ports().filter(|p| p.is_scoped() || p.is_on_localhost()) {
            let known = scopes.entry(key(port)).or_insert(Some(Bind::Any));
            match backend.bind(port, node) {
                Some(bind) if *known == Some(Bind::Any) => *known = Some(bind),
                Some(_) => {}
                None => *known = None,
            }
        }
    }
    scopes
}

fn key(port: &PortConfig) -> Port {
    (port.protocol, port.published_port)
}

impl PortTargets {
    /// Returns a table without any open ports.
    pub(crate) fn none(family: Family) -> Self {
        Self { family, clients: BTreeMap::new(), peers: BTreeMap::new(), bound: BTreeMap::new() }
    }

    pub(crate) fn find(mesh: &Mesh, node: NodeId, local: &Local, family: Family) -> Self {
        let mut table = Self::none(family);
        // Fallback targets: peers may still send connections for a task that has just stopped
        // serving, or already for one that is about to serve.
        let mut fallback = BTreeMap::new();
        let has_family = |(_, backend): &(_, &Backend)| family == Family::V4 || backend.has_ipv6;
        for (task, backend) in mesh.backends.iter().filter(has_family) {
            let here = local.get(task).filter(|_| backend.node == node);
            for port in backend.ports() {
                let target = if backend.node == node {
                    here.map(|(at, _)| (*at, port.target_port))
                } else {
                    address_for(mesh, node, backend.node).map(|at| (at, port.published_port))
                };
                let Some(target) = target else { continue };
                if backend.serves {
                    table.clients.entry(key(port)).or_default().push(target);
                }
                if let Some((_, stage)) = here {
                    let targets = if backend.serves {
                        table.peers.entry(key(port)).or_default()
                    } else {
                        fallback.entry((rank(*stage), key(port))).or_insert_with(Vec::new)
                    };
                    targets.push(target);
                }
            }
        }
        for ((_, port), targets) in fallback {
            table.peers.entry(port).or_insert(targets);
        }
        table.narrow(scopes(mesh, node));
        table
    }

    fn narrow(&mut self, scopes: BTreeMap<Port, Option<Bind>>) {
        for (port, bind) in scopes {
            match bind {
                Some(Bind::Any) => {}
                Some(Bind::Address(at)) if Family::of(at) != self.family => {
                    self.clients.remove(&port);
                }
                Some(bind) => drop(self.bound.insert(port, bind)),
                None => drop(self.clients.remove(&port)),
            }
        }
    }

    /// Keeps only the UDP ports.
    pub(crate) fn of_udp(mut self) -> Self {
        for table in [&mut self.clients, &mut self.peers] {
            table.retain(|(protocol, _), _| *protocol == Protocol::Udp);
        }
        self
    }

    /// Whether a flow has a target that a new flow would not get. `own` are the host's addresses.
    pub(crate) fn is_stale(&self, flow: &Flow, own: &[IpAddr]) -> bool {
        let (address, port) = (flow.original.ip(), (Protocol::Udp, flow.original.port().into()));
        if flow.mark & MARK_MASK != MARK {
            // The flow began while the port had no target.
            let is_spared = matches!(address, IpAddr::V4(at) if is_local_resolver(at, port.1));
            let is_open = self.is_bound_at(port, address) && own.contains(&address) && !is_spared;
            return self.clients.contains_key(&port) && is_open;
        }
        self.is_misdirected(port, flow)
    }

    /// Whether the mesh has sent a TCP connection attempt to a target that a new one would not get.
    pub(crate) fn is_stale_attempt(&self, flow: &Flow) -> bool {
        let port = (Protocol::Tcp, flow.original.port().into());
        flow.mark & MARK_MASK == MARK && self.is_misdirected(port, flow)
    }

    /// Whether a TCP port lacks a target that it has in `earlier`.
    pub(crate) fn has_lost_tcp_target(&self, earlier: &Self) -> bool {
        let has_lost = |old: &BTreeMap<Port, Vec<Target>>, new: &BTreeMap<Port, Vec<Target>>| {
            let mut ports = old.iter().filter(|(port, _)| port.0 == Protocol::Tcp);
            ports.any(|(port, targets)| {
                let left: BTreeSet<_> = new.get(port).into_iter().flatten().collect();
                targets.iter().any(|target| !left.contains(target))
            })
        };
        has_lost(&earlier.clients, &self.clients) || has_lost(&earlier.peers, &self.peers)
    }

    fn is_bound_at(&self, port: Port, address: IpAddr) -> bool {
        match self.bound.get(&port) {
            Some(Bind::Address(bound)) => address == *bound,
            _ => true,
        }
    }

    /// Whether a flow with a mark of the mesh leads elsewhere than to a target of `port`.
    fn is_misdirected(&self, port: Port, flow: &Flow) -> bool {
        let table = match flow.mark {
            MARK if !self.is_bound_at(port, flow.original.ip()) => return true,
            MARK => &self.clients,
            _ => &self.peers,
        };
        let is_its = |(at, port): &Target| {
            self.family.address(*at) == flow.target.ip() && *port == u32::from(flow.target.port())
        };
        !table.get(&port).is_some_and(|all| all.iter().any(is_its))
    }
}

/// The address by which a node sends connections to another; `None` if it has no tunnel there.
fn address_for(mesh: &Mesh, node: NodeId, other: NodeId) -> Option<Ipv4Addr> {
    let other = mesh.nodes.get(&other).filter(|mesh_node| mesh_node.host.is_some())?;
    Some(far_end(mesh.nodes.get(&node)?.address, other.address))
}

/// Ranks fallback targets. A task with a lower rank is more likely to respond.
fn rank(stage: ProcessStage) -> u8 {
    match stage {
        ProcessStage::Listening => 0,
        ProcessStage::Starting => 1,
        ProcessStage::Stopping => 2,
    }
}
