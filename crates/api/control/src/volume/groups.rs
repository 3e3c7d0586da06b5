//! Checks that services which share volumes can share a node, and chooses that node for a deploy.

use std::collections::BTreeMap;
use std::sync::Arc;

use cluster_state::State;
use scheduler::Filter;
use scheduler::groups::{Impossible, Planner, Rejection};
use types::{NodeId, ServiceId, ServiceSpec};
use volume_claims::{Group, Groups, VolumeConflict, has_single_copy};
use volume_operations::Refusal;

use super::CheckMode;
use super::problems::on_conflict;

/// Maximum number of names of one kind in a message.
const NAMED_MAX: usize = 5;

/// Maximum number of services that are not deployed yet and help to choose the nodes.
const LATER_MAX: usize = 100;

const SEPARATE_HINT: &str = "if the services need not see the same data, set x-copies: per-node";

/// Why a service with this spec could not run where the data of its group is.
pub(super) fn find_conflict(
    state: &State,
    id: Option<ServiceId>,
    spec: &ServiceSpec,
) -> Option<Refusal> {
    if !has_single_copy(spec) {
        return None;
    }

    let service = id.unwrap_or(ServiceId::MAX);
    let mut groups = Groups::of(state);
    groups.put(state, service, &Arc::new(spec.clone()));
    let group = groups.of_service(service);

    let placement = spec.task.placement.as_ref();
    let is_allowed = |node: NodeId| match (placement, state.nodes().get(node)) {
        (Some(placement), Some(node)) => constraint::check_all(&placement.constraints, node),
        _ => true,
    };
    if let Err(conflict) = group.home(state, &is_allowed) {
        // A new service loses nothing by waiting for the choice, but an update would stop a task.
        let may_wait = id.is_none() && matches!(conflict, VolumeConflict::Ambiguous(_));
        return if may_wait { None } else { Some(explain_conflict(state, &conflict)) };
    }

    let Ok(Some(home)) = group.claimed_node(state) else {
        return None;
    };
    let node = *home.nodes.first()?;
    if is_allowed(node) {
        return None;
    }

    let rejection =
        Rejection { node, service: spec.annotations.name.clone(), filter: Filter::Constraints };
    Some(explain(state, &group, &Impossible::Home(home, rejection)))
}

/// Chooses a node for each of the `deployed` services with volumes that have no claim yet, if it
/// must meet others at them, or belongs to an application with other data. `later` services count
/// as well, unless they would make a group impossible.
///
/// # Errors
/// If the deployed services of a group cannot share a node.
pub(crate) fn first_nodes(
    state: &State,
    deployed: &[ServiceId],
    later: &[(ServiceId, Arc<ServiceSpec>)],
    mode: CheckMode,
) -> Result<BTreeMap<ServiceId, NodeId>, Refusal> {
    if mode == CheckMode::Offline {
        return Ok(BTreeMap::new());
    }

    let mut groups = Groups::of(state);
    let mut chosen = choose_nodes(state, &groups, deployed)?;

    for (id, spec) in later.iter().take(LATER_MAX) {
        let mut extended = groups.clone();
        extended.put(state, *id, spec);
        if let Ok(nodes) = choose_nodes(state, &extended, deployed) {
            groups = extended;
            chosen = nodes;
        }
    }
    Ok(chosen)
}

fn choose_nodes(
    state: &State,
    groups: &Groups,
    deployed: &[ServiceId],
) -> Result<BTreeMap<ServiceId, NodeId>, Refusal> {
    let mut planner = Planner::new(state);
    let mut chosen = super::applications::choose_nodes(state, groups, deployed, &mut planner);
    for service in deployed {
        if chosen.contains_key(service) {
            continue;
        }
        let group = groups.of_service(*service);
        if group.members().count() < 2 || !group.has_unclaimed(state) {
            continue;
        }

        match planner.choose(&group) {
            Ok(node) => {
                chosen.extend(group.members().filter_map(|task| Some((task.service_id?, node))))
            }
            Err(impossible) if group.members().any(|task| has_single_copy(&task.service_spec)) => {
                return Err(explain(state, &group, &impossible));
            }
            // Swarm's placement refuses nothing in advance.
            Err(_) => {}
        }
    }

    chosen.retain(|service, _| deployed.contains(service));
    Ok(chosen)
}

fn explain(state: &State, group: &Group, impossible: &Impossible) -> Refusal {
    match impossible {
        Impossible::Data(conflict) => explain_conflict(state, conflict),
        Impossible::Home(home, rejection) => Refusal {
            cause: format!(
                "{}, but {}",
                home.describe(state),
                describe_rejection(state, rejection)
            ),
            hint: format!(
                "change the service, or move the data with swarmctl volume move {} NODE; \
                 {SEPARATE_HINT}",
                home.volume
            ),
        },
        Impossible::NoNode(rejections) => {
            let services =
                join_names(group.members().map(|task| task.service_annotations().name.clone()));
            let volumes = join_names(group.claims.iter().map(|(name, _)| format!("{name:?}")));
            let rejections =
                join_names(rejections.iter().map(|rejection| describe_rejection(state, rejection)));

            Refusal {
                cause: format!(
                    "services {services} must run on one node because they share {volumes}, but \
                     {rejections}"
                ),
                hint: format!("let one node satisfy all of them; {SEPARATE_HINT}"),
            }
        }
    }
}

pub(super) fn explain_conflict(state: &State, conflict: &VolumeConflict) -> Refusal {
    Refusal { cause: conflict.describe(state), hint: on_conflict(state, conflict) }
}

fn describe_rejection(state: &State, rejection: &Rejection) -> String {
    let node = state.node_name(rejection.node);
    let service = &rejection.service;
    let filter = rejection.filter.name();
    format!("node {node} cannot run service {service} ({filter})")
}

/// Joins the first few names in alphabetical order.
pub(super) fn join_names(names: impl Iterator<Item = String>) -> String {
    let mut names: Vec<_> = names.collect();
    names.sort();
    let more = if names.len() > NAMED_MAX { ", ..." } else { "" };
    names.truncate(NAMED_MAX);
    names.join(", ") + more
}
