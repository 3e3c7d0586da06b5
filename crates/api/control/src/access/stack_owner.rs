//! Finds the stack that a service belongs to. Both the access rules and the ingress depend on it.

use std::sync::Arc;

use cluster_state::{Record, State};
use types::access::Stack;
use types::naming::STACK_LABEL;
use types::{ServiceId, ServiceSpec};

use super::is_within;

/// Returns the stack that owns a service. Without an ID, it is the one that a new service joins.
pub(crate) fn owning_stack<'a>(
    state: &'a State,
    id: Option<ServiceId>,
    spec: &ServiceSpec,
) -> Option<&'a Arc<Stack>> {
    let mut stacks = state.stacks().iter();
    match (id, spec.annotations.labels.get(STACK_LABEL)) {
        (Some(id), _) => stacks.find(|stack| stack.owned.services.contains(&id)),
        (None, Some(label)) => stacks.find(|stack| stack.name() == label),
        (None, None) => stacks.find(|stack| is_within(stack.name(), &spec.annotations.name)),
    }
}
