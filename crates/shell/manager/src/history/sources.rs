//! Describes the sources of lines from the cluster state. Nodes are not trusted to do that, because
//! the description decides who may read the lines.

use cluster_state::{Record, State};
use log_store::{Kind, Source};
use monitoring::history::{owner_of, owner_of_stack, release_of, stack_of};
use types::{Service, Task, Timestamp};

/// Describes a task as the source of the lines that it wrote at some time.
pub(super) fn of_task(state: &State, task: &Task, at: Timestamp) -> Source {
    // The node's clock may be behind that of the leader.
    let at = at.max(task.meta.created_at);
    Source {
        id: task.id.to_string(),
        kind: Kind::Output.into(),
        stack: stack_of(&task.service_spec).to_owned(),
        service: task.service_spec.annotations.name.clone(),
        service_id: task.service_id.map(|id| id.to_string()).unwrap_or_default(),
        node: task.node_id.map(|id| state.node_name(id)).unwrap_or_default(),
        node_id: task.node_id.map(|id| id.to_string()).unwrap_or_default(),
        slot: task.slot,
        release: release_of(state, task, at),
        owner: task.service_id.map(|id| owner_of(state, id, at)).unwrap_or_default(),
    }
}

pub(super) fn of_service(state: &State, kind: Kind, service: &Service, at: Timestamp) -> Source {
    Source {
        id: format!("{}/{}", i32::from(kind), service.id),
        kind: kind.into(),
        stack: stack_of(&service.spec).to_owned(),
        service: service.name().to_owned(),
        service_id: service.id.to_string(),
        owner: owner_of(state, service.id, at),
        ..Source::default()
    }
}

/// Describes the source of records about a stack, or about the cluster if `stack` is empty.
pub(super) fn of_stack(state: &State, kind: Kind, stack: &str, at: Timestamp) -> Source {
    Source {
        id: format!("{}/stack/{stack}", i32::from(kind)),
        kind: kind.into(),
        stack: stack.to_owned(),
        owner: owner_of_stack(state, stack, at),
        ..Source::default()
    }
}
