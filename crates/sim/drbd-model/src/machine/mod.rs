//! A machine: its daemon, its copies of replication groups, and its container engine.

mod control;
mod engine;
mod replica;
mod snapshot;
mod space;
mod work;

use std::collections::BTreeMap;
use std::time::Duration;

use types::id::ReplicationGroupId;
use types::replication::{NodeReport, Order};
use types::{Entropy, NodeId};

pub(crate) use self::engine::{Engine, directory};
pub(crate) use self::replica::Replica;
pub use self::snapshot::Snapshot;
use crate::drbd::Blocks;
use crate::ledger::Ledger;
use crate::{Bug, Dice};

/// The free space that every machine reports.
const FREE_BYTES: u64 = 1 << 40;

/// What all machines of a fleet share.
#[derive(Debug)]
pub(crate) struct Shared {
    pub(crate) bug: Option<Bug>,
    pub(crate) dice: Dice,
    pub(crate) ledger: Ledger,
    pub(crate) marks: Vec<&'static str>,
    pub(crate) numbers: u64,
    /// Whether the tasks have nothing more to write to replicated volumes.
    pub(crate) is_quiet: bool,
    /// The time since the fleet was created.
    pub(crate) now: Duration,
    /// The space that each write takes, or 0 if the machines measure none.
    pub(crate) write_bytes: u64,
    /// The steps that the machines have run, if they are to be shown.
    pub(crate) log: Option<Vec<(NodeId, String)>>,
}

/// What a device can learn from its peer without delay.
#[derive(Debug, Default)]
pub(crate) struct Peer {
    /// Whether the peer answers, and would let this node become primary.
    pub(crate) consents: bool,
    /// The peer's data, if a primary without a disk reads from it.
    pub(crate) content: Option<Blocks>,
}

#[derive(Debug)]
pub(crate) struct Machine {
    pub(crate) id: NodeId,
    pub(crate) is_on: bool,
    pub(crate) has_daemon: bool,
    /// Whether the report may have changed since it was last taken.
    pub(crate) has_news: bool,
    pub(crate) replicas: BTreeMap<ReplicationGroupId, Replica>,
    pub(crate) engine: Engine,
    orders: Vec<Order>,
}

impl Shared {
    pub(crate) fn number(&mut self) -> u64 {
        self.numbers += 1;
        self.numbers
    }

    fn note(&mut self, node: NodeId, text: impl FnOnce() -> String) {
        if let Some(log) = &mut self.log {
            log.push((node, text()));
        }
    }
}

impl Machine {
    pub(crate) fn new(id: NodeId) -> Self {
        Self {
            id,
            is_on: true,
            has_daemon: true,
            has_news: true,
            replicas: BTreeMap::new(),
            engine: Engine::default(),
            orders: Vec::new(),
        }
    }

    pub(crate) fn deliver(&mut self, orders: Vec<Order>, shared: &mut Shared) {
        if !self.has_daemon || orders == self.orders {
            return;
        }
        for order in &orders {
            let (id, seed) = (order.id, shared.dice.next_u64());
            let new = || Replica::new((self.id, id), seed, shared);
            self.replicas.entry(id).or_insert_with(new);
        }
        self.replicas.values_mut().for_each(Replica::wake);
        self.orders = orders;
    }

    pub(crate) fn report(&self, shared: &Shared) -> NodeReport {
        let bug = shared.bug;
        let replicas = self.replicas.iter();
        let copies = replicas.filter_map(|(id, one)| Some((*id, one.report(&self.engine, bug)?)));
        NodeReport {
            free_bytes: FREE_BYTES,
            room_bytes: (shared.write_bytes > 0).then_some(FREE_BYTES),
            copies: copies.collect(),
            ..NodeReport::default()
        }
    }

    pub(crate) fn kill_daemon(&mut self, shared: &mut Shared) {
        self.has_daemon = false;
        self.orders.clear();
        for replica in self.replicas.values_mut() {
            replica.kill_daemon(&mut self.engine, shared);
        }
    }

    pub(crate) fn cut_power(&mut self, shared: &mut Shared) {
        self.kill_daemon(shared);
        self.is_on = false;
        self.replicas.values_mut().for_each(Replica::cut_power);
        self.engine.cut_power();
    }

    /// Lets the tasks and the daemon work on one copy.
    pub(crate) fn run(&mut self, id: ReplicationGroupId, peer: &Peer, shared: &mut Shared) {
        let taken: Vec<_> = self.replicas.values().filter_map(Replica::index).collect();
        let Some(replica) = self.replicas.get_mut(&id) else {
            return;
        };
        replica.exchange_writes(&mut self.engine, peer, shared);
        if !self.has_daemon {
            return;
        }
        let order = self.orders.iter().find(|order| order.id == id);
        replica.is_index_taken = replica.index().is_none()
            && order.is_some_and(|order| taken.contains(&order.spec.index));
        self.has_news |= replica.run_daemon(order, &mut self.engine, peer, shared);
        if replica.is_gone {
            self.replicas.remove(&id);
        }
    }
}
