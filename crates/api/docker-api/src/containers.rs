//! The containers of tasks and standalone containers, as the cluster state describes them.
//!
//! `local_node` is the node whose engine is queried directly, if any. That engine reports its own
//! containers.

mod list;
mod show;
#[cfg(test)]
mod tests;

use std::sync::Arc;

use cluster_state::{Record, State};
use docker_json::names;
use http::{Method, StatusCode};
use serde_json::Value;
use types::naming::task_name;
use types::task::RestartCondition;
use types::{Node, NodeId, NodeState, Task, TaskState};

pub use self::list::Listing;
pub(crate) use self::list::is_image;
pub(crate) use self::show::{LABEL_NODE_NAME, exit_code, image, labels};
pub use self::show::{add_to_event, add_to_info, add_to_inspection, inspection};
use crate::{ApiError, Result, find};

/// Length of the ids of an engine's containers and execs.
const ID_LEN: usize = 64;

/// The shortest ID prefix that can match a container on another node. With a shorter one, a name
/// such as the one in `docker kill db` could match an unrelated container's ID.
const PREFIX_LEN_MIN: usize = 4;

/// Returns the ID of a task's container. It is empty until the node reports it, and after a
/// standalone container is removed.
pub fn id(task: &Task) -> &str {
    let has_one = !task.is_unmanaged() || (task.is_standalone() && task.is_active());
    let container = task.status.container.as_ref().filter(|_| has_one);
    container.map_or("", |container| &container.container_id)
}

/// Returns the tasks that match a name, a `SERVICE.SLOT`, or a prefix of a container ID.
pub fn candidates<'a>(state: &'a State, wanted: &str) -> Vec<&'a Arc<Task>> {
    let standalone = control::task::standalone::named(state, wanted);
    let named = standalone.or_else(|| find::task(state, wanted).ok());
    let named = named.filter(|task| task_name(task) == wanted && !id(task).is_empty());
    if let Some(task) = named.or_else(|| of_slot(state, wanted)) {
        return vec![task];
    }
    let tasks = state.tasks().iter();
    match wanted.len() {
        PREFIX_LEN_MIN.. => tasks.filter(|task| id(task).starts_with(wanted)).collect(),
        _ => Vec::new(),
    }
}

/// The task that runs in a slot, or else the last that did.
fn of_slot<'a>(state: &'a State, wanted: &str) -> Option<&'a Arc<Task>> {
    let (service, slot) = wanted.split_once('.')?;
    let service = state.services().by_name(service).next()?;
    let tasks = state.tasks().of_slot(service.id, slot.parse().ok()?);
    tasks
        .filter(|task| task.slot.to_string() == slot && !id(task).is_empty())
        .max_by_key(|task| (task.status.state == TaskState::Running, task.meta.created_at))
}

/// Returns whether `wanted` is the container's full ID or name.
pub fn is_exact_match(task: &Task, wanted: &str) -> bool {
    id(task) == wanted || task_name(task) == wanted
}

/// Chooses between the candidates and `local`, the local engine's match for `wanted`. Returns
/// `None` if the local engine should handle the request.
///
/// # Errors
/// Fails if the ID prefix is ambiguous.
pub fn choose<'a>(
    wanted: &str,
    candidates: Vec<&'a Arc<Task>>,
    local: Option<&Value>,
) -> Result<Option<&'a Arc<Task>>> {
    let named = |task: &'a Arc<Task>| {
        if id(task).starts_with(wanted) {
            (id(task), task_name(task), Some(task))
        } else {
            // `SERVICE.SLOT` counts as a name, but a container with that exact name takes
            // precedence.
            (id(task), wanted.to_owned(), Some(task))
        }
    };
    let mut found: Vec<_> = candidates.into_iter().map(named).collect();

    if let Some(local) = local {
        let text = |key: &str| local[key].as_str().unwrap_or_default();
        let name = text("Name").trim_start_matches('/');
        if found.iter().all(|(id, ..)| *id != text("Id")) {
            if name == wanted {
                return Ok(None);
            }
            found.push((text("Id"), name.to_owned(), None));
        }
    }

    let chosen = names::choose("container", wanted, found, |(id, name, _)| (id, name))
        .map_err(ApiError::invalid)?;
    Ok(chosen.and_then(|(.., task)| task))
}

/// Maps an operation on a task's container to the one to send to the engine. A task runs only once,
/// so `restart` becomes `stop`, and the service replaces the task.
///
/// # Errors
/// Fails if the orchestrator would undo the operation, or might not replace the stopped task.
pub fn operation<'a>(task: &Task, method: &Method, requested: &'a str) -> Result<&'a str> {
    let policy = task.spec().restart.as_ref();
    let is_replaced = policy.is_none_or(|policy| policy.condition == RestartCondition::Any);
    let why = match (method.as_str(), requested) {
        _ if task.is_standalone() => return Ok(requested),
        ("DELETE", "") if task.is_runnable() => "; scale or remove that",
        ("POST", "start" | "restart") if !task.is_runnable() => " that has ended for good",
        ("POST", "restart") if is_replaced => return Ok("stop"),
        ("POST", "restart") => ", which may not replace it; use `docker service update --force`",
        _ => return Ok(requested),
    };
    let service = &task.service_annotations().name;
    Err(ApiError::new(
        StatusCode::CONFLICT,
        format!("the container is a task of service {service}{why}"),
    ))
}

/// Returns the name of a node whose engine accepts requests from managers.
///
/// # Errors
/// Fails if the node was removed, is down, or is a stock engine.
pub fn reachable(state: &State, node: Option<NodeId>) -> Result<&str> {
    let gone = || ApiError::unavailable("the node of this container was removed");
    let node = node.and_then(|id| state.nodes().get(id)).ok_or_else(gone)?;
    let name = node.name();
    if node.status.state == NodeState::Down {
        return Err(ApiError::unavailable(format!("node {name} is down")));
    }
    if node.conditions().agent_version().is_none() {
        return Err(ApiError::unsupported(format!(
            "node {name} is a stock Docker Engine, which managers cannot ask about containers; run \
             the command there"
        )));
    }
    Ok(name)
}

fn node<'a>(state: &'a State, task: &Task) -> Option<&'a Arc<Node>> {
    state.nodes().get(task.node_id?)
}

/// Returns the ID that clients see for a remote exec: the engine's exec ID followed by the
/// container's ID. Any manager can route it without keeping state.
pub fn exec_id(engine_id: &str, task: &Task) -> String {
    format!("{engine_id}{}", id(task))
}

/// Splits an ID from [`exec_id`] into the exec's ID and the container's ID.
pub fn split_exec_id(id: &str) -> Option<(&str, &str)> {
    id.split_at_checked(ID_LEN).filter(|(_, container)| container.len() == ID_LEN)
}
