//! The WireGuard keys of nodes, and their rotation.
//!
//! A node acts on the committed state of the manager that it has a session with. It sends one
//! report at a time, which may be late or lost.

use std::collections::{BTreeMap, BTreeSet};

use control::network::data_path;
use invariants::{Verdict, Violation};
use overlay::{KeyStep, Peer, TunnelUsers};
use types::NodeId;
use types::data_path::{DataPathReport, PublicKey, TunnelReport};
use wire::swarm::v1::SetEncryptionRequest;

use crate::script::params::{MS, SEC};
use crate::world::{Event, World};

/// The keys of all nodes.
#[derive(Debug, Default)]
pub(crate) struct TrafficKeys {
    /// Whether the scenario encrypts traffic, so that nodes must advertise support.
    pub(crate) is_enabled: bool,
    held: BTreeMap<NodeId, NodeKeys>,
    /// The cluster's key generation at the last check.
    generation: u64,
    /// Keys that were published when a rotation was asked for.
    due: BTreeSet<PublicKey>,
}

#[derive(Debug, Clone, Copy)]
struct NodeKeys {
    boot: u64,
    key: PublicKey,
    next: Option<PublicKey>,
    is_reporting: bool,
}

/// A report in flight.
#[derive(Debug)]
pub(crate) struct KeyReport {
    agent: usize,
    link: u64,
    reported: TunnelReport,
}

/// Whether all nodes use WireGuard. The tunnels that only carry replication groups are not
/// simulated.
fn is_encrypted(state: &cluster_state::State) -> bool {
    TunnelUsers::of(state) == TunnelUsers::All
}

impl World {
    /// Enables traffic encryption, or requests a key rotation if it is already enabled.
    pub(crate) fn rotate_traffic_keys(&mut self, at: usize) {
        let (enabled, force) = (true, true);
        let request = SetEncryptionRequest { enabled, force };
        self.edit(at, |draft| {
            if data_path::set_encryption(draft, &request)? {
                Ok(())
            } else {
                data_path::rotate_keys(draft)
            }
        });
    }

    /// Reconciles each connected node's key with the published one.
    pub(crate) fn work_on_traffic_keys(&mut self) {
        if !self.traffic_keys.is_enabled {
            return;
        }
        self.check_traffic_keys();
        for at in 0..self.agents.len() {
            let agent = &self.agents[at];
            let Some(link) = agent.link.as_ref().filter(|link| link.session.is_some()) else {
                continue;
            };
            let cut = self.agent_cut.contains(&(at, link.manager));
            let process = self.hosts[link.manager].process.as_ref();
            let seen = process.filter(|_| !cut && agent.paused_until <= self.now);
            let Some(seen) = seen.filter(|p| is_encrypted(&p.state)) else {
                continue;
            };
            let own = seen.state.nodes().get(agent.node);
            let published = own.and_then(|own| Peer::of(own, &seen.state));
            self.follow_key(at, link.id, published);
        }
    }

    fn new_key(&mut self) -> PublicKey {
        let mut key = [0; 32];
        key[..8].copy_from_slice(&self.number().to_be_bytes());
        PublicKey(key)
    }

    /// Returns a node's keys. A restarted agent has lost its proposed next key. It sometimes gets a
    /// new current key too, as after a reboot.
    fn node_keys(&mut self, at: usize) -> NodeKeys {
        let (node, boot) = (self.agents[at].node, self.agents[at].boot);
        let key = match self.traffic_keys.held.get(&node).copied() {
            Some(held) if held.boot == boot => return held,
            Some(held) if self.rng.chance(7_000) => held.key,
            _ => self.new_key(),
        };
        NodeKeys { boot, key, next: None, is_reporting: false }
    }

    fn follow_key(&mut self, agent: usize, link: u64, published: Option<Peer>) {
        let mut held = self.node_keys(agent);
        match KeyStep::of(published.as_ref(), held.key, held.next) {
            KeyStep::Keep => {}
            KeyStep::Propose => held.next = Some(self.new_key()),
            KeyStep::Switch => {
                held.key = held.next.take().unwrap_or(held.key);
                self.mark("traffic key rotated");
            }
        }
        let is_pending = held.next.is_some() || published.is_none_or(|own| own.key != held.key);
        if is_pending && !std::mem::replace(&mut held.is_reporting, true) {
            let reported = TunnelReport {
                key: held.key,
                next_key: held.next,
                is_userspace: false,
                answering: Vec::new(),
                is_pending,
            };
            let late = self.rng.one_of(&[50 * MS, 50 * MS, 3 * SEC]);
            let report = Box::new(KeyReport { agent, link, reported });
            let lag = self.rng.under(late);
            self.after(lag, Event::KeyReport(report));
        }
        self.traffic_keys.held.insert(self.agents[agent].node, held);
    }

    /// Delivers a report to a manager, which applies it if it leads.
    pub(crate) fn key_report(&mut self, report: KeyReport) {
        let agent = &self.agents[report.agent];
        let (node, link) = (agent.node, agent.link.as_ref());
        let manager = link.filter(|link| link.id == report.link).map(|l| l.manager);
        if let Some(held) = self.traffic_keys.held.get_mut(&node) {
            held.is_reporting = false;
        }
        let Some(at) = manager.filter(|at| self.hosts[*at].paused_until <= self.now) else {
            return self.mark("report of a traffic key lost");
        };
        let reported =
            DataPathReport { tunnel: Some(report.reported), ..DataPathReport::default() };
        if self.head(at).nodes().contains(node) {
            let now = self.clock(at);
            self.edit(at, |draft| data_path::report(draft, node, &reported, now));
        }
    }

    /// X8: no two nodes share a key or an address inside WireGuard.
    fn check_traffic_keys(&mut self) {
        let (state, known) = (self.oracle.state().clone(), &mut self.traffic_keys);
        let generation = state.cluster().map_or(0, |c| c.traffic_key_generation);
        // A lower generation means that a restore has undone a rotation request. The keys that are
        // still due are collected again below.
        if std::mem::replace(&mut known.generation, generation) > generation {
            known.due.clear();
        }
        let peers: Vec<_> = state.nodes().iter().filter_map(|n| Peer::of(n, &state)).collect();
        known.due.extend(peers.iter().filter(|p| p.is_key_due).map(|p| p.key));
        let keys: BTreeSet<_> = peers.iter().map(|peer| peer.key).collect();
        let addresses: BTreeSet<_> = peers.iter().map(|peer| peer.address).collect();
        if keys.len().min(addresses.len()) < peers.len() {
            self.violate("X8", format!("nodes share a key or an address: {peers:?}"));
        }
    }

    /// X8: after convergence, each node uses its published key, and no key is due for rotation.
    pub(crate) fn traffic_keys_settled(&self) -> Verdict {
        let state = self.oracle.state();
        let agents = self.agents.iter().filter(|a| !a.removed && !a.lost);
        for agent in agents.filter(|_| is_encrypted(state)) {
            let Some(node) = state.nodes().get(agent.node) else {
                continue;
            };
            let (held, published) = (self.traffic_keys.held.get(&node.id), Peer::of(node, state));
            let is_settled = held.zip(published.as_ref()).is_some_and(|(held, published)| {
                let is_old = published.is_key_due || self.traffic_keys.due.contains(&held.key);
                held.key == published.key && !is_old
            });
            if !is_settled {
                let text = format!("node {} holds {held:?}, and is {published:?}", node.id);
                return Err(Violation::new("X8", text));
            }
        }
        Ok(())
    }
}
