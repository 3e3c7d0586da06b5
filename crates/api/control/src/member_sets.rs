//! Handles the requests of `swarm.v1.MemberSets`, and reports what waits for a member of a set. The
//! crate `members` has the rule. See `design/members.md`.

pub(crate) mod check;
mod joining;
#[cfg(test)]
mod tests;

use std::sync::Arc;

use cluster_state::{Action, Draft, State};
use members::{Health, Override, Purpose, Set, Wait};
use types::members::stack_of;
use types::operation::Phase;
use types::{Availability, Node, Operation, Task, Timestamp};
use wire::swarm::v1 as pb;
use wire::swarm::v1::set_member_override_request::Scope;

use crate::crud;
use crate::error::ControlError;

/// The maximum number of waits in one response.
const WAITS_MAX: usize = 100;

/// Gives the tasks in the request's scope an override, or withdraws it.
pub fn set_override(
    draft: &mut Draft,
    request: &pb::SetMemberOverrideRequest,
) -> Result<pb::SetMemberOverrideResponse, ControlError> {
    let state = draft.state().clone();
    let purposes: &[Purpose] = match request.scope() {
        Scope::Node => &[Purpose::Drain, Purpose::Move],
        Scope::Volume => &[Purpose::Move],
        Scope::Service | Scope::Stack | Scope::Unspecified => &[Purpose::Update],
    };

    for task in tasks_in_scope(&state, request)? {
        let can_wait = Set::of_task(&state, task).is_some()
            || volume_claims::pinned_volume(&state, task).is_some();
        if !task.is_runnable() || !can_wait {
            continue;
        }

        let mut changed = Task::clone(task);
        for &purpose in purposes {
            let given = Override { purpose, given_at: state.time() };
            changed =
                if request.withdraw { given.withdraw(&changed) } else { given.apply(&changed) };
        }
        if changed != **task {
            crud::run(draft, Action::Update(changed.into()))?;
        }
    }
    Ok(pb::SetMemberOverrideResponse {})
}

fn tasks_in_scope<'a>(
    state: &'a State,
    request: &pb::SetMemberOverrideRequest,
) -> Result<Vec<&'a Arc<Task>>, ControlError> {
    let tasks = state.tasks();
    let target = request.target.as_str();

    Ok(match request.scope() {
        Scope::Service => tasks.of_service(crud::find(state.services(), target)?.id).collect(),
        Scope::Node => tasks.on_node(crud::find(state.nodes(), target)?.id).collect(),
        Scope::Stack => (state.services().iter())
            .filter(|service| stack_of(&service.spec) == Some(target))
            .flat_map(|service| tasks.of_service(service.id))
            .collect(),
        Scope::Volume => users_of(state, target, request.slot).collect(),
        Scope::Unspecified => return Err(ControlError::Argument("scope is missing".to_owned())),
    })
}

/// Returns the tasks that use one copy of a volume, or any copy if `slot` is 0.
fn users_of<'a>(state: &'a State, volume: &str, slot: u64) -> impl Iterator<Item = &'a Arc<Task>> {
    let claims = state.claims_of(volume).filter(move |claim| slot == 0 || claim.slot == slot);
    claims.flat_map(move |claim| {
        state.tasks().on_node(claim.node).filter(move |task| {
            let volumes = volume_claims::uses(state, task);
            volumes.iter().any(|used| used.claim(state).is_some_and(|own| own.id == claim.id))
        })
    })
}

/// Describes what the drains of some nodes wait for.
pub fn drain_waits(
    state: &State,
    request: &pb::ListDrainWaitsRequest,
    now: Timestamp,
) -> pb::ListDrainWaitsResponse {
    let nodes = state.nodes().iter().filter(|node| request.node_ids.contains(&node.id.to_string()));
    let waits = nodes.flat_map(|node| {
        let waits = waits_of_drain(state, node, now).into_iter();
        waits.map(|wait| format!("node {}: {wait}", state.node_name(node.id)))
    });
    pb::ListDrainWaitsResponse { waits: waits.take(WAITS_MAX).collect() }
}

/// Returns why members keep running on a node, if it is drained.
pub fn waits_of_drain(state: &State, node: &Node, now: Timestamp) -> Vec<Wait> {
    if node.spec.availability != Availability::Drain {
        return Vec::new();
    }
    let tasks = state.tasks().on_node(node.id);
    tasks.filter_map(|task| members::may_stop(state, task, Purpose::Drain, now).err()).collect()
}

/// Returns why a move or a restore cannot stop a member yet.
pub(crate) fn wait_of_operation(state: &State, operation: &Operation) -> Option<Wait> {
    if operation.phase != Phase::Stopping {
        return None;
    }
    users_of(state, &operation.volume, operation.slot)
        .find_map(|task| members::may_stop(state, task, Purpose::Move, state.time()).err())
}

/// Describes the first member of a set that is away until something is repaired.
pub fn first_fault(state: &State, set: &Set<'_>, now: Timestamp) -> Option<String> {
    set.members.iter().find_map(|member| match member.health(state, now) {
        Health::Away(members::Fault::Stopped) | Health::Healthy | Health::Changing(_) => None,
        health @ Health::Away(_) => Some(member.describe(state, health)),
    })
}
