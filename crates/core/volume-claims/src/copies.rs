//! The change from a copy for each replica to one copy. Only the user chooses the copy that stays.

use std::collections::BTreeSet;
use std::sync::Arc;

use cluster_state::State;
use types::claim::Copies;
use types::{Claim, NodeId, Service, ServiceMode, ServiceSpec, Task};

use crate::assignment::mounts;
use crate::mounts::named_volumes;
use crate::unpinned::earlier_writers;

fn mounts_as_one(spec: &ServiceSpec, volume: &str) -> bool {
    let mut all = named_volumes(spec);
    !spec.mode.is_global() && all.any(|m| m.source == volume && m.copies() == Some(Copies::One))
}

/// Whether a service mounts this volume as one copy.
pub fn is_single_copy(view: &State, volume: &str) -> bool {
    let mut services = view.services().iter();
    services.any(|service| mounts_as_one(&service.spec, volume))
}

/// The nodes on which tasks have used a volume, if there are several and none was chosen.
pub fn separate_copies(view: &State, volume: &str) -> Option<BTreeSet<NodeId>> {
    let counts = |claim: &&Arc<Claim>| claim.created || claim.slot == 1;
    let claims = view.claims_of(volume).filter(counts);
    let mut nodes: BTreeSet<_> = claims.map(|claim| claim.node).collect();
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
    let is_one = service.is_some_and(|service| mounts_as_one(&service.spec, volume));
    let Some(first) = view.claim(volume, 1).filter(|_| is_one) else {
        return Vec::new();
    };
    let has_replicas_of_its_own = |service: &Arc<Service>| {
        matches!(service.spec.mode, ServiceMode::Replicated { replicas: 2.. })
            && named_volumes(&service.spec).any(|mount| mount.source == volume)
            && !mounts_as_one(&service.spec, volume)
    };
    let is_needed = |claim: &Claim| {
        let mut there = view.tasks().on_node(claim.node);
        there.any(|other| other.is_active() && mounts(view, other, claim))
            || view.services().iter().any(has_replicas_of_its_own)
            || (view.operations().iter()).any(|one| one.is_active() && one.concerns(volume))
    };
    let further = view.claims_of(volume).filter(|claim| claim.slot != 1);
    let same_data = further.filter(|claim| claim.node == first.node);
    same_data.filter(|claim| !is_needed(claim)).collect()
}
