//! All machines, and the links over which their DRBD devices talk.

mod faults;

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use types::id::ReplicationGroupId;
use types::replication::{NodeReport, Order};
use types::{Entropy, NodeId, TaskId};

use crate::drbd::{Block, Disk, Drbd, Link};
use crate::ledger::Ledger;
use crate::machine::{Machine, Peer, Shared, directory};
use crate::{Bug, Dice, Violation};

/// A device notices a peer that is silent after this many ticks on average.
const TIMEOUT_TICKS: u64 = 20;

/// A device handles at most this many messages in a tick.
const MESSAGES_MAX: u64 = 3;

/// Simulated machines that replicate volumes, and the tasks that write to them.
#[derive(Debug)]
pub struct Fleet {
    machines: BTreeMap<NodeId, Machine>,
    /// The pairs of machines between which no packet passes, as (sender, receiver).
    cuts: BTreeSet<(NodeId, NodeId)>,
    shared: Shared,
}

impl Fleet {
    /// Creates a fleet without machines.
    pub fn new(seed: u64, bug: Option<Bug>) -> Self {
        Self {
            machines: BTreeMap::new(),
            cuts: BTreeSet::new(),
            shared: Shared {
                bug,
                dice: Dice::new(seed),
                ledger: Ledger::default(),
                marks: Vec::new(),
                numbers: 0,
                is_quiet: false,
                now: Duration::ZERO,
                write_bytes: 0,
                log: None,
            },
        }
    }

    /// Lets the machines measure their groups, and copy volumes while the tasks run. Each write
    /// then takes this much space, and DRBD can hang in a growth. Call it before the first order.
    pub fn measure_space(&mut self, write_bytes: u64) {
        self.shared.write_bytes = write_bytes;
    }

    /// Lets the tasks begin no more writes to replicated volumes, so that the reports stop
    /// changing.
    pub fn end_writes(&mut self) {
        self.shared.is_quiet = true;
    }

    /// Whether a command of DRBD hangs on a node, which only a reboot ends.
    pub fn is_hung(&self, node: NodeId) -> bool {
        self.machines.get(&node).is_some_and(|m| m.replicas.values().any(|copy| copy.is_hung))
    }

    /// Adds a machine with an empty disk whose daemon runs. It replaces one with the same ID.
    pub fn add(&mut self, node: NodeId) {
        self.machines.insert(node, Machine::new(node));
    }

    /// Gives a daemon the complete list of its orders.
    pub fn deliver(&mut self, node: NodeId, orders: Vec<Order>) {
        if let Some(machine) = self.machines.get_mut(&node) {
            machine.deliver(orders, &mut self.shared);
        }
    }

    /// Returns whether a node's report may have changed since the last call.
    pub fn take_news(&mut self, node: NodeId) -> bool {
        let machine = self.machines.get_mut(&node);
        machine.is_some_and(|machine| std::mem::take(&mut machine.has_news))
    }

    /// Returns a node's report, if its daemon runs.
    pub fn report(&self, node: NodeId) -> Option<NodeReport> {
        let machine = self.machines.get(&node).filter(|m| m.has_daemon)?;
        Some(machine.report(&self.shared))
    }

    /// The names of the volumes that a node's engine has.
    pub fn volumes(&self, node: NodeId) -> impl Iterator<Item = &String> {
        let machine = self.machines.get(&node).into_iter();
        machine.flat_map(|machine| machine.engine.volumes.keys())
    }

    /// Creates an empty local volume, unless the node has one of that name. Returns if it is new.
    pub fn create_volume(&mut self, node: NodeId, name: &str) -> bool {
        let machine = self.machines.get_mut(&node).filter(|m| !m.engine.volumes.contains_key(name));
        machine.map(|machine| machine.engine.volumes.entry(name.to_owned()).or_default()).is_some()
    }

    /// Whether a node has a volume, and sees no files in it.
    pub fn looks_empty(&self, node: NodeId, name: &str) -> bool {
        self.machines.get(&node).is_some_and(|machine| machine.engine.looks_empty(name))
    }

    /// Starts a task that writes to these volumes. Returns false if one of them is closed to tasks.
    pub fn start(&mut self, node: NodeId, task: TaskId, volumes: &[String]) -> bool {
        let Some(machine) = self.machines.get_mut(&node).filter(|m| m.is_on) else {
            return false;
        };
        let is_open = volumes.iter().all(|name| machine.engine.may_start(name));
        if is_open {
            (volumes.iter()).for_each(|name| machine.engine.start(task, name));
            machine.has_news = true;
        }
        is_open
    }

    /// Ends a task.
    pub fn stop(&mut self, node: NodeId, task: TaskId) {
        if let Some(machine) = self.machines.get_mut(&node) {
            machine.engine.stop(task);
        }
    }

    /// Returns the tasks that a node has killed since the last call.
    pub fn take_killed(&mut self, node: NodeId) -> Vec<TaskId> {
        let machine = self.machines.get_mut(&node);
        machine.map_or_else(Vec::new, |m| std::mem::take(&mut m.engine.killed))
    }

    /// Returns the notable situations that have occurred since the last call.
    pub fn take_marks(&mut self) -> Vec<&'static str> {
        std::mem::take(&mut self.shared.marks)
    }

    /// Returns the steps that the machines have run since the last call. The first call begins the
    /// recording.
    pub fn take_log(&mut self) -> Vec<(NodeId, String)> {
        self.shared.log.replace(Vec::new()).unwrap_or_default()
    }

    /// How many writes to a volume have been acknowledged.
    pub fn acknowledged(&self, volume: &str) -> usize {
        self.shared.ledger.count(volume)
    }

    /// Gives up the acknowledged writes of a volume, as an operator does who deletes it, or who
    /// forces the promotion of a copy.
    pub fn accept_loss(&mut self, volume: &str) {
        self.shared.ledger.forget(volume);
    }

    /// Advances all machines by one [`TICK`](crate::TICK).
    ///
    /// # Errors
    /// If an acknowledged write is lost, or two nodes acknowledge writes.
    pub fn tick(&mut self) -> Result<(), Violation> {
        self.shared.now += crate::TICK;

        let mut copies = Vec::new();
        for machine in self.machines.values_mut().filter(|m| m.is_on) {
            machine.engine.write_locally(machine.id, &mut self.shared);
            copies.extend(machine.replicas.keys().map(|id| (machine.id, *id)));
        }
        for (node, id) in copies {
            self.run_kernel(node, id);
            let peer = self.peer(node, id);
            if let Some(machine) = self.machines.get_mut(&node) {
                machine.run(id, &peer, &mut self.shared);
            }
        }
        self.shared.ledger.violation.take().map_or(Ok(()), Err)
    }

    /// Lets every device that is still connected to a machine which is off notice that. In a tick,
    /// that happens by chance, which has no upper limit, whereas DRBD's timeout has.
    pub fn time_out_links(&mut self, lost: NodeId) {
        if self.machines.get(&lost).is_some_and(|machine| machine.is_on) {
            return;
        }

        let replicas = self.machines.values_mut().flat_map(|m| m.replicas.values_mut());
        for drbd in replicas.map(|replica| &mut replica.drbd) {
            if drbd.peer() == Some(lost) && drbd.session().is_some() && !drbd.has_input() {
                drbd.close(Link::Waiting);
            }
        }
    }

    /// Checks that a node has all acknowledged writes of a volume, in a replication group or else
    /// locally.
    ///
    /// # Errors
    /// If it lacks one.
    pub fn audit(
        &mut self,
        node: NodeId,
        group: Option<ReplicationGroupId>,
        volume: &str,
    ) -> Result<(), Violation> {
        let (machine, directory) = (self.machines.get(&node), directory(volume));
        let copy = machine.zip(group).and_then(|(m, id)| m.replicas.get(&id));
        let local = machine.and_then(|machine| machine.engine.volumes.get(volume));
        let has = |number| match copy {
            Some(copy) => (copy.drbd.store.content).contains(&Block { directory, number }),
            None => local.is_some_and(|local| local.writes.contains(&number)),
        };
        self.shared.ledger.check(node, volume, has);
        self.shared.ledger.violation.take().map_or(Ok(()), Err)
    }

    /// Whether two copies are equal now. They differ for a moment while a write is in flight.
    pub fn are_equal(&self, group: ReplicationGroupId, nodes: [NodeId; 2]) -> bool {
        let [one, other] = nodes.map(|node| self.drbd(node, group).map(|d| &d.store.content));
        one.is_some() && one == other
    }

    fn drbd(&self, node: NodeId, id: ReplicationGroupId) -> Option<&Drbd> {
        Some(&self.machines.get(&node)?.replicas.get(&id)?.drbd)
    }

    fn drbd_mut(&mut self, node: NodeId, id: ReplicationGroupId) -> Option<&mut Drbd> {
        Some(&mut self.machines.get_mut(&node)?.replicas.get_mut(&id)?.drbd)
    }

    /// Returns a device and the one at the address that it has configured.
    fn pair(&mut self, node: NodeId, id: ReplicationGroupId) -> Option<(&mut Drbd, &mut Drbd)> {
        let peer = self.drbd(node, id)?.peer()?;
        let (mut own, mut other) = (None, None);
        for machine in self.machines.values_mut() {
            match machine.id {
                this if this == node => own = machine.replicas.get_mut(&id),
                this if this == peer => other = machine.replicas.get_mut(&id),
                _ => {}
            }
        }
        Some((&mut own?.drbd, &mut other?.drbd))
    }

    fn is_open(&self, node: NodeId, peer: NodeId) -> bool {
        self.machines.get(&peer).is_some_and(|m| m.is_on)
            && !self.cuts.contains(&(node, peer))
            && !self.cuts.contains(&(peer, node))
    }

    fn peer(&self, node: NodeId, id: ReplicationGroupId) -> Peer {
        let own = self.drbd(node, id);
        let Some((own, peer)) = own.and_then(|own| Some((own, own.peer()?))) else {
            return Peer::default();
        };
        let other = self.drbd(peer, id);
        let is_diskless = (own.state()).is_some_and(|s| s.is_primary && s.disk < Disk::UpToDate);
        let is_willing = |other: &Drbd| {
            other.session() == own.session() && other.state().is_some_and(|s| !s.is_primary)
        };
        Peer {
            consents: other.is_some_and(is_willing) && self.is_open(node, peer),
            content: (other.filter(|_| is_diskless)).map(|other| other.store.content.clone()),
        }
    }

    fn run_kernel(&mut self, node: NodeId, id: ReplicationGroupId) {
        self.run_link(node, id);
        let count = 1 + self.shared.dice.below(MESSAGES_MAX);
        let machine = self.machines.get_mut(&node);
        let Some(replica) = machine.and_then(|machine| machine.replicas.get_mut(&id)) else {
            return;
        };
        replica.drbd.run();
        (0..count).for_each(|_| replica.drbd.receive());
        self.shared.marks.append(&mut replica.drbd.marks);
        let count = self.shared.dice.below(MESSAGES_MAX + 1) as usize;
        let peer = replica.drbd.peer().filter(|_| replica.drbd.has_output());
        if peer.is_some_and(|peer| !self.cuts.contains(&(node, peer)))
            && let Some((own, other)) = self.pair(node, id)
            && own.session() == other.session()
        {
            own.transmit(other, count);
        }
    }

    /// Opens the sockets of a device, or lets it notice that they are dead.
    fn run_link(&mut self, node: NodeId, id: ReplicationGroupId) {
        let Some((own, peer)) = self.drbd(node, id).and_then(|d| Some((d, d.peer()?))) else {
            return;
        };
        let (is_open, other) = (self.is_open(node, peer), self.drbd(peer, id));
        let is_waiting = |drbd: &Drbd| drbd.state().is_some_and(|s| s.link == Link::Waiting);
        if own.session().is_some() {
            let is_alive = is_open && other.is_some_and(|other| other.session() == own.session());
            // A peer that is reachable resets the connection, after what it has sent before.
            let ticks = if is_open { 2 } else { TIMEOUT_TICKS };
            if !is_alive
                && !own.has_input()
                && self.shared.dice.one_in(ticks)
                && let Some(own) = self.drbd_mut(node, id)
            {
                own.close(Link::Waiting);
            }
        } else if is_open
            && is_waiting(own)
            && other.is_some_and(|other| is_waiting(other) && other.peer() == Some(node))
            && self.shared.dice.one_in(3)
        {
            let session = self.shared.number();
            if let Some((own, other)) = self.pair(node, id) {
                own.greet(session, true);
                other.greet(session, false);
            }
        }
    }
}
