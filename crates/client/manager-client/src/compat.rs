//! Fallbacks for older managers.

use std::collections::{BTreeMap, BTreeSet};

use tonic::Code;
use wire::api::node_status::State as NodeState;
use wire::api::{self, TaskState};
use wire::swarm::v1::{RemovalProgress, WaitingReplacement};

use crate::client::Client;
use crate::error::{CliError, Result};
use crate::list;
use crate::resolve::Named;
use crate::wait::removal::Tasks;

/// Slots by the id of their service.
type Slots = BTreeMap<String, BTreeSet<u64>>;

impl CliError {
    /// Returns whether the manager is too old to implement the call.
    pub fn is_unimplemented(&self) -> bool {
        matches!(self, Self::Call { code: Code::Unimplemented, .. })
    }
}

/// Counts the remaining tasks on the client, for leaders of 0.1.0.
pub(crate) async fn count_remaining(client: &Client, tasks: &Tasks) -> Result<RemovalProgress> {
    let (service_ids, node_ids) = tasks.ids();
    let filters = &api::list_tasks_request::Filters { service_ids, node_ids, ..<_>::default() };
    let mut on_nodes: BTreeMap<String, u64> = BTreeMap::new();
    // The slots of tasks that keep running until their replacements have started.
    let mut kept: Slots = BTreeMap::new();
    let count = |task: api::Task| {
        if may_run(&task) {
            if task.desired_state() <= TaskState::Complete {
                kept.entry(task.service_id).or_default().insert(task.slot);
            }
            *on_nodes.entry(task.node_id).or_default() += 1;
        }
    };
    list::each_task(client, filters, true, count).await?;
    if on_nodes.is_empty() {
        return Ok(RemovalProgress::default());
    }

    let mut down = down_nodes(client, list::by_ids(on_nodes.keys())).await?;
    down.retain(|id, _| on_nodes.contains_key(id));
    // Tasks are replaced when their node is drained, not when their service is removed.
    let replacement = match tasks {
        Tasks::OnNodes(_) if !kept.is_empty() => blocked_replacement(client, &kept).await?,
        _ => None,
    };

    Ok(RemovalProgress {
        tasks_unknown: down.keys().filter_map(|id| on_nodes.remove(id)).sum(),
        tasks_running: on_nodes.values().sum(),
        down_hostnames: down.into_values().collect(),
        replacement,
        ..<_>::default()
    })
}

/// Returns the host names of unreachable nodes by ID. They cannot report their tasks' states.
async fn down_nodes(client: &Client, ids: Vec<String>) -> Result<BTreeMap<String, String>> {
    let mut nodes = list::nodes(client, ids).await?;
    nodes.retain(|n| {
        n.status
            .as_ref()
            .is_some_and(|s| matches!(s.state(), NodeState::Down | NodeState::Disconnected))
    });
    let named = |n: api::Node| (n.id.clone(), n.name().to_owned());
    Ok(nodes.into_iter().map(named).collect())
}

/// Returns a blocked replacement task in one of these slots, with the reason.
async fn blocked_replacement(client: &Client, slots: &Slots) -> Result<Option<WaitingReplacement>> {
    let all_of_them = api::list_tasks_request::Filters {
        service_ids: slots.keys().cloned().collect(),
        ..<_>::default()
    };
    let mut found = None;
    let look = |task: api::Task| found = found.take().or_else(|| replacement(&task, slots));
    list::each_task(client, &all_of_them, true, look).await?;
    Ok(found)
}

fn replacement(task: &api::Task, slots: &Slots) -> Option<WaitingReplacement> {
    let slot = slots.get(&task.service_id)?.get(&task.slot)?;
    let service = &task.service_annotations.as_ref()?.name;
    let why = &task.status.as_ref()?.err;
    let waits = task.desired_state() <= TaskState::Complete && !may_run(task) && !why.is_empty();
    waits.then(|| WaitingReplacement {
        service_name: service.clone(),
        slot: *slot,
        reason: why.clone(),
    })
}

/// Returns whether the task is assigned to a node and has not ended.
fn may_run(task: &api::Task) -> bool {
    let state = task.status.as_ref().map_or(TaskState::New, api::TaskStatus::state);
    (TaskState::Assigned..=TaskState::Running).contains(&state)
}
