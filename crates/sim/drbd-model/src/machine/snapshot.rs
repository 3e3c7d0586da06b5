//! A provider's snapshot of the disk on which a machine keeps its copies.

use std::collections::BTreeMap;

use types::NodeId;
use types::id::ReplicationGroupId;
use types::replication::GroupSpec;
use volume_replication_lifecycle::Record;

use super::Machine;
use crate::drbd::Store;

/// The files of a machine's copies at one instant.
#[derive(Debug, Clone)]
pub struct Snapshot {
    pub(crate) node: NodeId,
    copies: BTreeMap<ReplicationGroupId, Files>,
}

#[derive(Debug, Clone)]
struct Files {
    spec: Option<GroupSpec>,
    record: Record,
    store: Store,
}

impl Machine {
    pub(crate) fn snapshot(&self) -> Snapshot {
        let copies = self.replicas.iter().map(|(id, copy)| {
            let files = Files {
                spec: copy.spec.clone(),
                record: copy.record.clone(),
                store: copy.drbd.store.clone(),
            };
            (*id, files)
        });
        Snapshot { node: self.id, copies: copies.collect() }
    }

    /// Puts the files of the copies back. The engine's volumes are not in the snapshot, so a copy
    /// that was created or deleted since then stays so.
    pub(crate) fn restore(&mut self, snapshot: &Snapshot) {
        for (id, files) in &snapshot.copies {
            if let (Some(copy), Some(_)) = (self.replicas.get_mut(id), &files.spec) {
                copy.spec.clone_from(&files.spec);
                copy.record = files.record.clone();
                copy.drbd.store = files.store.clone();
            }
        }
    }
}
