//! Puts stacks into maintenance, in which their routes answer with a notice and their tasks run on.

use std::collections::BTreeSet;

use cluster_state::{Action, Diff, Draft, State};
use ingress_entry::eligibility::is_entry;
use ingress_routes::middleware::MAINTENANCE;
use ingress_routes::network;
use types::ingress::{Ingress, Maintenance};
use types::naming::STACK_LABEL;
use types::route::middleware::MiddlewareKey;
use types::{NodeId, Service};
use wire::swarm::v1 as pb;

use super::{Result, invalid};
use crate::access::Principal;
use crate::crud;
use crate::error::ControlError;

const MESSAGE_CHARS_MAX: usize = 500;
const NETWORKS_MAX: usize = 32;

pub(super) fn stack_of(service: &Service) -> Option<&str> {
    service.spec.annotations.labels.get(STACK_LABEL).map(String::as_str)
}

fn routed_services<'a>(state: &'a State, stack: &'a str) -> impl Iterator<Item = &'a Service> {
    state.services().iter().map(|service| &**service).filter(move |service| {
        stack_of(service) == Some(stack) && !service.spec.options.routes.is_empty()
    })
}

/// Begins, changes or ends the maintenance of a stack. `disconnected` lists the nodes that receive
/// no routing table at the moment.
pub fn set(
    draft: &mut Draft,
    request: &pb::SetMaintenanceRequest,
    disconnected: &BTreeSet<NodeId>,
) -> Result<pb::SetMaintenanceResponse> {
    let state = draft.state();
    crud::require_level(state, types::level::SITES, "maintenance")?;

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

/// Lets a deployer change nothing of the ingress but the maintenance of their own stacks.
pub(crate) fn authorize(state: &State, principal: &Principal, diff: &Diff<Ingress>) -> Result<()> {
    let refusal = || ControlError::Forbidden("only an admin may change the ingress".to_owned());
    let (old, new) = diff.old.as_deref().zip(diff.new.as_deref()).ok_or_else(refusal)?;
    if *new != (Ingress { meta: new.meta, maintenance: new.maintenance.clone(), ..old.clone() }) {
        return Err(refusal());
    }

    for stack in old.maintenance.keys().chain(new.maintenance.keys()) {
        if old.maintenance.get(stack) != new.maintenance.get(stack) {
            principal.require_stack(state, stack)?;
            routed_services(state, stack)
                .try_for_each(|service| principal.require_service(state, service))?;
        }
    }
    Ok(())
}

/// Returns the maintenance of a service's stack.
pub(crate) fn of_service<'a>(state: &'a State, service: &Service) -> Option<&'a Maintenance> {
    state.ingress()?.maintenance.get(stack_of(service)?)
}

/// Returns the keys that go in front of the middleware of a service's routes.
pub(super) fn keys(state: &State, service: &Service) -> Vec<MiddlewareKey> {
    let Some(Maintenance { message, allowed }) = of_service(state, service) else {
        return Vec::new();
    };

    let mut keys = vec![(MAINTENANCE.to_owned(), message.clone())];
    if !allowed.is_empty() {
        keys.push((format!("{MAINTENANCE}.allow"), allowed.join(" ")));
    }
    keys
}
