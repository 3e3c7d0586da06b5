//! Lets a restored spec run where the data is that it keeps. Its placement was chosen without that
//! data, and nobody can correct a rollback.

use cluster_state::State;
use types::claim::Copies;
use types::service::PublishMode;
use types::{ServiceMode, ServiceSpec};

use super::mounts_of;

/// Replaces the settings of `wanted` that would keep its tasks from the nodes of its volumes.
pub(super) fn reach_kept_data(state: &State, current: &ServiceSpec, wanted: &mut ServiceSpec) {
    if wanted.mode.is_global() {
        return;
    }

    if excludes_data(state, wanted) {
        let current_placement = current.task.placement.clone().unwrap_or_default();
        wanted.task.placement.get_or_insert_default().constraints = current_placement.constraints;
    }

    let needs_one_node = mounts_of(wanted)
        .iter()
        .any(|mount| mount.copies() == Some(Copies::One) && !mount.source.contains("{{"));
    if needs_one_node && !types::members::is_member(wanted) {
        fit_on_one_node(wanted);
    }
}

fn excludes_data(state: &State, spec: &ServiceSpec) -> bool {
    let Some(placement) = &spec.task.placement else {
        return false;
    };

    crate::named_volumes(spec)
        .flat_map(|mount| state.claims_of(&mount.source))
        .filter(|claim| claim.pinned)
        .filter_map(|claim| state.nodes().get(claim.node))
        .any(|node| !constraint::check_all(&placement.constraints, node))
}

fn fit_on_one_node(spec: &mut ServiceSpec) {
    let ServiceMode::Replicated { replicas } = spec.mode else {
        return;
    };
    let replicas_max = spec.options.autoscale.map_or(replicas, |policy| policy.max);

    let mut ports = spec.endpoint.iter().flat_map(|endpoint| &endpoint.ports);
    if ports.any(|port| port.publish_mode == PublishMode::Host && port.published_port != 0) {
        limit_to_one_task(spec);
    } else if let Some(placement) = &mut spec.task.placement
        && placement.max_replicas < replicas_max
    {
        placement.max_replicas = 0;
    }
}

/// Lets a service run at most one task at a time.
pub(super) fn limit_to_one_task(spec: &mut ServiceSpec) {
    if let ServiceMode::Replicated { replicas: count }
    | ServiceMode::ReplicatedJob { max_concurrent: count, .. } = &mut spec.mode
    {
        *count = (*count).min(1);
    }
    spec.options.autoscale.take_if(|policy| policy.max > 1);
}
