//! Keeps deployers out of the network namespaces of other stacks and of privileged services.
//!
//! Each service in a namespace has the network access of all others, and reaches what they serve on
//! localhost. So if one of them is privileged, all of them are.
//!
//! The *owner* of a namespace is the service that creates it, and its *members* are those that join
//! it. A namespace is *open* while deployers may join it, and otherwise *closed*.

use std::sync::Arc;

use cluster_state::{Record, State};
use control_base::error::ControlError;
use control_base::stacks::{is_within, service_owner, services_of};
use types::access::Stack;
use types::shared_network::{LABEL, is_owner, joined, namespace};
use types::{Service, ServiceSpec};

use super::Result;
use super::escalation::privilege;
use super::verdict::Verdict;

/// Returns the specs that a service has, or may return to without a request.
fn possible_specs(service: &Service) -> impl Iterator<Item = &Arc<ServiceSpec>> {
    let status = service.update_status.as_ref();
    let may_roll_back = status.is_some_and(|status| !status.state.is_over());
    let previous = if may_roll_back { service.previous_spec.as_ref() } else { None };
    [&service.spec].into_iter().chain(previous)
}

/// Returns the specs of all tasks that may have a container.
fn running_specs(state: &State) -> impl Iterator<Item = &Arc<ServiceSpec>> {
    let tasks = state.tasks().iter();
    let running = tasks.filter(|task| !task.status.state.is_terminal());
    running.map(|task| &task.service_spec)
}

/// Returns why a spec would be privileged even in a network namespace of its own.
fn own_privilege(state: &State, stack: &Stack, spec: &ServiceSpec) -> Option<String> {
    let mut alone = spec.clone();
    alone.task.container_mut()?.labels.remove(LABEL);
    privilege(state, stack, &alone)
}

/// Whether the stack's deployers could have created everything else in a spec's namespace.
pub(super) fn stays_in_stack(state: &State, stack: &Stack, spec: &ServiceSpec) -> Verdict {
    let Some(name) = namespace(spec) else {
        return Ok(());
    };

    let refuse_foreign = |service: &str| {
        Err(format!(
            "service {service:?}, whose network namespace it shares, does not belong to stack {}",
            stack.name()
        ))
    };
    if !is_owner(spec) && services_of(state, stack).all(|service| service.name() != name) {
        return refuse_foreign(name);
    }

    let is_peer = |other: &&Arc<ServiceSpec>| {
        namespace(other) == Some(name) && other.annotations.name != spec.annotations.name
    };
    // The tasks of an earlier spec, or of a removed service, may still run.
    let mut peers: Vec<_> = running_specs(state).filter(is_peer).collect();
    for service in state.services().iter() {
        for peer in possible_specs(service).filter(is_peer) {
            if !stack.owned.services.contains(&service.id) {
                return refuse_foreign(service.name());
            }
            peers.push(peer);
        }
    }

    for peer in peers {
        if let Some(why) = own_privilege(state, stack, peer) {
            return Err(format!(
                "only an admin may share the network namespace of service {:?}: {why}",
                peer.annotations.name
            ));
        }
    }
    Ok(())
}

/// Warns if a member brings privileges into a namespace that has been open to deployers.
pub fn warning(state: &State, spec: &ServiceSpec) -> Option<String> {
    let name = joined(spec)?;
    let service = state.services().by_name(name).next()?;
    let stack = service_owner(state, service.id)?;

    let is_open = own_privilege(state, stack, &service.spec).is_none();
    let is_privileged = own_privilege(state, stack, spec).is_some();
    if !is_open || !is_privileged {
        return None;
    }

    Some(format!(
        "it has settings that are for admins, and shares them with {name} and its other members; \
         make sure that no deployer of stack {} wrote those",
        stack.name()
    ))
}

/// Rejects an admin's service that would own a privileged namespace which a deployer's service has
/// already asked to join.
pub fn admit(before: &State, state: &State, service: &Service) -> Result<()> {
    let name = service.name();
    let spec = &*service.spec;
    if !is_owner(spec) {
        return Ok(());
    }

    let old = before.services().get(service.id);
    for stack in state.stacks().iter() {
        // Only an admin can have written the members of a namespace that was already closed.
        let is_open = |spec: &ServiceSpec| {
            stack.owned.services.contains(&service.id) && privilege(state, stack, spec).is_none()
        };
        if is_open(spec) || old.is_some_and(|old| is_owner(&old.spec) && !is_open(&old.spec)) {
            continue;
        }

        let stored = services_of(state, stack).flat_map(|member| possible_specs(member));
        let running =
            running_specs(state).filter(|member| is_within(stack.name(), &member.annotations.name));
        if let Some(member) = stored.chain(running).find(|member| joined(member) == Some(name)) {
            let member = &member.annotations.name;
            return Err(ControlError::Precondition(format!(
                "service {member:?} may come from a deployer of stack {}, and would join the \
                 network namespace of service {name:?}, which has settings that are for \
                 admins\nhint: remove service {member}, and deploy it again afterwards",
                stack.name()
            )));
        }
    }
    Ok(())
}
