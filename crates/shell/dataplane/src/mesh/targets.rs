//! Computes the targets to which a node forwards each published port.
//!
//! A client's connection may go to any serving task. A connection that a peer has forwarded goes
//! only to a local task, so it crosses at most one tunnel.

use std::collections::{BTreeMap, BTreeSet};
use std::net::{IpAddr, Ipv4Addr};

use overlay::Mesh;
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
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Port {
    pub(crate) protocol: Protocol,
    pub(crate) number: u32,
}

impl Port {
    fn published_by(config: &PortConfig) -> Self {
        Self { protocol: config.protocol, number: config.published_port }
    }
}

/// A DNAT target.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Target {
    /// [`Family::address`] maps it to the family of the table.
    pub(crate) address: Ipv4Addr,
    pub(crate) port: u32,
}

/// A task behind a published port that runs on this node.
#[derive(Debug, Clone, Copy)]
pub(crate) struct LocalBackend {
    pub(crate) address: Ipv4Addr,
    pub(crate) stage: ProcessStage,
}

pub(crate) type LocalBackends = BTreeMap<TaskId, LocalBackend>;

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
fn port_scopes(mesh: &Mesh, node: NodeId) -> BTreeMap<Port, Option<Bind>> {
    let mut scopes = BTreeMap::new();
    for backend in mesh.backends.values() {
        for port in backend.ports().filter(|port| port.is_scoped() || port.is_on_localhost()) {
            let scope = scopes.entry(Port::published_by(port)).or_insert(Some(Bind::Any));
            match backend.bind(port, node) {
                Some(bind) if *scope == Some(Bind::Any) => *scope = Some(bind),
                Some(_) => {}
                None => *scope = None,
            }
        }
    }
    scopes
}

impl PortTargets {
    /// Returns a table without any open ports.
    pub(crate) fn none(family: Family) -> Self {
        Self { family, clients: BTreeMap::new(), peers: BTreeMap::new(), bound: BTreeMap::new() }
    }

    /// Computes the table of `node` for one family.
    pub(crate) fn find(mesh: &Mesh, node: NodeId, local: &LocalBackends, family: Family) -> Self {
        let mut table = Self::none(family);

        // Fallback targets: peers may still send connections for a task that has just stopped
        // serving, or already for one that is about to serve.
        let mut fallbacks: BTreeMap<_, Vec<Target>> = BTreeMap::new();
        for (task, backend) in &mesh.backends {
            if family == Family::V6 && !backend.has_ipv6 {
                continue;
            }

            if backend.node != node {
                if backend.serves
                    && let Some(address) = tunnel_address(mesh, node, backend.node)
                {
                    for port in backend.ports().map(Port::published_by) {
                        let target = Target { address, port: port.number };
                        table.clients.entry(port).or_default().push(target);
                    }
                }
                continue;
            }

            let Some(&LocalBackend { address, stage }) = local.get(task) else { continue };
            for config in backend.ports() {
                let port = Port::published_by(config);
                let target = Target { address, port: config.target_port };
                if backend.serves {
                    table.clients.entry(port).or_default().push(target);
                    table.peers.entry(port).or_default().push(target);
                } else {
                    fallbacks.entry((fallback_rank(stage), port)).or_default().push(target);
                }
            }
        }

        // The map is ordered by rank, so a port without a serving task gets its best fallbacks.
        for ((_rank, port), targets) in fallbacks {
            table.peers.entry(port).or_insert(targets);
        }

        table.restrict(port_scopes(mesh, node));
        table
    }

    /// Binds or closes ports as [`port_scopes`] says.
    fn restrict(&mut self, scopes: BTreeMap<Port, Option<Bind>>) {
        for (port, bind) in scopes {
            match bind {
                Some(Bind::Any) => {}
                Some(Bind::Address(address)) if Family::of(address) != self.family => {
                    self.clients.remove(&port);
                }
                Some(Bind::Addresses(mut addresses)) => {
                    addresses.retain(|address| Family::of(*address) == self.family);
                    if addresses.is_empty() {
                        self.clients.remove(&port);
                    } else {
                        self.bound.insert(port, Bind::Addresses(addresses));
                    }
                }
                Some(bind) => {
                    self.bound.insert(port, bind);
                }
                None => {
                    self.clients.remove(&port);
                }
            }
        }
    }

    /// Keeps only the UDP ports.
    pub(crate) fn only_udp(mut self) -> Self {
        for table in [&mut self.clients, &mut self.peers] {
            table.retain(|port, _| port.protocol == Protocol::Udp);
        }
        self
    }

    /// Whether a UDP flow has a target that a new flow would not get.
    pub(crate) fn is_stale(&self, flow: &Flow, host_addresses: &[IpAddr]) -> bool {
        let port = Port { protocol: Protocol::Udp, number: flow.original.port().into() };
        if flow.mark & MARK_MASK == MARK {
            return self.is_misdirected(port, flow);
        }

        // The flow began while the port had no target. It is stale if the mesh would take it now.
        let address = flow.original.ip();
        let is_exempt = matches!(address, IpAddr::V4(ipv4) if is_local_resolver(ipv4, port.number));
        let is_open =
            self.is_bound_at(port, address) && host_addresses.contains(&address) && !is_exempt;
        self.clients.contains_key(&port) && is_open
    }

    /// Whether the mesh has sent a TCP connection attempt to a target that a new one would not get.
    pub(crate) fn is_stale_attempt(&self, flow: &Flow) -> bool {
        let port = Port { protocol: Protocol::Tcp, number: flow.original.port().into() };
        flow.mark & MARK_MASK == MARK && self.is_misdirected(port, flow)
    }

    /// Whether a TCP port lacks a target that it has in `earlier`.
    pub(crate) fn has_lost_tcp_target(&self, earlier: &Self) -> bool {
        lacks_tcp_target(&self.clients, &earlier.clients)
            || lacks_tcp_target(&self.peers, &earlier.peers)
    }

    fn is_bound_at(&self, port: Port, address: IpAddr) -> bool {
        match self.bound.get(&port) {
            Some(Bind::Address(bound)) => address == *bound,
            Some(Bind::Addresses(bound)) => bound.contains(&address),
            _ => true,
        }
    }

    /// Whether a flow with a mark of the mesh leads elsewhere than to a target of `port`.
    fn is_misdirected(&self, port: Port, flow: &Flow) -> bool {
        // The mark of a peer's connection also names its tunnel.
        let is_from_client = flow.mark == MARK;
        if is_from_client && !self.is_bound_at(port, flow.original.ip()) {
            return true;
        }

        let table = if is_from_client { &self.clients } else { &self.peers };
        let Some(targets) = table.get(&port) else {
            return true;
        };
        !targets.iter().any(|target| {
            self.family.address(target.address) == flow.target.ip()
                && target.port == u32::from(flow.target.port())
        })
    }
}

/// Whether `new` lacks a target that a TCP port has in `old`.
fn lacks_tcp_target(new: &BTreeMap<Port, Vec<Target>>, old: &BTreeMap<Port, Vec<Target>>) -> bool {
    old.iter().filter(|(port, _)| port.protocol == Protocol::Tcp).any(|(port, old_targets)| {
        let new_targets: BTreeSet<_> = new.get(port).into_iter().flatten().collect();
        old_targets.iter().any(|target| !new_targets.contains(target))
    })
}

/// The address by which a node sends connections to another; `None` if it has no tunnel there.
fn tunnel_address(mesh: &Mesh, node: NodeId, other: NodeId) -> Option<Ipv4Addr> {
    let other = mesh.nodes.get(&other).filter(|mesh_node| mesh_node.host.is_some())?;
    Some(far_end(mesh.nodes.get(&node)?.address, other.address))
}

/// Ranks fallback targets. A task with a lower rank is more likely to respond.
fn fallback_rank(stage: ProcessStage) -> u8 {
    match stage {
        ProcessStage::Listening => 0,
        ProcessStage::Starting => 1,
        ProcessStage::Stopping => 2,
    }
}
