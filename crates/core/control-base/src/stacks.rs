//! Finds the stack that an object belongs to.

use std::sync::Arc;

use cluster_state::{Record, State};
use types::access::{Owned, Stack};
use types::naming::STACK_LABEL;
use types::{Service, ServiceId, ServiceSpec};

/// The service label with which an admin's deploy says that it has read a deployer's variable. The
/// variable may be gone when the spec reaches the leader.
pub const UNAPPROVED_LABEL: &str = "swarmctl.unapproved-variables";

/// Returns the stack that owns a service. Without an ID, it is the one that a new service joins.
pub fn owning_stack<'a>(
    state: &'a State,
    id: Option<ServiceId>,
    spec: &ServiceSpec,
) -> Option<&'a Arc<Stack>> {
    let mut stacks = state.stacks().iter();
    match (id, spec.annotations.labels.get(STACK_LABEL)) {
        (Some(id), _) => service_owner(state, id),
        (None, Some(label)) => stacks.find(|stack| stack.name() == label),
        (None, None) => stacks.find(|stack| is_within(stack.name(), &spec.annotations.name)),
    }
}

/// Returns whether a stack may give this name to a new object.
pub fn is_within(stack: &str, name: &str) -> bool {
    let rest = name.strip_prefix(stack);
    rest.is_some_and(|rest| rest.starts_with('_'))
}

/// Returns the stack that an object's label names. The label does not prove who owns the object.
pub fn label_of<T: Record>(row: &T) -> Option<&str> {
    Some(row.annotations()?.labels.get(STACK_LABEL)?)
}

/// Returns the stack whose record has the object that `is_in` looks for.
pub fn owner(state: &State, is_in: impl Fn(&Owned) -> bool) -> Option<&Arc<Stack>> {
    state.stacks().iter().find(|stack| is_in(&stack.owned))
}

/// Returns the stack that owns a service.
pub fn service_owner(state: &State, id: ServiceId) -> Option<&Arc<Stack>> {
    owner(state, |owned| owned.services.contains(&id))
}

/// Returns the services that a stack owns.
pub fn services_of<'a>(
    state: &'a State,
    stack: &'a Stack,
) -> impl Iterator<Item = &'a Arc<Service>> {
    let ids = stack.owned.services.iter();
    ids.filter_map(|id| state.services().get(*id))
}

/// The stack of a service; empty if there is none.
pub fn stack_label(spec: &ServiceSpec) -> String {
    let label = spec.annotations.labels.get(STACK_LABEL);
    label.cloned().unwrap_or_default()
}
