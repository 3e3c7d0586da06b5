//! Checks that services which share volumes can share a node, and chooses that node for a deploy.

use std::collections::BTreeMap;
use std::sync::Arc;

use cluster_state::State;
use scheduler::Filter;
use scheduler::groups::{Impossible, Planner, Rejection};
use types::{NodeId, ServiceId, ServiceSpec};
use volume_claims::{Group, Groups, VolumeConflict, has_single_copy};

use super::problems::on_conflict;

/// Maximum number of names of one kind in a message.
const NAMED_MAX: usize = 5;

/// Maximum number of services that are not deployed yet and help to choose the nodes.
const LATER_MAX: usize = 100;

const SEPARATE_HINT: &str = "if the services need not see the same data, set x-copies: per-node";

/// The cause of a refusal, and its remedy.
type Refusal = (String, String);

/// Why a service with this spec could not run where the data of its group is.
pub(super) fn conflict(
    state: &State,
    id: Option<ServiceId>,
    spec: &ServiceSpec,
) -> Option<Refusal> {
    if !state.pins_volumes() || !has_single_copy(spec) {
        return None;
    }
    let (service, mut groups) = (id.unwrap_or(ServiceId::MAX), Groups::of(state));
    groups.put(state, service, &Arc::new(spec.clone()));
    let group = groups.of_service(service);
    let placement = spec.task.placement.as_ref();
    let is_allowed = |node: NodeId| {
        let both = placement.zip(state.nodes().get(node));
        both.is_none_or(|(placement, node)| constraint::check_all(&placement.constraints, node))
    };
    match group.home(state, &is_allowed) {
        // A new service loses nothing by waiting for the choice, but an update would stop a task.
        Err(VolumeConflict::Ambiguous(_)) if id.is_none() => None,
        Err(conflict) => Some((conflict.describe(state), on_conflict(state, &conflict))),
        Ok(_) => {
            let home = group.claimed_node(state).ok()??;
            let node = *home.nodes.first().filter(|node| !is_allowed(**node))?;
            let (service, filter) = (spec.annotations.name.clone(), Filter::Constraints);
            let rejection = Rejection { node, service, filter };
            Some(explain(state, &group, &Impossible::Home(home, rejection)))
        }
    }
}

/// Chooses a node for each of the `deployed` services that must meet others at volumes which have
/// no claim yet. `later` services count as well, unless they would make a group impossible.
///
/// # Errors
/// If the deployed services of a group cannot share a node.
pub(crate) fn first_nodes(
    state: &State,
    deployed: &[ServiceId],
    later: &[(ServiceId, Arc<ServiceSpec>)],
) -> Result<BTreeMap<ServiceId, NodeId>, Refusal> {
    // A dry run without a cluster has no nodes.
    if !state.pins_volumes() || state.nodes().is_empty() {
        return Ok(BTreeMap::new());
    }
    let mut groups = Groups::of(state);
    let mut chosen = choose(state, &groups, deployed)?;
    for (id, spec) in later.iter().take(LATER_MAX) {
        let mut extended = groups.clone();
        extended.put(state, *id, spec);
        if let Ok(nodes) = choose(state, &extended, deployed) {
            (groups, chosen) = (extended, nodes);
        }
    }
    Ok(chosen)
}

fn choose(
    state: &State,
    groups: &Groups,
    deployed: &[ServiceId],
) -> Result<BTreeMap<ServiceId, NodeId>, Refusal> {
    let (mut planner, mut chosen) = (Planner::new(state), BTreeMap::new());
    for service in deployed {
        if chosen.contains_key(service) {
            continue;
        }
        let group = groups.of_service(*service);
        if group.members().count() < 2 || !group.has_unclaimed(state) {
            continue;
        }
        match planner.choose(&group) {
            Ok(node) => chosen.extend(group.members().filter_map(|t| Some((t.service_id?, node)))),
            Err(why) if group.members().any(|t| has_single_copy(&t.service_spec)) => {
                return Err(explain(state, &group, &why));
            }
            // Swarm's placement refuses nothing in advance.
            Err(_) => {}
        }
    }
    chosen.retain(|service, _| deployed.contains(service));
    Ok(chosen)
}

fn explain(state: &State, group: &Group, why: &Impossible) -> Refusal {
    let rejected = |Rejection { node, service, filter }: &Rejection| {
        let (node, filter) = (state.node_name(*node), filter.name());
        format!("node {node} cannot run service {service} ({filter})")
    };
    match why {
        Impossible::Data(conflict) => (conflict.describe(state), on_conflict(state, conflict)),
        Impossible::Home(home, rejection) => (
            format!("{}, but {}", home.describe(state), rejected(rejection)),
            format!(
                "change the service, or move the data with swarmctl volume move {} NODE; \
                 {SEPARATE_HINT}",
                home.volume
            ),
        ),
        Impossible::NoNode(rejections) => {
            let services = group.members();
            let services = listed(services.map(|t| t.service_annotations().name.clone()));
            let volumes = listed(group.claims.iter().map(|(name, _)| format!("{name:?}")));
            let rejections = listed(rejections.iter().map(rejected));
            (
                format!(
                    "services {services} must run on one node because they share {volumes}, but \
                     {rejections}"
                ),
                format!("let one node satisfy all of them; {SEPARATE_HINT}"),
            )
        }
    }
}

/// Joins the first few names in alphabetical order.
pub(super) fn listed(names: impl Iterator<Item = String>) -> String {
    let mut names: Vec<_> = names.collect();
    names.sort();
    let more = if names.len() > NAMED_MAX { ", ..." } else { "" };
    names.truncate(NAMED_MAX);
    names.join(", ") + more
}
