//! The local volumes of a machine, and the containers that write to them.

use std::collections::{BTreeMap, BTreeSet};

use types::id::ReplicationGroupId;
use types::{NodeId, TaskId};

use super::Shared;
use crate::ledger::Acknowledgment;

/// A task begins a write once in this many ticks.
pub(super) const WRITE_PERIOD: u64 = 3;

/// A volume of the engine.
#[derive(Debug, Default)]
pub(crate) struct LocalVolume {
    pub(crate) writes: BTreeSet<u64>,
    /// The replication group on whose behalf it is closed to tasks.
    pub(crate) guard: Option<ReplicationGroupId>,
    pub(super) is_bound: bool,
    /// Whether its users were killed since it was bound.
    pub(super) is_closed: bool,
}

/// What a container has mounted. That stays the same when the engine's volume changes.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Target {
    Local,
    /// A local directory that has been set aside or removed.
    Orphaned,
    ReplicationGroup(ReplicationGroupId),
}

/// A process of a container, which writes to one volume.
#[derive(Debug)]
pub(super) struct Writer {
    pub(super) task: TaskId,
    pub(super) volume: String,
    pub(super) target: Target,
    pub(super) pending: Vec<u64>,
    has_acknowledged: bool,
}

#[derive(Debug, Default)]
pub(crate) struct Engine {
    pub(crate) volumes: BTreeMap<String, LocalVolume>,
    pub(super) writers: Vec<Writer>,
    /// The tasks that the daemon has killed.
    pub(crate) killed: Vec<TaskId>,
}

/// Returns the number of a volume's directory in a group. 0 is the file system's own.
pub(crate) fn directory(volume: &str) -> u64 {
    (volume.bytes()).fold(1, |hash: u64, byte| hash.wrapping_mul(257) ^ u64::from(byte))
}

impl Writer {
    pub(super) fn acknowledge(&mut self, node: NodeId, number: u64) -> Acknowledgment<'_> {
        Acknowledgment {
            node,
            volume: &self.volume,
            number,
            is_first: !std::mem::replace(&mut self.has_acknowledged, true),
        }
    }
}

impl Engine {
    pub(crate) fn may_start(&self, volume: &str) -> bool {
        let guarded = self.volumes.get(volume).filter(|v| v.guard.is_some());
        guarded.is_none_or(|volume| volume.is_bound && !volume.is_closed)
    }

    /// Whether a node would report that a volume has no files. A started task counts as having
    /// written some.
    pub(crate) fn looks_empty(&self, name: &str) -> bool {
        let is_written = self.writers.iter().any(|writer| writer.volume == name);
        !is_written && self.volumes.get(name).is_some_and(|v| v.writes.is_empty() && !v.is_bound)
    }

    pub(crate) fn start(&mut self, task: TaskId, name: &str) {
        let volume = self.volumes.entry(name.to_owned()).or_default();
        self.writers.push(Writer {
            task,
            volume: name.to_owned(),
            target: volume.guard.map_or(Target::Local, Target::ReplicationGroup),
            pending: Vec::new(),
            has_acknowledged: false,
        });
    }

    pub(crate) fn stop(&mut self, task: TaskId) {
        self.writers.retain(|writer| writer.task != task);
    }

    pub(super) fn users(&self, group: ReplicationGroupId) -> impl Iterator<Item = &Writer> {
        (self.writers.iter()).filter(move |writer| writer.target == Target::ReplicationGroup(group))
    }

    pub(super) fn kill_users(&mut self, group: ReplicationGroupId) {
        let tasks: BTreeSet<_> = self.users(group).map(|writer| writer.task).collect();
        self.writers.retain(|writer| !tasks.contains(&writer.task));
        self.killed.extend(tasks);
        self.guarded(group).for_each(|v| v.is_closed = v.is_bound);
    }

    pub(super) fn guarded(
        &mut self,
        group: ReplicationGroupId,
    ) -> impl Iterator<Item = &mut LocalVolume> {
        (self.volumes.values_mut()).filter(move |volume| volume.guard == Some(group))
    }

    /// Replaces the directory of a volume. Containers that run keep the old one.
    pub(super) fn replace(&mut self, name: &str, volume: Option<LocalVolume>) {
        let users = self.writers.iter_mut().filter(|w| w.volume == name);
        let users = users.filter(|writer| writer.target == Target::Local);
        users.for_each(|writer| writer.target = Target::Orphaned);
        self.volumes.remove(name);
        self.volumes.extend(volume.map(|v| (name.to_owned(), v)));
    }

    pub(super) fn cut_power(&mut self) {
        self.writers.clear();
        for volume in self.volumes.values_mut() {
            (volume.is_bound, volume.is_closed) = (false, false);
        }
    }

    /// Lets the tasks write to the volumes that are not replicated.
    pub(crate) fn write_locally(&mut self, node: NodeId, shared: &mut Shared) {
        for writer in &mut self.writers {
            if matches!(writer.target, Target::ReplicationGroup(_))
                || !shared.dice.one_in(WRITE_PERIOD)
            {
                continue;
            }
            let (number, is_local) = (shared.number(), writer.target == Target::Local);
            let mut volume = self.volumes.get_mut(&writer.volume).filter(|_| is_local);
            if let Some(volume) = &mut volume {
                volume.writes.insert(number);
            }
            let has = |n| volume.as_ref().is_some_and(|v| v.writes.contains(&n));
            shared.ledger.record(writer.acknowledge(node, number), has);
        }
    }
}
