//! Decides which connections of a node may lead to a task that is lost.
//!
//! A machine that loses power closes no connection, so its peers would wait for ever. A node passes
//! each version of its networks to [`LostPeers::observe`], and carries out a [`Round`] of checks
//! every second while a *peer* is suspect:
//!
//! | The peer | Its connections |
//! |---|---|
//! | is on a node that is down | stay for [`DOWN_MAX`], and then get [`Check::End`] |
//! | has a new owner, or its node is back | get [`Check::Probe`] until the owner serves |
//! | is given up, or has no owner any more | get [`Check::End`] |
//!
//! Neither check ends a connection that works. See "Connections to lost tasks" in
//! `design/networks.md`.

use std::collections::{BTreeMap, BTreeSet};
use std::net::Ipv4Addr;
use std::sync::Arc;
use std::time::Duration;

use cluster_state::State;
use types::service::Protocol;
use types::{NetworkId, NodeId, NodeState, Task, TaskId};

use crate::diff::differences;
use crate::mesh::Mesh;
use crate::node_networks::NodeNetworks;

/// How long the connections to a task outlast its node, and how long they wait for a successor.
const DOWN_MAX: Duration = Duration::from_secs(30);

/// The pause between two checks of a node that stays down. Its tasks may work on for a while.
const DOWN_CHECK_PERIOD: Duration = Duration::from_secs(10);

/// How long after a node's return the end of one of its tasks may be due to a reboot.
const RETURN_TIME: Duration = Duration::from_secs(120);

/// The number of final checks. Each sends single packets, which may be lost.
const REPEATS: u8 = 3;

/// Returns whether a task is no longer meant to run, and its node is down.
pub fn is_given_up(view: &State, task: &Task) -> bool {
    let node = task.node_id.and_then(|id| view.nodes().get(id));
    !task.is_runnable() && node.is_some_and(|node| node.status.state == NodeState::Down)
}

/// The far end of connections.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum RemoteEnd {
    /// An address on a network.
    Task(NetworkId, Ipv4Addr),
    /// A published TCP port, on the node with this address in the tunnels of the routing mesh.
    Published(Ipv4Addr, u32),
}

/// What to do with a connection.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Check {
    /// Make it send a packet, which a machine that does not know it answers with a reset.
    Probe,
    /// Reset it, unless its far end answers.
    End,
    /// Reset it.
    Reset,
}

#[derive(Debug)]
struct Suspect {
    since: Duration,
    /// When it last got a check while its node was down.
    checked_at: Option<Duration>,
    final_checks: u8,
}

/// Who has a [`RemoteEnd`] now.
enum Owner {
    Nobody,
    Down { is_given_up: bool },
    Starting,
    Serving,
}

/// The peers that a node suspects to be lost. Times count from any fixed instant.
#[derive(Debug, Default)]
pub struct LostPeers {
    known: Option<NodeNetworks>,
    suspects: BTreeMap<RemoteEnd, Suspect>,
    /// When each node was last known to be down.
    absent: BTreeMap<NodeId, Duration>,
    /// The number of rounds that still check every connection, because a session has begun.
    full_rounds: u8,
}

/// The checks that are due at one time.
#[derive(Debug, Default)]
pub struct Round {
    /// The checks of the suspects.
    pub checks: BTreeMap<RemoteEnd, Check>,
    /// The networks whose other connections are checked too.
    all_of: Option<NodeNetworks>,
}

impl Round {
    /// Returns whether any connection on a network may have a check.
    pub fn concerns(&self, network: NetworkId) -> bool {
        let ends = |address| RemoteEnd::Task(network, address);
        let mut checks = self.checks.range(ends(Ipv4Addr::UNSPECIFIED)..=ends(Ipv4Addr::BROADCAST));
        self.all_of.is_some() || checks.next().is_some()
    }

    /// Returns the check for the connections to an address on a network.
    pub fn check_of(&self, network: NetworkId, address: Ipv4Addr) -> Option<Check> {
        let end = RemoteEnd::Task(network, address);
        let in_full_round = || match owner_of(self.all_of.as_ref()?, end) {
            Owner::Nobody => Some(Check::End),
            Owner::Down { .. } => None,
            Owner::Starting | Owner::Serving => Some(Check::Probe),
        };
        self.checks.get(&end).copied().or_else(in_full_round)
    }
}

impl LostPeers {
    /// Takes note of a new version of the node's networks.
    pub fn observe(&mut self, new: &NodeNetworks, now: Duration) {
        let old = self.known.replace(new.clone()).unwrap_or_else(|| NodeNetworks::new(new.node));

        // The others may have given this node up meanwhile, and ended their half of a connection.
        let is_new_session = old.session != new.session;
        if is_new_session {
            self.full_rounds = REPEATS;
        }

        let Changes { down, ended } = Changes::between(&old, new);
        for (end, node) in down {
            self.absent.insert(node, now);
            self.suspects.entry(end).or_insert_with(|| Suspect::since(now));
        }
        if ended.is_empty() {
            return;
        }

        // A task that ends on a working node has closed its connections itself. One update may
        // bring both the loss of a node and the successors, so only a node that is still listed
        // counts.
        self.absent.retain(|_, seen_at| now.saturating_sub(*seen_at) < RETURN_TIME);
        let working = working_nodes(new);
        for (end, node) in ended {
            let is_certain = working.contains(&node) && !self.absent.contains_key(&node);
            let may_have_missed_it = is_new_session && matches!(end, RemoteEnd::Task(..));
            if node != new.node && (!is_certain || may_have_missed_it) {
                self.suspects.entry(end).or_insert_with(|| Suspect::since(now)).final_checks = 0;
            }
        }
    }

    /// Returns whether [`Self::round`] has nothing to do before the next update.
    pub fn is_idle(&self) -> bool {
        self.suspects.is_empty() && self.full_rounds == 0
    }

    /// Returns the checks that are due, and counts them as done.
    pub fn round(&mut self, now: Duration) -> Round {
        let mut round = Round::default();
        let Some(known) = &self.known else {
            return round;
        };
        if self.full_rounds > 0 {
            self.full_rounds -= 1;
            round.all_of = Some(known.clone());
        }

        self.suspects.retain(|end, suspect| {
            let owner = owner_of(known, *end);
            if matches!(owner, Owner::Down { .. }) {
                self.absent.extend(node_of(known, *end).map(|node| (node, now)));
            }
            round.checks.extend(suspect.check(*end, &owner, now).map(|check| (*end, check)));
            suspect.final_checks < REPEATS
        });
        round
    }
}

impl Suspect {
    fn since(now: Duration) -> Self {
        Self { since: now, checked_at: None, final_checks: 0 }
    }

    fn check(&mut self, end: RemoteEnd, owner: &Owner, now: Duration) -> Option<Check> {
        let is_overdue = now.saturating_sub(self.since) >= DOWN_MAX;
        let check = match (owner, end) {
            (Owner::Down { is_given_up }, _) => {
                self.final_checks = 0;
                let is_rested =
                    self.checked_at.is_none_or(|at| now.saturating_sub(at) >= DOWN_CHECK_PERIOD);
                if !(is_overdue || *is_given_up) || !is_rested {
                    return None;
                }
                self.checked_at = Some(now);
                return Some(Check::End);
            }
            (Owner::Starting, RemoteEnd::Task(..)) if !is_overdue => return Some(Check::Probe),
            (Owner::Starting | Owner::Nobody, RemoteEnd::Task(..)) => Some(Check::End),
            (Owner::Serving, RemoteEnd::Task(..)) => Some(Check::Probe),
            // The node refuses new connections to the port, so its answer would prove nothing.
            (Owner::Nobody, RemoteEnd::Published(..)) => Some(Check::Reset),
            (Owner::Starting | Owner::Serving, RemoteEnd::Published(..)) => None,
        };
        self.final_checks += 1;
        check
    }
}

/// The differences between two versions of a node's networks, each with the node that it concerns.
#[derive(Default)]
struct Changes {
    /// The ends whose node has gone down.
    down: Vec<(RemoteEnd, NodeId)>,
    /// The ends that a task has lost.
    ended: Vec<(RemoteEnd, NodeId)>,
}

impl Changes {
    fn between(old: &NodeNetworks, new: &NodeNetworks) -> Self {
        let mut changes = Self::default();
        for (id, directory) in &new.networks {
            let before = old.networks.get(id).map(|old| old.entries.clone()).unwrap_or_default();
            for (address, after) in differences(&before, &directory.entries) {
                let end = RemoteEnd::Task(*id, address);
                let task = after.as_ref().map(|entry| entry.task);
                let former = before.get(&address).filter(|entry| Some(entry.task) != task);
                changes.ended.extend(former.map(|entry| (end, entry.node)));

                let absent = after.filter(|entry| !entry.answers_probes && entry.node != new.node);
                changes.down.extend(absent.map(|entry| (end, entry.node)));
            }
        }

        if old.mesh.as_ref().map(Arc::as_ptr) != new.mesh.as_ref().map(Arc::as_ptr) {
            changes.add_published(old, new);
        }
        changes
    }

    fn add_published(&mut self, old: &NodeNetworks, new: &NodeNetworks) {
        let Some(mesh) = &new.mesh else { return };
        let is_down = |node: &NodeId| mesh.nodes.get(node).is_some_and(|it| !it.answers_probes);
        if mesh.nodes.keys().any(is_down) {
            for (task, _) in mesh.backends.iter().filter(|(_, backend)| is_down(&backend.node)) {
                self.down.extend(published_by(new, *task));
            }
        }

        let before = old.mesh.as_ref().map(|old| old.backends.clone()).unwrap_or_default();
        for (task, after) in differences(&before, &mesh.backends) {
            if after.is_none() {
                self.ended.extend(published_by(old, task));
            }
        }
    }
}

/// Returns the TCP ports that the mesh forwards to a task of another node, each with that node.
fn published_by(networks: &NodeNetworks, task: TaskId) -> Vec<(RemoteEnd, NodeId)> {
    let Some(mesh) = &networks.mesh else {
        return Vec::new();
    };
    let backend = mesh.backends.get(&task).filter(|backend| backend.node != networks.node);
    let Some((backend, node)) = backend.and_then(|it| Some((it, mesh.nodes.get(&it.node)?))) else {
        return Vec::new();
    };

    let ports = backend.ports().filter(|port| port.protocol == Protocol::Tcp);
    ports
        .map(|port| (RemoteEnd::Published(node.address, port.published_port), backend.node))
        .collect()
}

fn working_nodes(networks: &NodeNetworks) -> BTreeSet<NodeId> {
    let entries = networks.networks.values().flat_map(|directory| directory.entries.values());
    let on_networks = entries.filter(|entry| entry.answers_probes).map(|entry| entry.node);

    let in_mesh = networks.mesh.iter().flat_map(|mesh| &mesh.nodes);
    on_networks.chain(in_mesh.filter(|(_, node)| node.answers_probes).map(|(id, _)| *id)).collect()
}

fn node_of(networks: &NodeNetworks, end: RemoteEnd) -> Option<NodeId> {
    match end {
        RemoteEnd::Task(network, address) => {
            Some(networks.networks.get(&network)?.entries.get(&address)?.node)
        }
        RemoteEnd::Published(address, _) => {
            let mut nodes = networks.mesh.as_ref()?.nodes.iter();
            nodes.find(|(_, node)| node.address == address).map(|(id, _)| *id)
        }
    }
}

fn owner_of(networks: &NodeNetworks, end: RemoteEnd) -> Owner {
    match end {
        RemoteEnd::Task(network, address) => {
            match networks.networks.get(&network).and_then(|all| all.entries.get(&address)) {
                None => Owner::Nobody,
                Some(entry) if !entry.answers_probes => {
                    Owner::Down { is_given_up: entry.is_given_up }
                }
                Some(entry) if entry.serves => Owner::Serving,
                Some(_) => Owner::Starting,
            }
        }
        RemoteEnd::Published(_, port) => {
            let on_node = node_of(networks, end).zip(networks.mesh.as_deref());
            on_node.map_or(Owner::Nobody, |(node, mesh)| owner_of_port(mesh, node, port))
        }
    }
}

/// A task that is given up has left the mesh.
fn owner_of_port(mesh: &Mesh, node: NodeId, port: u32) -> Owner {
    let backends = mesh.backends.values().filter(|backend| backend.node == node);
    let mut ports = backends.flat_map(|backend| backend.ports());
    if !ports.any(|it| (it.protocol, it.published_port) == (Protocol::Tcp, port)) {
        return Owner::Nobody;
    }

    let is_up = mesh.nodes.get(&node).is_some_and(|node| node.answers_probes);
    if is_up { Owner::Serving } else { Owner::Down { is_given_up: false } }
}
