//! Describes the services that a stack has now as members of a release.

use std::collections::BTreeMap;
use std::sync::Arc;

use cluster_state::{Record, State};
use types::Service;
use types::naming::STACK_LABEL;
use types::one_off::OneOff;
use types::release::{Member, MemberAction, MemberState};

use super::{data, last_good};

/// Returns the services of a stack, without the jobs of one-off commands.
pub(super) fn services_of<'a>(
    state: &'a State,
    stack: &'a str,
) -> impl Iterator<Item = &'a Arc<Service>> {
    state.services().iter().filter(move |service| {
        let label = service.spec.annotations.labels.get(STACK_LABEL);
        label.is_some_and(|label| label == stack) && OneOff::of(&service.spec).is_none()
    })
}

/// Returns the services of a stack as members that do not change, by name.
pub(super) fn current_members(state: &State, stack: &str) -> BTreeMap<String, Member> {
    let good = last_good(state, stack);
    let member = |service: &Arc<Service>| {
        let known = good.and_then(|good| good.member(service.name()));
        Member {
            spec: Some(service.spec.clone()),
            is_owned: is_owned(state, stack, service),
            runs_once: data::runs_once(state, service) || known.is_some_and(|m| m.runs_once),
            ..new_member(service.name())
        }
    };
    let members = services_of(state, stack).map(member);
    members.map(|m| (m.name.clone(), m)).collect()
}

pub(super) fn new_member(name: &str) -> Member {
    Member {
        name: name.to_owned(),
        spec: None,
        before: None,
        action: MemberAction::Keep,
        state: MemberState::Unchanged,
        error: String::new(),
        is_owned: false,
        keeps_failure: false,
        runs_once: false,
    }
}

/// Returns whether the deployers of a stack may read a service.
pub(super) fn is_owned(state: &State, stack: &str, service: &Service) -> bool {
    let record = state.stack(stack);
    record.is_some_and(|record| record.owned.services.contains(&service.id))
}
