//! Handles the request that begins or ends the maintenance of a stack.

use std::collections::BTreeSet;

use cluster_state::{Action, Draft};
use ingress_entry::eligibility::is_entry;
use ingress_routes::network;
use ingress_rules::maintenance::routed_services;
use types::NodeId;
use types::ingress::{Ingress, Maintenance};
use wire::swarm::v1 as pb;

use super::{Result, invalid};
use crate::crud;
use crate::error::ControlError;

const MESSAGE_CHARS_MAX: usize = 500;
const NETWORKS_MAX: usize = 32;

/// Begins, changes or ends the maintenance of a stack. `disconnected` lists the nodes that receive
/// no routing table at the moment.
pub fn set(
    draft: &mut Draft,
    request: &pb::SetMaintenanceRequest,
    disconnected: &BTreeSet<NodeId>,
) -> Result<pb::SetMaintenanceResponse> {
    let state = draft.state();
    let stack = &request.stack;
    let Some(old) = state.enabled_ingress() else {
        return Err(ControlError::Precondition("the ingress is disabled".to_owned()));
    };
    if !old.maintenance.contains_key(stack) && routed_services(state, stack).next().is_none() {
        return Err(ControlError::Precondition(format!("there is no stack {stack:?} with routes")));
    }

    let mut new = Ingress::clone(old);
    if request.enabled {
        new.maintenance.insert(stack.clone(), read_notice(request)?);
    } else {
        new.maintenance.remove(stack);
    }

    let warnings = state
        .nodes()
        .iter()
        .filter(|node| is_entry(old, node) && disconnected.contains(&node.id))
        .map(|node| state.node_name(node.id))
        .map(|name| format!("entry node {name} is not connected, and answers as before"))
        .collect();

    crud::run(draft, Action::Update(new.into()))?;
    Ok(pb::SetMaintenanceResponse { warnings })
}

fn read_notice(request: &pb::SetMaintenanceRequest) -> Result<Maintenance> {
    let message = request.message.replace(char::is_control, " ").trim().to_owned();
    if message.chars().count() > MESSAGE_CHARS_MAX {
        return invalid(format!("the message is longer than {MESSAGE_CHARS_MAX} characters"));
    }

    let allowed: Vec<_> = request.allowed.iter().map(|text| text.trim().to_owned()).collect();
    if allowed.len() > NETWORKS_MAX {
        return invalid(format!("at most {NETWORKS_MAX} networks can be allowed"));
    }
    if let Some(text) = allowed.iter().find(|text| network::parse(text).is_none()) {
        return invalid(format!("{text:?} is not an address or a CIDR network"));
    }
    Ok(Maintenance { message, allowed })
}
