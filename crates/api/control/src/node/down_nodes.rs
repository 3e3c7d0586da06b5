//! Automatically removes workers that have been down for a configured time and hold no data.

use std::collections::BTreeMap;
use std::time::Duration;

use cluster_state::{Action, Draft, Kind, State};
use orchestrator::{Absence, absence};
use types::node::Availability;
use types::{Cluster, Node, NodeId, NodeRole, NodeState, Task, Timestamp};

use crate::error::ControlError;
use crate::{Member, crud};

type Result<T> = std::result::Result<T, ControlError>;

/// The lowest allowed limit. With a lower one, a reboot could get a node removed.
const LIMIT_MIN: Duration = Duration::from_secs(60);

/// How long the current leader must itself have seen a node down, unless the limit is shorter. The
/// stored timestamp is not enough: the node may have returned while the managers were off, and the
/// cluster's time may jump.
const OBSERVATION_TIME: Duration = Duration::from_secs(300);

/// Sets after how long nodes are removed; zero for never. Returns whether that is a change.
pub fn set_limit(draft: &mut Draft, limit: Duration) -> Result<bool> {
    let state = draft.state().clone();
    let cluster =
        state.cluster().ok_or_else(|| ControlError::not_found(Kind::Cluster, "default"))?;
    let remove_down_nodes_after = Some(limit).filter(|limit| !limit.is_zero());
    if cluster.remove_down_nodes_after == remove_down_nodes_after {
        return Ok(false);
    }

    if remove_down_nodes_after.is_some_and(|limit| limit < LIMIT_MIN) {
        let text = "the time must be at least 1m, or 0 to keep all nodes";
        return Err(ControlError::Precondition(text.to_owned()));
    }

    let cluster = Cluster { remove_down_nodes_after, ..Cluster::clone(cluster) };
    crud::run(draft, Action::Update(cluster.into()))?;
    Ok(true)
}

/// Returns how long a node may be down, or `None` if automatic removal is off.
pub fn limit(state: &State) -> Option<Duration> {
    state.cluster()?.remove_down_nodes_after
}

/// Whether a node may be removed now, as far as the cluster state tells.
pub fn is_expired(state: &State, node: &Node, now: Timestamp) -> bool {
    // Going down changes the record, so the node has been down at least since its last change.
    limit(state).is_some_and(|limit| now.since(node.meta.updated_at) >= limit)
        && node.status.state == NodeState::Down
        // Its machine is up. Once it learned of its removal, it would stop its containers.
        && !node.status.message.starts_with(types::message::NEEDS_UPGRADE)
        && node.role == NodeRole::Worker
        && node.spec.desired_role == NodeRole::Worker
        // Its removal rotates the root CA, of which an admin has to know.
        && !super::keeps_cluster_keys(node)
        // A drained or paused node is under maintenance.
        && node.effective_availability() == Availability::Active
        && holds_nothing(state, node.id)
        && crate::volume::removal::check_node_removal(state, node).is_ok()
}

/// Removes a node if it is still expired in the draft, and returns whether it is gone. A node with
/// very many tasks takes several calls.
pub fn remove(draft: &mut Draft, id: NodeId, members: &[Member]) -> Result<bool> {
    let state = draft.state();
    let now = state.time();
    let node = state.nodes().get(id);
    if !node.is_some_and(|node| is_expired(state, node, now)) {
        return Ok(false);
    }
    super::remove(draft, &id.to_string(), false, members, now)
}

/// Whether a node has no local volumes, volume claims or tasks that need it. A node that has never
/// reported its volumes is assumed to have some.
fn holds_nothing(state: &State, node: NodeId) -> bool {
    let inventory = state.inventories().get(node);
    let mut tasks = state.tasks().on_node(node);
    inventory.is_some_and(|known| known.local.is_empty())
        && !tasks.any(|task| needs_its_node(state, task))
        && !state
            .claims()
            .iter()
            .any(|claim| claim.node == node && !state.is_volume_of_copy(&claim.volume))
}

fn needs_its_node(state: &State, task: &Task) -> bool {
    let is_bound = matches!(absence(state, task), None | Some(Absence::Bound));
    is_bound && task.is_runnable() && !task.is_attachment()
}

/// Tracks how long the current leader has seen each node down.
#[derive(Debug, Default)]
pub struct DownNodes(BTreeMap<NodeId, SeenDown>);

#[derive(Debug)]
struct SeenDown {
    /// The version of the node's record. Any change of the record restarts the observation.
    version: u64,
    /// The leader's uptime when it first saw that version.
    since: Duration,
}

impl DownNodes {
    /// The nodes to remove. `uptime` is from a monotonic clock.
    pub fn due(&mut self, state: &State, now: Timestamp, uptime: Duration) -> Vec<NodeId> {
        let observation_time = limit(state).unwrap_or_default().min(OBSERVATION_TIME);
        let before = std::mem::take(&mut self.0);

        let mut due = Vec::new();
        for node in state.nodes().iter().filter(|node| node.status.state == NodeState::Down) {
            let version = node.meta.version;
            let since = match before.get(&node.id) {
                Some(seen) if seen.version == version => seen.since,
                _ => uptime,
            };
            self.0.insert(node.id, SeenDown { version, since });

            if uptime.saturating_sub(since) >= observation_time && is_expired(state, node, now) {
                due.push(node.id);
            }
        }
        due
    }
}

#[cfg(test)]
mod tests {
    use cluster_state::Object;
    use types::claim::Inventory;
    use types::{ClusterId, ClusterSpec, Meta, NodeSpec, ServiceSpec, Task, TaskId};

    use super::*;
    use test_state::state_with;

    const HOUR: Duration = Duration::from_secs(3_600);

    fn at(hours: u32) -> Timestamp {
        Timestamp::from_secs(1).plus(HOUR * hours)
    }

    fn id() -> NodeId {
        NodeId::from_u128(1).unwrap()
    }

    /// A worker that went down at hour 0 and has no volumes, in a cluster that waits two hours.
    fn state(edit: impl FnOnce(&mut Cluster, &mut Node, &mut Vec<Object>)) -> State {
        let mut cluster = Cluster::new(ClusterId::from_u128(1).unwrap(), ClusterSpec::default());
        cluster.feature_level = types::level::NEWEST;
        cluster.remove_down_nodes_after = Some(2 * HOUR);
        let mut node = Node::new(id(), NodeSpec::default());
        node.status.state = NodeState::Down;
        let mut others = vec![inventory(&[])];
        edit(&mut cluster, &mut node, &mut others);
        state_with(at(0), [cluster.into(), node.into()].into_iter().chain(others))
    }

    fn inventory(local: &[&str]) -> Object {
        Object::from(Inventory {
            id: id(),
            meta: Meta::default(),
            local: local.iter().map(|name| (*name).to_owned()).collect(),
            shared: ["nfs".to_owned()].into(),
            empty: std::collections::BTreeSet::new(),
            unnamed: std::collections::BTreeSet::new(),
            network_mounts: std::collections::BTreeSet::new(),
            paths: std::collections::BTreeMap::new(),
            is_disk_full: false,
            replication: <_>::default(),
            generations: <_>::default(),
        })
    }

    #[test]
    fn a_global_task_does_not_keep_its_node() {
        let state = state(|_, _, others| {
            let spec = ServiceSpec { mode: types::ServiceMode::Global, ..ServiceSpec::default() };
            let service = types::Service::new(types::ServiceId::MIN, spec);
            let mut task = Task::new(TaskId::MIN, service.spec.clone());
            task.service_id = Some(service.id);
            task.node_id = Some(id());
            task.status.state = types::TaskState::Running;
            others.extend([service.into(), task.into()]);
        });
        assert!(is_expired(&state, state.nodes().get(id()).unwrap(), at(2)));
    }

    #[test]
    fn a_worker_is_due_after_the_limit_once_this_leader_has_watched_it() {
        let (state, mut watch) = (state(|_, _, _| ()), DownNodes::default());
        assert_eq!(watch.due(&state, at(0), Duration::ZERO), []);
        assert_eq!(watch.due(&state, at(1), HOUR), []);
        assert_eq!(watch.due(&state, at(2), 2 * HOUR), [id()]);
        let mut new_leader = DownNodes::default();
        assert_eq!(new_leader.due(&state, at(900), HOUR), []);
        let later = HOUR + OBSERVATION_TIME;
        assert_eq!(new_leader.due(&state, at(900), later), [id()]);
    }

    #[test]
    fn managers_and_nodes_with_data_work_or_maintenance_are_kept() {
        type Edit = fn(&mut Cluster, &mut Node, &mut Vec<Object>);
        let edits: [Edit; 9] = [
            |cluster, _, _| cluster.remove_down_nodes_after = None,
            |_, node, _| node.status.state = NodeState::Disconnected,
            |_, node, _| node.status.message = types::message::NEEDS_UPGRADE.to_owned(),
            |_, node, _| node.role = NodeRole::Manager,
            |_, node, _| node.spec.desired_role = NodeRole::Manager,
            |_, node, _| node.spec.availability = Availability::Drain,
            |_, _, others| others.clear(),
            |_, _, others| *others = vec![inventory(&["data"])],
            |_, _, others| {
                let mut task = Task::new(TaskId::from_u128(1).unwrap(), ServiceSpec::default());
                task.node_id = Some(id());
                others.push(task.into());
            },
        ];
        for (case, edit) in edits.into_iter().enumerate() {
            let state = state(edit);
            let node = state.nodes().get(id()).unwrap();
            assert!(!is_expired(&state, node, at(900)), "case {case}");
        }
    }
}
