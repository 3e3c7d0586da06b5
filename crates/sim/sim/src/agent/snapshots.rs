//! The nodes' side of local snapshots and their restores, and what must hold for them.
//!
//! - D5: no other image has started on the data of a finished snapshot before its capture.
//! - D6: no container runs on a volume while its node replaces the data with a snapshot.
//!
//! Both follow the containers, not the leader's records of them.

use std::collections::{BTreeMap, BTreeSet};

use types::operation::Phase;
use types::{Operation, OperationId, Task, TaskId};

use crate::agent::engine::ContainerState;
use crate::world::World;

/// What has really happened to the snapshots.
#[derive(Debug, Default)]
pub(crate) struct Snapshots {
    /// The snapshots that their nodes have captured, and the restores that they have made.
    carried_out: BTreeSet<OperationId>,
    /// The snapshots whose data another image has started on before the capture.
    spoiled: BTreeSet<OperationId>,
    /// The volumes of each task that has started.
    mounts: BTreeMap<TaskId, Vec<String>>,
}

impl World {
    /// Notes that a task starts on its volumes.
    pub(crate) fn note_start_on_data(&mut self, task: &Task) {
        let volumes: Vec<_> = volume_claims::named_volumes(&task.service_spec)
            .map(|mount| mount.source.clone())
            .collect();
        if volumes.is_empty() {
            return;
        }

        let snapshots = &mut self.operations.snapshots;
        let image = task.spec().container().map(|container| &container.image);
        for operation in self.oracle.state().operations().iter() {
            let earlier_image = operation
                .as_snapshot()
                .and_then(|work| work.images.get(&task.service_annotations().name));
            if earlier_image.is_some()
                && earlier_image != image
                && task.node_id == Some(operation.node)
                && volumes.iter().any(|volume| operation.concerns(volume))
                && !snapshots.carried_out.contains(&operation.id)
            {
                snapshots.spoiled.insert(operation.id);
            }
        }
        snapshots.mounts.insert(task.id, volumes);
    }

    /// Captures or restores a snapshot on an agent's node, and returns the phase that it reports.
    pub(crate) fn carry_out_snapshot_work(
        &mut self,
        agent_index: usize,
        operation: &Operation,
    ) -> Phase {
        let id = operation.id;
        let is_first_time = self.operations.snapshots.carried_out.insert(id);
        let snapshots = &self.operations.snapshots;

        if let Some(work) = operation.as_snapshot() {
            if work.captured_at.is_none() {
                return Phase::Swapping;
            }
            if snapshots.spoiled.contains(&id) {
                self.violate("D5", format!("snapshot {id} has data of the new image"));
            }
            return Phase::Done;
        }

        let is_in_use = self.agents[agent_index].containers.iter().any(|(task, container)| {
            container.lifecycle == ContainerState::Running
                && snapshots
                    .mounts
                    .get(task)
                    .is_some_and(|volumes| volumes.contains(&operation.volume))
        });
        if is_first_time && is_in_use {
            self.violate("D6", format!("restore {id} replaces the data of a running container"));
        }
        Phase::Done
    }
}
