//! The change from a copy for each replica to one copy. Only the user chooses the copy that stays.

use std::collections::BTreeSet;
use std::sync::Arc;

use cluster_state::State;
use types::claim::Copies;
use types::{Claim, NodeId, ServiceMode, ServiceSpec, Task};

use crate::assignment::mounts;
use crate::mounts::named_volumes;
use crate::unpinned::earlier_writers;

/// The slot in the claim of a volume's first copy. A volume with only one copy has no other claim.
pub const FIRST_COPY: u64 = 1;

fn mounts_as_one(spec: &ServiceSpec, volume: &str) -> bool {
    !spec.mode.is_global()
        && !types::members::is_member(spec)
        && named_volumes(spec)
            .any(|mount| mount.source == volume && mount.copies() == Some(Copies::One))
}

/// Whether a service mounts this volume as one copy.
pub fn is_single_copy(view: &State, volume: &str) -> bool {
    view.services().iter().any(|service| mounts_as_one(&service.spec, volume))
}

/// The nodes on which tasks have used a volume, if there are several and none was chosen.
pub fn separate_copies(view: &State, volume: &str) -> Option<BTreeSet<NodeId>> {
    let mut nodes: BTreeSet<_> = view
        .claims_of(volume)
        .filter(|claim| claim.created || claim.slot == FIRST_COPY)
        .map(|claim| claim.node)
        .collect();
    if nodes.is_empty() {
        nodes = earlier_writers(view, volume);
    }

    (nodes.len() > 1).then_some(nodes)
}

/// Returns the claims of further replicas that nothing needs since the task's service mounts the
/// volume as one copy. A claim on another node stays, because it names different data.
pub(crate) fn surplus_claims<'a>(
    view: &'a State,
    task: &Task,
    volume: &str,
) -> Vec<&'a Arc<Claim>> {
    let service = task.service_id.and_then(|id| view.services().get(id));
    if !service.is_some_and(|service| mounts_as_one(&service.spec, volume)) {
        return Vec::new();
    }
    let Some(first) = view.claim(volume, FIRST_COPY) else {
        return Vec::new();
    };

    view.claims_of(volume)
        .filter(|claim| claim.slot != FIRST_COPY && claim.node == first.node)
        .filter(|claim| !is_needed(view, claim))
        .collect()
}

/// Whether a task, another service or an operation still relies on the claim of a further replica.
fn is_needed(view: &State, claim: &Claim) -> bool {
    let volume = &claim.volume;
    view.tasks().on_node(claim.node).any(|task| task.is_active() && mounts(view, task, claim))
        || view.services().iter().any(|service| has_copy_per_replica(&service.spec, volume))
        || view
            .operations()
            .iter()
            .any(|operation| operation.is_active() && operation.concerns(volume))
}

fn has_copy_per_replica(spec: &ServiceSpec, volume: &str) -> bool {
    matches!(spec.mode, ServiceMode::Replicated { replicas: 2.. })
        && named_volumes(spec).any(|mount| mount.source == volume)
        && !mounts_as_one(spec, volume)
}
