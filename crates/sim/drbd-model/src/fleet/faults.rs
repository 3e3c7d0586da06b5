//! The faults of machines, disks and links.

use types::NodeId;
use types::id::ReplicationGroupId;

use super::Fleet;
use crate::Snapshot;
use crate::drbd::{Block, Drbd};
use crate::machine::Replica;

impl Fleet {
    /// Kills a node's daemon. DRBD and the tasks keep running.
    pub fn kill_daemon(&mut self, node: NodeId) {
        if let Some(machine) = self.machines.get_mut(&node) {
            machine.kill_daemon(&mut self.shared);
        }
    }

    /// Turns a machine off at once.
    pub fn cut_power(&mut self, node: NodeId) {
        if let Some(machine) = self.machines.get_mut(&node) {
            machine.cut_power(&mut self.shared);
        }
    }

    /// Lets the file systems that a node has mounted find an error.
    pub fn damage_file_systems(&mut self, node: NodeId) {
        if let Some(machine) = self.machines.get_mut(&node) {
            machine.replicas.values_mut().for_each(Replica::damage);
        }
    }

    /// Takes a snapshot of the disk on which a node keeps its copies.
    pub fn snapshot(&self, node: NodeId) -> Option<Snapshot> {
        self.machines.get(&node).map(super::Machine::snapshot)
    }

    /// Turns the machine of a snapshot off, and puts its disk back to that.
    pub fn restore(&mut self, snapshot: &Snapshot) {
        if let Some(machine) = self.machines.get_mut(&snapshot.node) {
            machine.cut_power(&mut self.shared);
            machine.restore(snapshot);
            self.shared.marks.push("a disk is restored from a snapshot");
        }
    }

    /// Starts a node's daemon, and its machine if that is off.
    pub fn boot(&mut self, node: NodeId) {
        if let Some(machine) = self.machines.get_mut(&node) {
            (machine.is_on, machine.has_daemon, machine.has_news) = (true, true, true);
        }
    }

    /// Drops or passes the packets of DRBD from one node to another.
    pub fn set_cut(&mut self, from: NodeId, to: NodeId, is_cut: bool) {
        if is_cut {
            self.cuts.insert((from, to))
        } else {
            self.cuts.remove(&(from, to))
        };
    }

    /// Lets the disk below a node's copies return errors, or work again with its data intact.
    pub fn set_disk_broken(&mut self, node: NodeId, is_broken: bool) {
        self.devices(node).for_each(|d| d.is_broken = is_broken);
    }

    /// Detaches a node's copies, as after a single error while DRBD writes its metadata.
    pub fn detach(&mut self, node: NodeId) {
        self.devices(node).for_each(Drbd::detach);
    }

    /// Runs a plain `drbdsetup disconnect` on a standby that is in sync, as an administrator or a
    /// shutdown script might. Returns whether it was.
    pub fn disconnect_politely(&mut self, node: NodeId, group: ReplicationGroupId) -> bool {
        let peer = self.drbd(node, group).and_then(Drbd::peer);
        peer.is_some_and(|peer| self.is_open(node, peer))
            && (self.pair(node, group)).is_some_and(|(a, b)| a.disconnect_politely(b).is_ok())
    }

    /// Changes an unused block of a node's copies without an error. Only a comparison finds that.
    pub fn corrupt(&mut self, node: NodeId) {
        let (directory, number) = (0, self.shared.number());
        for drbd in self.devices(node) {
            drbd.store.content.insert(Block { directory, number });
        }
    }

    /// Deletes all copies of a replication group, and the empty volumes that they guard, as an
    /// operator would.
    pub fn delete_copies(&mut self, group: ReplicationGroupId) {
        for machine in self.machines.values_mut() {
            machine.has_news |= machine.replicas.remove(&group).is_some();
            (machine.engine.volumes).retain(|_, volume| volume.guard != Some(group));
        }
    }

    /// Ends all faults of links and disks.
    pub fn repair(&mut self) {
        self.cuts.clear();
        let replicas = (self.machines.values_mut()).flat_map(|m| m.replicas.values_mut());
        replicas.for_each(|replica| replica.drbd.is_broken = false);
    }

    fn devices(&mut self, node: NodeId) -> impl Iterator<Item = &mut Drbd> {
        let machine = self.machines.get_mut(&node).into_iter();
        machine.flat_map(|machine| machine.replicas.values_mut().map(|one| &mut one.drbd))
    }
}
