//! Tracks the tasks that may still run after a service is removed or a node is drained.

use std::collections::{BTreeMap, BTreeSet};
use std::str::FromStr;
use std::sync::Arc;

use cluster_state::{Change, State};
use types::{NodeId, NodeState, ServiceId, Task, TaskId, TaskState};
use wire::swarm::v1 as pb;

/// Maximum number of host names in a message.
const HOSTNAMES_MAX: usize = 1_000;

/// Maximum number of slots that one message searches for a pending replacement. Later messages
/// reach the others.
const SLOTS_MAX: usize = 1_000;

/// The tasks that a removal or a drain waits for.
#[derive(Debug, Default, PartialEq, Eq)]
pub struct Removal {
    services: BTreeSet<ServiceId>,
    nodes: BTreeSet<NodeId>,
    /// The number of awaited tasks on each node that has any.
    on_nodes: BTreeMap<NodeId, u64>,
    /// Tasks on the drained nodes that keep running until their replacements do.
    kept: BTreeSet<TaskKey>,
}

#[derive(Debug, PartialEq, Eq, PartialOrd, Ord)]
struct TaskKey {
    service: ServiceId,
    slot: u64,
    task: TaskId,
}

impl Removal {
    /// Counts the tasks. An invalid or unknown ID has none.
    pub fn new(state: &State, request: &pb::WatchRemovalRequest) -> Self {
        let mut removal = Self {
            services: parse_ids(&request.service_ids),
            nodes: parse_ids(&request.node_ids),
            ..Self::default()
        };
        removal.count(state);
        removal
    }

    /// Counts all tasks again, after changes were missed.
    pub fn count(&mut self, state: &State) {
        self.on_nodes.clear();
        self.kept.clear();

        let services = self.services.clone();
        let nodes = self.nodes.clone();
        let is_elsewhere = |task: &&Arc<Task>| task.node_id.is_none_or(|id| !nodes.contains(&id));
        let of_services = services.iter().flat_map(|id| state.tasks().of_service(*id));
        let of_nodes = nodes.iter().flat_map(|id| state.tasks().on_node(*id));
        for task in of_services.filter(is_elsewhere).chain(of_nodes) {
            self.add(task);
        }
    }

    /// Applies a change. The caller must pass every change since the last count, in order.
    pub fn observe(&mut self, change: &Change) {
        let Change::Task(diff) = change else { return };
        diff.old.iter().for_each(|task| self.remove(task));
        diff.new.iter().for_each(|task| self.add(task));
    }

    fn add(&mut self, task: &Task) {
        let Some(node) = self.node_if_awaited(task) else {
            return;
        };
        *self.on_nodes.entry(node).or_default() += 1;
        if self.nodes.contains(&node) && task.desired_state <= TaskState::Complete {
            self.kept.extend(task_key(task));
        }
    }

    fn remove(&mut self, task: &Task) {
        let Some(node) = self.node_if_awaited(task) else {
            return;
        };

        let before = self.on_nodes.remove(&node);
        debug_assert!(before.is_some(), "what goes was counted");
        if let Some(count) = before
            && count > 1
        {
            self.on_nodes.insert(node, count - 1);
        }

        if let Some(key) = task_key(task) {
            self.kept.remove(&key);
        }
    }

    /// Whether all awaited tasks have ended.
    pub fn is_over(&self) -> bool {
        self.on_nodes.is_empty()
    }

    /// Returns the remaining tasks, classified by the state of their nodes.
    pub fn progress(&self, state: &State) -> pb::RemovalProgress {
        let mut progress = pb::RemovalProgress {
            counts_nodes: !self.nodes.is_empty(),
            replacement: self.waiting_replacement(state),
            ..pb::RemovalProgress::default()
        };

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

    fn waiting_replacement(&self, state: &State) -> Option<pb::WaitingReplacement> {
        let slots: BTreeSet<_> =
            self.kept.iter().take(SLOTS_MAX).map(|key| (key.service, key.slot)).collect();
        let task = slots
            .into_iter()
            .flat_map(|(service, slot)| state.tasks().of_slot(service, slot))
            .find(|task| task.is_runnable() && !task.is_active() && !task.status.err.is_empty())?;

        Some(pb::WaitingReplacement {
            service_name: task.service_spec.annotations.name.clone(),
            slot: task.slot,
            reason: task.status.err.to_string(),
        })
    }

    /// Returns the node of a task that the removal waits for.
    fn node_if_awaited(&self, task: &Task) -> Option<NodeId> {
        let of_service = task.service_id.is_some_and(|id| self.services.contains(&id));
        // A drain leaves the containers of `docker run` alone.
        let of_node = |node: &NodeId| self.nodes.contains(node) && !task.is_unmanaged();
        task.node_id.filter(|node| task.is_active() && (of_service || of_node(node)))
    }
}

fn parse_ids<T: FromStr + Ord>(texts: &[String]) -> BTreeSet<T> {
    texts.iter().filter_map(|id| id.parse().ok()).collect()
}

fn task_key(task: &Task) -> Option<TaskKey> {
    Some(TaskKey { service: task.service_id?, slot: task.slot, task: task.id })
}

#[cfg(test)]
mod tests {
    use cluster_state::{Action, Draft, Key, Step};
    use types::entropy::SeededEntropy;
    use types::{Node, NodeSpec, TaskStatus, Timestamp};

    use super::*;
    use test_state::state_with;

    #[test]
    fn incremental_removal_counts_equal_a_full_recount() {
        track_with_silent_node(NodeState::Down);
    }

    #[test]
    fn a_node_whose_daemon_is_stopped_is_not_waited_for() {
        track_with_silent_node(NodeState::Disconnected);
    }

    #[test]
    fn drain_reports_the_pending_replacement_of_a_running_task() {
        let entropy = &mut SeededEntropy::new(1);
        let (node, service) = (NodeId::random(entropy), ServiceId::random(entropy));
        let mut task = |slot, node_id, state, err: &str| Task {
            service_id: Some(service),
            slot,
            node_id,
            desired_state: TaskState::Running,
            status: TaskStatus { state, err: err.into(), ..TaskStatus::default() },
            ..Task::new(TaskId::random(entropy), Arc::default())
        };
        // A container of `docker run` stays, and is not waited for.
        let mut attached = task(0, Some(node), TaskState::Running, "");
        attached.service_id = None;
        Arc::make_mut(&mut attached.service_spec).task.runtime =
            types::task::Runtime::Attachment { container_id: "c1".into() };
        let tasks = [
            task(1, None, TaskState::Pending, "of another node"),
            task(2, Some(node), TaskState::Running, ""),
            task(2, None, TaskState::Pending, "no room"),
            attached,
        ];
        let stop = Action::Desire { task: tasks[1].id, state: TaskState::Shutdown };
        let state = state_with(Timestamp::ZERO, tasks.map(Into::into));
        let request =
            pb::WatchRemovalRequest { service_ids: Vec::new(), node_ids: vec![node.to_string()] };
        let mut drain = Removal::new(&state, &request);
        let progress = drain.progress(&state);
        assert!(progress.counts_nodes && progress.tasks_running == 1);
        let waiting = progress.replacement.unwrap();
        assert_eq!((waiting.slot, waiting.reason.as_str()), (2, "no room"));

        let mut draft = Draft::new(&state, Timestamp::ZERO);
        draft.add(Step::unguarded(stop)).unwrap();
        let (_, commit, state) = draft.finish();
        commit.changes.iter().for_each(|c| drain.observe(c));
        assert_eq!(drain, Removal::new(&state, &request));
        let progress = drain.progress(&state);
        assert_eq!((progress.tasks_running, progress.replacement), (1, None));
    }

    /// Tracks a removal from a ready node and from one that does not report.
    fn track_with_silent_node(silent: NodeState) {
        let entropy = &mut SeededEntropy::new(1);
        let [up, down] = [NodeState::Ready, silent].map(|state| {
            let mut node = Node::new(NodeId::random(entropy), NodeSpec::default());
            node.status.state = state;
            node
        });
        let (ours, other) = (ServiceId::random(entropy), ServiceId::random(entropy));
        let status = |state| TaskStatus { state, ..TaskStatus::default() };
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
        let mut state = state_with(Timestamp::ZERO, objects.chain([up.into(), down.into()]));
        let request = pb::WatchRemovalRequest {
            service_ids: vec![ours.to_string(), "no id".to_owned()],
            node_ids: Vec::new(),
        };
        let mut removal = Removal::new(&state, &request);
        let report =
            |at: usize, state| Action::Report { task: ids[at], status: Box::new(status(state)) };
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
            assert_eq!(removal, Removal::new(&state, &request));
            let progress = removal.progress(&state);
            assert_eq!((progress.tasks_running, progress.tasks_unknown), left);
            assert_eq!(removal.is_over(), left == (0, 0));
        }
    }
}
