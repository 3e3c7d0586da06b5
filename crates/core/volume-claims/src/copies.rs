//! Decides whether replicas share one copy of a volume. They do by default, but copies that differ
//! already become one only when the user has chosen the copy that stays.

use std::collections::BTreeSet;
use std::sync::Arc;

use cluster_state::State;
use types::claim::Copies;
use types::container::Mount;
use types::level::WAITING_TASKS;
use types::service::PublishMode;
use types::{Claim, NodeId, ServiceMode, ServiceSpec, Task};

use crate::assignment::mounts;
use crate::binding::holders;
use crate::mounts::named_volumes;
use crate::unpinned::{earlier_writers, last_run};

/// The slot in the claim of a volume's first copy. A volume with only one copy has no other claim.
pub const FIRST_COPY: u64 = 1;

/// Whether a spec allows one task per node, with a limit or with a port in host mode.
pub fn is_limited_per_node(spec: &ServiceSpec) -> bool {
    let mut ports = spec.endpoint.iter().flat_map(|endpoint| &endpoint.ports);
    spec.task.placement.iter().any(|placement| placement.max_replicas == 1)
        || ports.any(|port| port.publish_mode == PublishMode::Host && port.published_port != 0)
}

/// Whether the default rule applies to a mount, because the user has chosen no placement.
pub(crate) fn is_left_to_default(view: &State, spec: &ServiceSpec, mount: &Mount) -> bool {
    view.feature_level() >= WAITING_TASKS
        && !mount.has_chosen_placement()
        && !types::members::is_member(spec)
}

/// Whether one of several replicas uses the first copy of a volume under the default rule.
pub(crate) fn joins_first_copy(view: &State, task: &Task, mount: &Mount, volume: &str) -> bool {
    if is_limited_per_node(&task.service_spec) {
        return false;
    }

    // Files that nobody writes, and that several nodes have, can be read on any of them.
    let first = view.claim(volume, FIRST_COPY);
    if mount.readonly && !first.is_some_and(|first| first.pinned) && holders(view, volume).len() > 1
    {
        return false;
    }

    // A replica stays with a copy that it has already. An unpinned claim may be another service's.
    let has_own_copy = view.claim(volume, task.slot).is_some_and(|own| {
        let has_run_there = || {
            task.node_id == Some(own.node)
                || last_run(view, task, None).is_some_and(|last| last.node_id == Some(own.node))
        };
        first.is_none_or(|first| first.node != own.node) && (own.pinned || has_run_there())
    });
    !has_own_copy
}

/// Whether the replicas of a spec share the first copy of a volume where they can.
fn shares_first_copy(view: &State, spec: &ServiceSpec, volume: &str) -> bool {
    let mut mounts = named_volumes(spec).filter(|mount| mount.source == volume);
    mounts_as_one(spec, volume)
        || (!is_limited_per_node(spec) && mounts.any(|mount| is_left_to_default(view, spec, mount)))
}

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
    if !service.is_some_and(|service| shares_first_copy(view, &service.spec, volume)) {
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
        || view.services().iter().any(|service| has_copy_per_replica(view, &service.spec, volume))
        || view
            .operations()
            .iter()
            .any(|operation| operation.is_active() && operation.concerns(volume))
}

fn has_copy_per_replica(view: &State, spec: &ServiceSpec, volume: &str) -> bool {
    matches!(spec.mode, ServiceMode::Replicated { replicas: 2.. })
        && named_volumes(spec).any(|mount| mount.source == volume)
        && !shares_first_copy(view, spec, volume)
}
