//! Collects what the mounts of all services ask for: which volumes to replicate, and at what size.

use std::collections::{BTreeMap, BTreeSet};

use cluster_state::State;
use types::naming::STACK_LABEL;
use types::replication::Replication;
use types::{Service, ServiceMode, ServiceSpec, Task, TaskId};
use volume_claims::FIRST_COPY;

use crate::image_volumes;

/// Maximum number of replicas of one service whose volumes are considered.
const SLOTS_MAX: u64 = 1_000;

/// What all mounts of one volume ask for together.
#[derive(Debug, Clone)]
pub(crate) struct Demand {
    /// The largest size that a mount asks for. It is off only if no mount has a size.
    pub(crate) replication: Replication,
    /// Whether a task needs the volume. Without one, no empty volume is created.
    pub(crate) is_needed: bool,
    /// The other volumes that its mounts want in the same replication group.
    pub(crate) companions: BTreeSet<String>,
    /// The stacks of the services that mount it.
    pub(crate) stacks: BTreeSet<Option<String>>,
}

/// Demands by volume name.
pub(crate) type Demands = BTreeMap<String, Demand>;

impl Demand {
    pub(crate) fn size(&self) -> Option<u64> {
        match self.replication {
            Replication::Size(size) => Some(size),
            Replication::Off => None,
        }
    }
}

/// Whether a mount of the spec says anything about replication.
pub(crate) fn has_demand(spec: &ServiceSpec) -> bool {
    volume_claims::named_volumes(spec).any(|mount| mount.replication().is_some())
}

/// Returns the demand for each volume whose mounts say anything about replication.
pub(crate) fn collect(view: &State) -> Demands {
    let mut demands = Demands::new();
    for service in view.services().iter().filter(|service| has_demand(&service.spec)) {
        let is_needed = view.tasks().of_service(service.id).any(|task| task.is_runnable());
        let stack = service.spec.annotations.labels.get(STACK_LABEL);

        for task in placeholder_tasks(service) {
            let volumes = volume_claims::uses(view, &task);
            for used in volumes.iter().filter(|used| used.slot == Some(FIRST_COPY)) {
                let wanted = if used.is_image() {
                    image_volumes::demand(view, &used.volume, &volumes)
                } else {
                    used.mount.replication()
                };
                let Some(replication) = wanted else {
                    continue;
                };

                let demand = demands.entry(used.volume.clone()).or_insert_with(|| Demand {
                    replication,
                    is_needed,
                    companions: BTreeSet::new(),
                    stacks: BTreeSet::new(),
                });
                demand.replication = demand.replication.max(replication);
                demand.is_needed |= is_needed;
                demand.companions.extend(used.mount.replicated_with().map(str::to_owned));
                demand.stacks.insert(stack.cloned());
            }
        }
    }
    demands
}

/// Builds a task for each slot that can have volumes of its own.
fn placeholder_tasks(service: &Service) -> impl Iterator<Item = Task> {
    let has_templates =
        volume_claims::named_volumes(&service.spec).any(|mount| mount.source.contains("{{"));
    let differs_by_slot = has_templates || types::image_volume::are_kept(&service.spec);
    let slots = match service.spec.mode {
        ServiceMode::Replicated { replicas } if differs_by_slot => replicas.clamp(1, SLOTS_MAX),
        _ => 1,
    };

    (1..=slots).map(|slot| Task {
        service_id: Some(service.id),
        slot,
        ..Task::new(TaskId::MIN, service.spec.clone())
    })
}
