//! The state of a log subscription: which nodes it waits for, which streams are current, and which
//! logs are missing.
//!
//! Log lines do not pass through this module. Times are durations since the subscription started.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use cluster_state::{Change, State};
use types::{NodeId, NodeState, ServiceId, Task, TaskId, TaskState};

/// How often to check a node that has not started sending. A connected node is waited for
/// indefinitely, because its engine may scan a long log before it finds the first line.
const BEGIN_MAX: Duration = Duration::from_secs(5);

/// Selects the tasks whose logs are requested.
#[derive(Debug, Clone, Default)]
pub struct Selector {
    /// All tasks of these services.
    pub services: Vec<ServiceId>,
    /// These tasks.
    pub tasks: Vec<TaskId>,
    /// All tasks on these nodes.
    pub nodes: Vec<NodeId>,
}

impl Selector {
    /// Returns the tasks that are selected by ID or by service.
    pub fn tasks<'a>(&'a self, view: &'a State) -> impl Iterator<Item = &'a Arc<Task>> {
        let of_services = self.services.iter();
        let of_services = of_services.flat_map(|id| view.tasks().of_service(*id));
        of_services.chain(self.tasks.iter().filter_map(|id| view.tasks().get(*id)))
    }
}

/// Identifies a log stream. A node that was subscribed twice sends two with the same lines.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Source {
    /// The sending node.
    pub node: NodeId,
    /// The stream's number, in order of arrival.
    pub stream: u64,
}

/// How a stream of lines ended.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum StreamEnd {
    /// The node has sent all lines.
    Complete,
    /// The connection failed.
    Broken,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum NodePhase {
    /// The node is subscribed but not sending yet. Holds the time of the next check.
    Subscribed(Duration),
    Sending,
    /// The node has reconnected, and its old stream may still be open.
    Reconnected,
    /// The node has finished or was abandoned.
    Finished,
}

/// The nodes of one subscription.
#[derive(Debug)]
pub struct Relay {
    selector: Selector,
    follow: bool,
    nodes: BTreeMap<NodeId, NodePhase>,
    /// The newest stream of each node. Only its lines are forwarded, because it repeats older
    /// streams.
    newest: BTreeMap<NodeId, u64>,
    /// The distinct reasons why logs are missing.
    gaps: BTreeSet<String>,
}

impl Relay {
    /// Creates a subscription that has not been sent to any node.
    pub fn new(view: &State, selector: Selector, follow: bool) -> Self {
        let waits = |t: &&Arc<Task>| t.node_id.is_none() && t.desired_state <= TaskState::Running;
        let unscheduled = selector.tasks(view).filter(|t| !follow && waits(t));
        let gaps = unscheduled.map(|t| format!("task {} has not been scheduled", t.id));
        Self {
            gaps: gaps.collect(),
            selector,
            follow,
            nodes: BTreeMap::new(),
            newest: BTreeMap::new(),
        }
    }

    /// Whether another node may have matching tasks after this change.
    pub fn is_affected_by(change: &Change) -> bool {
        let Change::Task(diff) = change else {
            return false;
        };
        let node = |task: &Option<Arc<Task>>| task.as_ref().and_then(|t| t.node_id);
        node(&diff.new).is_some() && node(&diff.old) != node(&diff.new)
    }

    /// Subscribes every node that has matching tasks and is not subscribed yet. `send` delivers the
    /// subscription, and returns whether the node is connected.
    pub fn subscribe_nodes(
        &mut self,
        view: &State,
        now: Duration,
        mut send: impl FnMut(NodeId) -> bool,
    ) {
        let tasks = self.selector.tasks(view);
        // A task stays in `Starting` until it is healthy, and already writes output there.
        let tasks = tasks.filter(|t| self.follow || t.status.state >= TaskState::Starting);
        let named = self.selector.nodes.iter().copied();
        let mut nodes: BTreeSet<NodeId> = tasks.filter_map(|t| t.node_id).chain(named).collect();
        nodes.retain(|node| !self.nodes.contains_key(node));
        for node in nodes {
            if send(node) {
                _ = self.nodes.insert(node, NodePhase::Subscribed(now + BEGIN_MAX));
            } else {
                self.abandon(view, node, "is not available")
            }
        }
    }

    /// Records that a stream has started.
    pub fn stream_started(&mut self, source: Source) {
        self.nodes.insert(source.node, NodePhase::Sending);
        self.newest.insert(source.node, source.stream);
    }

    /// Whether to discard a stream's lines, because a newer stream repeats them.
    pub fn is_superseded(&self, source: Source) -> bool {
        let newest = self.newest.get(&source.node);
        newest.is_some_and(|newest| source.stream < *newest)
    }

    /// Records that a stream has ended. Returns whether to subscribe its node again.
    pub fn stream_ended(&mut self, view: &State, source: Source, end: StreamEnd) -> bool {
        if self.is_superseded(source) {
            return false;
        }
        let node = source.node;
        if self.follow && self.nodes.get(&node) == Some(&NodePhase::Reconnected) {
            self.nodes.remove(&node);
            return true;
        }
        match end {
            StreamEnd::Complete => _ = self.nodes.insert(node, NodePhase::Finished),
            StreamEnd::Broken => self.abandon(view, node, "disconnected unexpectedly"),
        }
        false
    }

    /// Records that a node has connected, which discards its earlier subscriptions. Returns whether
    /// to subscribe it now.
    pub fn node_connected(&mut self, node: NodeId) -> bool {
        match self.nodes.get(&node) {
            Some(NodePhase::Finished) if !self.follow => false,
            Some(NodePhase::Sending | NodePhase::Reconnected) => {
                self.nodes.insert(node, NodePhase::Reconnected);
                false
            }
            Some(NodePhase::Finished | NodePhase::Subscribed(_)) | None => {
                self.nodes.remove(&node);
                true
            }
        }
    }

    /// Returns when to call [`Self::expire_unresponsive`] next.
    pub fn due(&self) -> Option<Duration> {
        let asked = self.nodes.values().filter_map(|phase| match phase {
            NodePhase::Subscribed(due) => Some(*due),
            _ => None,
        });
        asked.min()
    }

    /// Abandons the nodes that have not started sending and are down or disconnected.
    pub fn expire_unresponsive(
        &mut self,
        view: &State,
        now: Duration,
        listens: impl Fn(NodeId) -> bool,
    ) {
        let is_late =
            |phase: &NodePhase| matches!(phase, NodePhase::Subscribed(due) if *due <= now);
        let late = self.nodes.iter().filter(|(_, phase)| is_late(phase));
        for node in late.map(|(node, _)| *node).collect::<Vec<_>>() {
            // After a power failure, the connection can still appear open when the node is down.
            let known = view.nodes().get(node);
            let is_up = known.is_some_and(|n| n.status.state != NodeState::Down);
            if is_up && listens(node) {
                _ = self.nodes.insert(node, NodePhase::Subscribed(now + BEGIN_MAX));
            } else {
                self.abandon(view, node, "did not answer in time")
            }
        }
        debug_assert!(self.due().is_none_or(|due| due > now), "nothing stays late");
    }

    /// Whether all nodes have finished.
    pub fn is_over(&self) -> bool {
        !self.follow && self.nodes.values().all(|phase| *phase == NodePhase::Finished)
    }

    /// Records that this manager has lost leadership.
    pub fn deposed(&mut self) {
        if self.follow {
            // A following client reconnects to the new leader, which may have the missing logs.
            self.gaps.clear()
        } else {
            let gap = "another manager leads now; the rest was not read";
            self.gaps.insert(gap.to_owned());
        }
    }

    /// Returns the warning about missing logs, if any, in the wording that Docker's clients expect.
    pub fn warning(self) -> Option<String> {
        (!self.gaps.is_empty()).then(|| {
            format!(
                "warning: incomplete log stream. some logs could not be retrieved for the \
                 following reasons: {}",
                Vec::from_iter(self.gaps).join(", ")
            )
        })
    }

    fn abandon(&mut self, view: &State, node: NodeId, why: &str) {
        self.nodes.insert(node, NodePhase::Finished);
        let name = view.node_name(node);
        self.gaps.insert(format!("node {name} {why}"));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn node() -> NodeId {
        NodeId::from_u128(1).unwrap()
    }

    fn stream(stream: u64) -> Source {
        Source { node: node(), stream }
    }

    /// A subscription to one node, which has begun its first stream.
    fn sending(view: &State, follow: bool) -> Relay {
        let selector = Selector { nodes: vec![node()], ..Selector::default() };
        let mut relay = Relay::new(view, selector, follow);
        relay.subscribe_nodes(view, Duration::ZERO, |_| true);
        relay.stream_started(stream(1));
        relay
    }

    fn asked(relay: &mut Relay, view: &State) -> Vec<NodeId> {
        let mut nodes = Vec::new();
        relay.subscribe_nodes(view, Duration::ZERO, |node| {
            nodes.push(node);
            true
        });
        nodes
    }

    #[test]
    fn a_node_that_returns_is_asked_again_only_when_its_old_stream_has_ended() {
        let view = State::default();
        let mut relay = sending(&view, true);
        assert!(!relay.node_connected(node()));
        assert_eq!(asked(&mut relay, &view), []);
        assert!(relay.stream_ended(&view, stream(1), StreamEnd::Broken));
        assert_eq!(asked(&mut relay, &view), [node()]);
        assert_eq!(relay.warning(), None);
    }

    #[test]
    fn without_following_a_broken_stream_ends_the_subscription_with_a_warning() {
        let view = State::default();
        let mut relay = sending(&view, false);
        assert!(!relay.is_over());
        assert!(!relay.stream_ended(&view, stream(1), StreamEnd::Broken));
        assert!(!relay.node_connected(node()));
        assert!(relay.is_over());
        let warning = relay.warning().unwrap();
        assert!(warning.ends_with(&format!("node {} disconnected unexpectedly", node())));
    }

    #[test]
    fn the_node_of_a_task_that_is_not_healthy_yet_is_asked() {
        use cluster_state::{Action, Draft, Step};

        for (state, expected) in [(TaskState::Preparing, 0), (TaskState::Starting, 1)] {
            let mut task = Task::new(TaskId::MIN, types::ServiceSpec::default());
            task.node_id = Some(node());
            task.status.state = state;
            let mut draft = Draft::new(&State::default(), types::Timestamp::ZERO);
            draft.add(Step::unguarded(Action::Create(task.into()))).unwrap();

            let selector = Selector { tasks: vec![TaskId::MIN], ..Selector::default() };
            let mut relay = Relay::new(draft.state(), selector, false);
            assert_eq!(asked(&mut relay, draft.state()).len(), expected);
        }
    }

    #[test]
    fn ignores_end_of_superseded_stream() {
        let view = State::default();
        let mut relay = sending(&view, false);
        relay.stream_started(stream(2));
        relay.stream_ended(&view, stream(1), StreamEnd::Broken);
        assert!(!relay.is_over());
        relay.stream_ended(&view, stream(2), StreamEnd::Complete);
        assert!(relay.is_over());
        assert_eq!(relay.warning(), None);
    }
}
