//! Keeps deployers out of the network namespaces of other stacks and of privileged services.
//!
//! A member has all the network access of its owner, and reaches what the owner serves on
//! localhost. It names the owner, and either of them can be written first, so both are checked.

use std::sync::Arc;

use cluster_state::{Record, State};
use types::access::Stack;
use types::shared_network::{is_owner, joined};
use types::{Service, ServiceSpec};

use super::escalation::privilege;
use super::spec::Verdict;
use super::{Result, is_within, services_of};
use crate::error::ControlError;

/// Returns the specs that a service has, or may return to without a request.
fn possible_specs(service: &Service) -> impl Iterator<Item = &Arc<ServiceSpec>> {
    let status = service.update_status.as_ref();
    let may_roll_back = status.is_some_and(|status| !status.state.is_over());
    let previous = service.previous_spec.iter().filter(move |_| may_roll_back);
    [&service.spec].into_iter().chain(previous)
}

/// Returns the specs of all tasks that may have a container.
fn running_specs(state: &State) -> impl Iterator<Item = &Arc<ServiceSpec>> {
    let tasks = state.tasks().iter();
    let running = tasks.filter(|task| !task.status.state.is_terminal());
    running.map(|task| &task.service_spec)
}

/// Whether a spec joins no namespace, or one that the stack's deployers could have created.
pub(super) fn joins_own_stack(state: &State, stack: &Stack, spec: &ServiceSpec) -> Verdict {
    let Some(name) = joined(spec) else {
        return Ok(());
    };
    let Some(owner) = services_of(state, stack).find(|service| service.name() == name) else {
        return Err(format!(
            "service {name:?}, whose network namespace it joins, does not belong to stack {}",
            stack.name()
        ));
    };
    // The tasks of an earlier spec, or of a removed service with this name, may still run.
    let running = running_specs(state).filter(|spec| spec.annotations.name == name);
    let mut owners = possible_specs(owner).chain(running).filter(|s| is_owner(s));
    match owners.find_map(|spec| privilege(state, stack, spec)) {
        None => Ok(()),
        Some(why) => Err(format!(
            "only an admin may join the network namespace of service {name:?}: {why}"
        )),
    }
}

/// Rejects an admin's owner that would take a member of a deployer into a privileged namespace.
pub(super) fn admit(before: &State, state: &State, service: &Service) -> Result<()> {
    let (name, spec) = (service.name(), &*service.spec);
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
        let running = running_specs(state).filter(|s| is_within(stack.name(), &s.annotations.name));
        if let Some(member) = stored.chain(running).find(|s| joined(s) == Some(name)) {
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
