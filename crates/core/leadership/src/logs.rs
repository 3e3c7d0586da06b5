//! One reader of logs: which nodes it waits for, whose lines count, and what it misses.
//!
//! The lines themselves never come here. Times are spans since the subscription was made.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use store::{Change, State};
use types::{NodeId, NodeState, ServiceId, Task, TaskId, TaskState};

/// How long a node may take to begin sending before it is looked after. One that is there is waited
/// for: its engine may read through a long log before it finds a line, and says nothing until then.
const BEGIN_MAX: Duration = Duration::from_secs(5);

/// Whose output is asked for.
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
    /// The tasks that it names, by themselves or by their service.
    pub fn tasks<'a>(&'a self, view: &'a State) -> impl Iterator<Item = &'a Arc<Task>> {
        let of_services = self.services.iter();
        let of_services = of_services.flat_map(|id| view.tasks().of_service(*id));
        of_services.chain(self.tasks.iter().filter_map(|id| view.tasks().get(*id)))
    }
}

/// One stream of lines. A node that was asked twice sends two, which repeat one another.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Source {
    /// Who sends it.
    pub node: NodeId,
    /// Streams are numbered as they come.
    pub stream: u64,
}

/// How a stream of lines ended.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum StreamEnd {
    /// Its node has nothing more.
    Complete,
    /// It broke off.
    Broken,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Part {
    /// Has the subscription and has not begun; when it is looked after next.
    Asked(Duration),
    Sending,
    /// Listens anew while its old stream of lines is not known to have ended.
    Returning,
    /// Is finished or given up.
    Over,
}

/// The nodes of one subscription.
#[derive(Debug)]
pub struct Relay {
    selector: Selector,
    follow: bool,
    nodes: BTreeMap<NodeId, Part>,
    /// The newest stream of each node: only its lines are passed on. An older one is asked for no
    /// more than the newer one, which repeats it.
    newest: BTreeMap<NodeId, u64>,
    /// What the reader misses, each said once however often it happens.
    gaps: BTreeSet<String>,
}

impl Relay {
    /// A subscription of which no node was asked yet.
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
    pub fn is_moved_by(change: &Change) -> bool {
        let Change::Task(diff) = change else {
            return false;
        };
        let node = |task: &Option<Arc<Task>>| task.as_ref().and_then(|t| t.node_id);
        node(&diff.new).is_some() && node(&diff.old) != node(&diff.new)
    }

    /// Asks every node that has matching tasks and was not asked yet. `send` hands the
    /// subscription to one, and says whether it listens.
    pub fn ask(&mut self, view: &State, now: Duration, mut send: impl FnMut(NodeId) -> bool) {
        let tasks = self.selector.tasks(view);
        let tasks = tasks.filter(|t| self.follow || t.status.state >= TaskState::Running);
        let named = self.selector.nodes.iter().copied();
        let mut nodes: BTreeSet<NodeId> = tasks.filter_map(|t| t.node_id).chain(named).collect();
        nodes.retain(|node| !self.nodes.contains_key(node));
        for node in nodes {
            match send(node) {
                true => _ = self.nodes.insert(node, Part::Asked(now + BEGIN_MAX)),
                false => self.give_up(view, node, "is not available"),
            }
        }
    }

    /// A stream of lines begins.
    pub fn begins(&mut self, source: Source) {
        self.nodes.insert(source.node, Part::Sending);
        self.newest.insert(source.node, source.stream);
    }

    /// Whether the lines of a stream are left out, since a newer one repeats them.
    pub fn is_overtaken(&self, source: Source) -> bool {
        let newest = self.newest.get(&source.node);
        newest.is_some_and(|newest| source.stream < *newest)
    }

    /// A stream of lines has ended. Returns whether its node is to be asked again.
    pub fn ends(&mut self, view: &State, source: Source, end: StreamEnd) -> bool {
        if self.is_overtaken(source) {
            return false;
        }
        let node = source.node;
        if self.follow && self.nodes.get(&node) == Some(&Part::Returning) {
            self.nodes.remove(&node);
            return true;
        }
        match end {
            StreamEnd::Complete => _ = self.nodes.insert(node, Part::Over),
            StreamEnd::Broken => self.give_up(view, node, "disconnected unexpectedly"),
        }
        false
    }

    /// A node listens, for the first time or anew: what it was asked before is lost with its old
    /// stream. Returns whether it is to be asked now.
    pub fn listens(&mut self, node: NodeId) -> bool {
        match self.nodes.get(&node) {
            Some(Part::Over) if !self.follow => false,
            Some(Part::Sending | Part::Returning) => {
                self.nodes.insert(node, Part::Returning);
                false
            }
            Some(Part::Over | Part::Asked(_)) | None => {
                self.nodes.remove(&node);
                true
            }
        }
    }

    /// When [`Self::give_up_late`] has something to look at.
    pub fn due(&self) -> Option<Duration> {
        let asked = self.nodes.values().filter_map(|part| match part {
            Part::Asked(due) => Some(*due),
            _ => None,
        });
        asked.min()
    }

    /// Gives up the nodes that have not begun and are gone.
    pub fn give_up_late(&mut self, view: &State, now: Duration, listens: impl Fn(NodeId) -> bool) {
        let is_late = |part: &Part| matches!(part, Part::Asked(due) if *due <= now);
        let late = self.nodes.iter().filter(|(_, part)| is_late(part));
        for node in late.map(|(node, _)| *node).collect::<Vec<_>>() {
            // The stream of a machine without power looks open for a while after that is down.
            let known = view.nodes().get(node);
            let is_up = known.is_some_and(|n| n.status.state != NodeState::Down);
            match is_up && listens(node) {
                true => _ = self.nodes.insert(node, Part::Asked(now + BEGIN_MAX)),
                false => self.give_up(view, node, "did not answer in time"),
            }
        }
        debug_assert!(self.due().is_none_or(|due| due > now), "nothing stays late");
    }

    /// Whether nothing more will come.
    pub fn is_over(&self) -> bool {
        !self.follow && self.nodes.values().all(|part| *part == Part::Over)
    }

    /// Another manager leads now.
    pub fn deposed(&mut self) {
        match self.follow {
            // Whoever follows asks that one for the rest; what is missing here may be there.
            true => self.gaps.clear(),
            false => {
                let gap = "another manager leads now; the rest was not read";
                self.gaps.insert(gap.to_owned());
            }
        }
    }

    /// What the reader has missed, if anything, in the words that Docker's clients know.
    pub fn warning(self) -> Option<String> {
        (!self.gaps.is_empty()).then(|| {
            format!(
                "warning: incomplete log stream. some logs could not be retrieved for the \
                 following reasons: {}",
                Vec::from_iter(self.gaps).join(", ")
            )
        })
    }

    fn give_up(&mut self, view: &State, node: NodeId, why: &str) {
        self.nodes.insert(node, Part::Over);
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
        Source {
            node: node(),
            stream,
        }
    }

    /// A subscription to one node, which has begun its first stream.
    fn sending(view: &State, follow: bool) -> Relay {
        let selector = Selector {
            nodes: vec![node()],
            ..Selector::default()
        };
        let mut relay = Relay::new(view, selector, follow);
        relay.ask(view, Duration::ZERO, |_| true);
        relay.begins(stream(1));
        relay
    }

    fn asked(relay: &mut Relay, view: &State) -> Vec<NodeId> {
        let mut nodes = Vec::new();
        relay.ask(view, Duration::ZERO, |node| {
            nodes.push(node);
            true
        });
        nodes
    }

    #[test]
    fn a_node_that_returns_is_asked_again_only_when_its_old_stream_has_ended() {
        let view = State::default();
        let mut relay = sending(&view, true);
        assert!(!relay.listens(node()));
        assert_eq!(asked(&mut relay, &view), []);
        assert!(relay.ends(&view, stream(1), StreamEnd::Broken));
        assert_eq!(asked(&mut relay, &view), [node()]);
        assert_eq!(relay.warning(), None);
    }

    #[test]
    fn without_following_a_broken_stream_ends_the_subscription_with_a_warning() {
        let view = State::default();
        let mut relay = sending(&view, false);
        assert!(!relay.is_over());
        assert!(!relay.ends(&view, stream(1), StreamEnd::Broken));
        assert!(!relay.listens(node()));
        assert!(relay.is_over());
        let warning = relay.warning().unwrap();
        assert!(warning.ends_with(&format!("node {} disconnected unexpectedly", node())));
    }

    #[test]
    fn the_end_of_a_stream_that_was_overtaken_ends_nothing() {
        let view = State::default();
        let mut relay = sending(&view, false);
        relay.begins(stream(2));
        relay.ends(&view, stream(1), StreamEnd::Broken);
        assert!(!relay.is_over());
        relay.ends(&view, stream(2), StreamEnd::Complete);
        assert!(relay.is_over());
        assert_eq!(relay.warning(), None);
    }
}
