//! Decides which tasks leave an [impaired](types::impairment) node. The enforcer evicts them.
//!
//! The verdict on the node may be wrong, so a move must cost little and must not repeat itself:
//!
//! - Only a task that has not started moves, and only if a node without a fault fits it.
//! - It first has [`START_TIME`] to start where it is, and its node has [`REPORT_TIME`] to say so.
//! - A slot moves once, unless the engine hangs. A large pull causes pressure on each node that it
//!   moves to, and would otherwise never finish.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use cluster_state::{Change, State};
use types::task::RestartCondition;
use types::{Node, NodeId, SlotKey, Task, TaskState, Timestamp};

use crate::evacuation::moves_without_gap;
use crate::restart::restart_policy;
use crate::slot::records;

/// How old a task must be to leave an impaired node.
const START_TIME: Duration = Duration::from_secs(20);

/// How long a node's record must have been unchanged. A node that returns registers first, and then
/// reports the tasks that it has started meanwhile, such as a migration.
const REPORT_TIME: Duration = Duration::from_secs(5);

/// The nodes that are impaired.
#[derive(Debug, Default)]
pub(crate) struct ImpairedNodes(BTreeSet<NodeId>);

/// The tasks that leave impaired nodes.
#[derive(Debug, Default)]
pub(crate) struct Departures<'a> {
    /// The tasks to evict now, each with its node.
    pub(crate) due: Vec<(&'a Arc<Task>, &'a Node)>,
    /// When the next task will be old enough.
    pub(crate) next_at: Option<Timestamp>,
}

impl ImpairedNodes {
    pub(crate) fn new(view: &State) -> Self {
        let impaired = view.nodes().iter().filter(|node| node.is_impaired());
        Self(impaired.map(|node| node.id).collect())
    }

    pub(crate) fn observe(&mut self, change: &Change) {
        let Change::Node(diff) = change else {
            return;
        };

        if diff.new.as_ref().is_some_and(|node| node.is_impaired()) {
            self.0.insert(diff.latest().id);
        } else {
            self.0.remove(&diff.latest().id);
        }
    }

    /// Returns the tasks that should move. Any change may free capacity for one, so each plan asks.
    pub(crate) fn departures<'a>(&self, view: &'a State, now: Timestamp) -> Departures<'a> {
        let mut departures = Departures::default();

        // The tasks of one spec fit on the same nodes, so one search without a result is enough.
        let mut unplaceable = BTreeSet::new();

        let nodes = self.0.iter().filter_map(|id| view.nodes().get(*id));
        for node in nodes.filter(|node| node.accepts_tasks()) {
            let reported_at = node.meta.updated_at.plus(REPORT_TIME);

            for task in view.tasks().on_node(node.id).filter(|task| may_move(view, task, node)) {
                let due_at = task.meta.created_at.plus(START_TIME).max(reported_at);
                if due_at > now {
                    departures.next_at = departures.next_at.into_iter().chain([due_at]).min();
                    continue;
                }

                let spec = (task.service_id, task.spec_version);
                if !unplaceable.contains(&spec) && fits_good_node(view, task, now) {
                    departures.due.push((task, node.as_ref()));
                } else {
                    unplaceable.insert(spec);
                }
            }
        }
        departures
    }
}

fn fits_good_node(view: &State, task: &Task, now: Timestamp) -> bool {
    scheduler::explain::task(view, task.id, now).is_some_and(|found| found.has_good_node())
}

fn has_stuck_engine(node: &Node) -> bool {
    node.conditions().engine_impairment().is_some()
}

fn may_move(view: &State, task: &Task, node: &Node) -> bool {
    let is_waiting = task.is_runnable() && task.is_active() && !has_started(view, task, node);
    is_waiting && is_free(view, task) && (has_stuck_engine(node) || !has_moved(view, task))
}

/// A starting task usually has a container that waits for its health check. With a stuck engine, it
/// may as well wait for the container, so it counts as not started if it can safely run twice.
fn has_started(view: &State, task: &Task, node: &Node) -> bool {
    if task.status.state == TaskState::Starting {
        let can_run_twice = moves_without_gap(view, task) && !task.has_lan_address();
        return !(has_stuck_engine(node) && can_run_twice);
    }
    task.status.state > TaskState::Starting
}

/// Whether the task would be replaced, and nothing binds its replacement to the node.
fn is_free(view: &State, task: &Task) -> bool {
    let spec = &task.service_spec;

    task.service_id.is_some()
        && !task.is_unmanaged()
        && !spec.mode.is_global()
        && restart_policy(spec).condition != RestartCondition::None
        && !types::members::is_member(spec)
        && types::shared_network::Role::of(spec).is_none()
        && !volume_claims::is_bound_by_data(view, task)
}

/// Whether the task replaces one that was evicted.
fn has_moved(view: &State, task: &Task) -> bool {
    let Some(service) = task.service_id else {
        return false;
    };

    let slot = records(view, service, SlotKey::of(task));
    let others = slot.into_iter().filter(|other| other.id != task.id);
    let previous = others.max_by_key(|other| other.meta.created_at);
    previous.is_some_and(|previous| previous.eviction.is_some())
}

/// Whether a replacement need not wait for this task to end. A stuck engine cannot confirm the end,
/// and it does no harm if the task runs briefly when the engine continues.
pub(crate) fn is_left_behind(view: &State, task: &Task) -> bool {
    view.is_left_on_stuck_engine(task) && moves_without_gap(view, task)
}
