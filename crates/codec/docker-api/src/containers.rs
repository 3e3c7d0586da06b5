//! The cluster view: the containers of tasks and the standalone ones, as far as tables know them.
//!
//! `here` is the node whose engine is asked beside the tables, if one is; its tasks are left to it.

mod list;
mod show;
#[cfg(test)]
mod tests;

use std::sync::Arc;

use docker_json::names;
use http::{Method, StatusCode};
use serde_json::Value;
use store::{Record, State};
use types::naming::task_name;
use types::node::OWN_AGENT_LABEL;
use types::task::RestartCondition;
use types::{Node, NodeId, NodeState, Task, TaskState};

pub use self::list::Listing;
pub(crate) use self::list::is_image;
pub(crate) use self::show::{LABEL_NODE_NAME, exit_code, image, labels};
pub use self::show::{add_to_event, add_to_info, add_to_inspection, inspection};
use crate::{ApiError, Result, find};

/// Length of the ids of an engine's containers and execs.
const ID_LEN: usize = 64;

/// Shortest beginning of an id that reaches another node: a mistyped `docker kill db` must not.
const PREFIX_LEN_MIN: usize = 4;

/// The only release whose agents take no requests for their engines.
const RELEASE_WITHOUT_REQUESTS: &str = "0.1.0";

/// The id of a task's container; empty until its node has told, and when a standalone one is gone.
pub fn id(task: &Task) -> &str {
    let has_one = !task.is_unmanaged() || (task.is_standalone() && task.is_active());
    let container = task.status.container.as_ref().filter(|_| has_one);
    container.map_or("", |container| &container.container_id)
}

/// The tasks that a reference may mean: by name, as `SERVICE.SLOT`, or by the container's id.
pub fn candidates<'a>(state: &'a State, wanted: &str) -> Vec<&'a Arc<Task>> {
    let standalone = control::standalone::named(state, wanted);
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
        .max_by_key(|task| {
            (
                task.status.state == TaskState::Running,
                task.meta.created_at,
            )
        })
}

/// Whether a reference can mean no other container.
pub fn is_whole(task: &Task, wanted: &str) -> bool {
    id(task) == wanted || task_name(task) == wanted
}

/// Decides between the candidates and `local`, which is what this node's engine has for `wanted`.
/// `None` leaves the request to that engine.
///
/// # Errors
/// If several containers have an id that begins so.
pub fn choose<'a>(
    wanted: &str,
    candidates: Vec<&'a Arc<Task>>,
    local: Option<&Value>,
) -> Result<Option<&'a Arc<Task>>> {
    let named = |task: &'a Arc<Task>| match id(task).starts_with(wanted) {
        true => (id(task), task_name(task), Some(task)),
        // A slot is as good as a name, but a container that is called so goes first.
        false => (id(task), wanted.to_owned(), Some(task)),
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
    let chosen = names::choose("container", wanted, found, |(id, name, _)| (id, name));
    let chosen = chosen.map_err(ApiError::invalid)?;
    Ok(chosen.and_then(|(.., task)| task))
}

/// What the engine is asked for an operation on a task's container. A task runs once, so `restart`
/// stops it and leaves the rest to its service.
///
/// # Errors
/// If the cluster would undo the operation, or not finish it.
pub fn operation<'a>(task: &Task, method: &Method, asked: &'a str) -> Result<&'a str> {
    let policy = task.spec().restart.as_ref();
    let is_replaced = policy.is_none_or(|policy| policy.condition == RestartCondition::Any);
    let why = match (method.as_str(), asked) {
        _ if task.is_standalone() => return Ok(asked),
        ("DELETE", "") if task.is_runnable() => "; scale or remove that",
        ("POST", "start" | "restart") if !task.is_runnable() => " that has ended for good",
        ("POST", "restart") if is_replaced => return Ok("stop"),
        ("POST", "restart") => ", which may not replace it; use `docker service update --force`",
        _ => return Ok(asked),
    };
    let service = &task.service_annotations().name;
    Err(ApiError::new(
        StatusCode::CONFLICT,
        format!("the container is a task of service {service}{why}"),
    ))
}

/// The name of a node, if its engine can be asked.
///
/// # Errors
/// If it cannot.
pub fn reachable(state: &State, node: Option<NodeId>) -> Result<&str> {
    let gone = || ApiError::unavailable("the node of this container was removed");
    let node = node.and_then(|id| state.nodes().get(id)).ok_or_else(gone)?;
    let name = node.name();
    let description = node.description.as_ref();
    let runs = match description.and_then(|d| d.engine.labels.get(OWN_AGENT_LABEL)) {
        _ if node.status.state == NodeState::Down => {
            return Err(ApiError::unavailable(format!("node {name} is down")));
        }
        None => "is a stock Docker Engine",
        Some(version) if version == RELEASE_WITHOUT_REQUESTS => "runs swarmd 0.1.0",
        Some(_) => return Ok(name),
    };
    Err(ApiError::unsupported(format!(
        "node {name} {runs}, which managers cannot ask about containers; run the command there"
    )))
}

fn node<'a>(state: &'a State, task: &Task) -> Option<&'a Arc<Node>> {
    state.nodes().get(task.node_id?)
}

/// The id under which clients know an exec of another node: the engine's, then the container's. So
/// every manager finds it, and none keeps a record.
pub fn exec_id(of_engine: &str, task: &Task) -> String {
    format!("{of_engine}{}", id(task))
}

/// The engine's id of an exec and that of its container, if [`exec_id`] made this.
pub fn split_exec_id(id: &str) -> Option<(&str, &str)> {
    id.split_at_checked(ID_LEN)
        .filter(|(_, container)| container.len() == ID_LEN)
}
