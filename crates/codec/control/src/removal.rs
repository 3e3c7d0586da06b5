//! How many tasks of some services may still run: counted once, then kept up by the changes.

use std::collections::{BTreeMap, BTreeSet};

use store::{Change, State};
use types::{NodeId, NodeState, ServiceId, Task};
use wire::swarm::v1 as pb;

/// Most host names in a message.
const HOSTNAMES_MAX: usize = 1_000;

/// The tasks that a removal waits for.
#[derive(Debug, PartialEq, Eq)]
pub struct Removal {
    services: BTreeSet<ServiceId>,
    on_nodes: BTreeMap<NodeId, u64>,
}

impl Removal {
    /// Counts. An id that no service can have has no tasks, as an unknown one.
    pub fn new(state: &State, service_ids: &[String]) -> Self {
        let ids = service_ids.iter().filter_map(|id| id.parse().ok());
        let mut removal = Self {
            services: ids.collect(),
            on_nodes: BTreeMap::new(),
        };
        removal.count(state);
        removal
    }

    /// Counts anew, where changes were missed.
    pub fn count(&mut self, state: &State) {
        self.on_nodes.clear();
        let tasks = self.services.iter();
        for task in tasks.flat_map(|id| state.tasks().of_service(*id)) {
            if let Some(node) = self.node_of(task) {
                *self.on_nodes.entry(node).or_default() += 1;
            }
        }
    }

    /// Follows a change. All since the count must be shown, in order.
    pub fn observe(&mut self, change: &Change) {
        let Change::Task(diff) = change else { return };
        if let Some(node) = diff.new.as_ref().and_then(|task| self.node_of(task)) {
            *self.on_nodes.entry(node).or_default() += 1;
        }
        if let Some(node) = diff.old.as_ref().and_then(|task| self.node_of(task)) {
            let before = self.on_nodes.remove(&node);
            debug_assert!(before.is_some(), "what goes was counted");
            let left = before.filter(|count| *count > 1);
            self.on_nodes.extend(left.map(|count| (node, count - 1)));
        }
    }

    /// Whether no task may run anywhere.
    pub fn is_over(&self) -> bool {
        self.on_nodes.is_empty()
    }

    /// What is left, with the nodes as they are in these tables.
    pub fn progress(&self, state: &State) -> pb::RemovalProgress {
        let mut progress = pb::RemovalProgress::default();
        for (id, count) in &self.on_nodes {
            match state.nodes().get(*id) {
                Some(node)
                    if matches!(node.status.state, NodeState::Down | NodeState::Disconnected) =>
                {
                    progress.tasks_unknown += count;
                    progress.down_hostnames.push(node.hostname().to_owned());
                }
                _ => progress.tasks_running += count,
            }
        }
        progress.down_hostnames.truncate(HOSTNAMES_MAX);
        progress
    }

    /// Where a task may run, if it is one that is waited for.
    fn node_of(&self, task: &Task) -> Option<NodeId> {
        let counts = task.is_active() && self.services.contains(&task.service_id?);
        task.node_id.filter(|_| counts)
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use store::{Action, Draft, Key, Step};
    use types::entropy::SeededEntropy;
    use types::{Node, NodeSpec, TaskId, TaskState, TaskStatus, Timestamp};

    use super::*;
    use crate::testing::tables;

    #[test]
    fn what_is_kept_up_by_changes_is_what_would_be_counted() {
        follow_beside(NodeState::Down);
    }

    #[test]
    fn a_node_whose_daemon_is_stopped_is_not_waited_for() {
        follow_beside(NodeState::Disconnected);
    }

    /// Follows a removal from a node that is ready and one that says nothing of its tasks.
    fn follow_beside(silent: NodeState) {
        let entropy = &mut SeededEntropy::new(1);
        let [up, down] = [NodeState::Ready, silent].map(|state| {
            let mut node = Node::new(NodeId::random(entropy), NodeSpec::default());
            node.status.state = state;
            node
        });
        let (ours, other) = (ServiceId::random(entropy), ServiceId::random(entropy));
        let status = |state| TaskStatus {
            state,
            ..TaskStatus::default()
        };
        let tasks = [
            (ours, up.id, TaskState::Starting),
            (ours, up.id, TaskState::Running),
            (ours, up.id, TaskState::Failed),
            (ours, down.id, TaskState::Running),
            (other, up.id, TaskState::Running),
        ];
        let tasks = tasks.map(|(service, node, state)| Task {
            service_id: Some(service),
            node_id: Some(node),
            status: status(state),
            ..Task::new(TaskId::random(entropy), Arc::default())
        });
        let ids = tasks.each_ref().map(|task| task.id);
        let objects = tasks.map(Into::into).into_iter();
        let mut state = tables(Timestamp::ZERO, objects.chain([up.into(), down.into()]));
        let asked = [ours.to_string(), "no id".to_owned()];
        let mut removal = Removal::new(&state, &asked);
        let report = |at: usize, state| Action::Report {
            task: ids[at],
            status: Box::new(status(state)),
        };
        for (action, left) in [
            (report(0, TaskState::Running), (2, 1)),
            (report(4, TaskState::Shutdown), (2, 1)),
            (report(0, TaskState::Shutdown), (1, 1)),
            (Action::Remove(Key::Task(ids[2])), (1, 1)),
            (Action::Remove(Key::Task(ids[1])), (0, 1)),
            (report(3, TaskState::Orphaned), (0, 0)),
        ] {
            let mut draft = Draft::new(&state, Timestamp::ZERO);
            draft.add(Step::unguarded(action)).unwrap();
            let (_, commit, next) = draft.finish();
            state = next;
            commit.changes.iter().for_each(|c| removal.observe(c));
            assert_eq!(removal, Removal::new(&state, &asked));
            let progress = removal.progress(&state);
            assert_eq!((progress.tasks_running, progress.tasks_unknown), left);
            assert_eq!(removal.is_over(), left == (0, 0));
        }
    }
}
