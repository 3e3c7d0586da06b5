//! Picks the best candidate for each task, by placement preference and then by rank.
//!
//! The caller checks a node's capacity each time that node is picked.

use std::cmp::Reverse;
use std::collections::binary_heap::PeekMut;
use std::collections::{BTreeMap, BTreeSet, BinaryHeap};

use constraint::Key;
use types::Node;
use types::options::Strategy;
use types::task::PlacementPreference;

use crate::index::NodePos;

/// The rank of a node for a task. Lower is better.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Rank {
    /// Recent failures, or 0 below the threshold (SwarmKit's rule).
    pub(crate) failures: u32,
    /// Soft expressions that do not hold.
    pub(crate) misses: u32,
    /// The strategy's score.
    pub(crate) order: Order,
    /// Whether the node would have to pull the image.
    pub(crate) pulls: bool,
}

/// A strategy's score and its tie-breaker. Lower is better.
pub(crate) type Order = (u32, u32);

/// Scores a node. `spread` compares task counts as SwarmKit does, and `binpack` compares
/// `NodeUsage::weight` as classic Swarm does.
pub(crate) fn order(
    strategy: Strategy,
    (service_tasks, tasks): (u32, u32),
    weight: impl FnOnce() -> u32,
    draw: impl FnOnce() -> u32,
) -> Order {
    match strategy {
        Strategy::Spread => (service_tasks, tasks),
        Strategy::Binpack => (u32::MAX - weight(), u32::MAX - tasks),
        Strategy::Random => (draw(), 0),
    }
}

/// A candidate packed into an integer with the same ordering, which makes the heap's comparisons
/// cheap. Failures and misses saturate.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
struct Packed(u128);

impl Packed {
    /// Failures have 15 bits, and misses 16.
    const FAILURES_MAX: u32 = (1 << 15) - 1;
    const MISSES_MAX: u32 = (1 << 16) - 1;

    fn of((rank, pos): Candidate) -> Self {
        let high =
            (rank.failures.min(Self::FAILURES_MAX) << 16) | rank.misses.min(Self::MISSES_MAX);
        let (first, second) = rank.order;
        let word = (u128::from(high) << 32) | u128::from(first);
        let word = (((word << 32) | u128::from(second)) << 1) | u128::from(rank.pulls);
        Self((word << 32) | u128::from(pos))
    }

    fn candidate(self) -> Candidate {
        let part = |shift: u32, bits: u32| -> u32 {
            let mask = (1u128 << bits) - 1;
            u32::try_from((self.0 >> shift) & mask).unwrap_or(u32::MAX)
        };
        let rank = Rank {
            failures: part(113, 15),
            misses: part(97, 16),
            order: (part(65, 32), part(33, 32)),
            pulls: part(32, 1) == 1,
        };
        (rank, part(0, 32))
    }
}

/// A node that can take a task. The position breaks ties, so plans are deterministic.
pub(crate) type Candidate = (Rank, NodePos);

/// The label keys that a placement spreads over. As in SwarmKit, anything but a label of the node
/// or of its engine is ignored.
pub(crate) fn spread_keys(preferences: &[PlacementPreference]) -> Vec<Key> {
    preferences
        .iter()
        .filter_map(|PlacementPreference::Spread { descriptor }| Key::parse_label(descriptor))
        .collect()
}

/// The branch a node belongs to: its value of each key, empty where it has none.
pub(crate) fn path(keys: &[Key], node: &Node) -> Vec<String> {
    keys.iter().map(|key| key.read(node).into_owned()).collect()
}

/// A branch of the preferences: its nodes, and the service's active tasks on all its nodes.
#[derive(Debug, Default)]
pub(crate) struct Leaf {
    pub(crate) tasks: u64,
    pub(crate) candidates: Vec<Candidate>,
}

/// Candidates by preference: one level per key, the best node first in each leaf.
#[derive(Debug)]
pub(crate) struct Tree {
    branches: Vec<Branch>,
    root: usize,
}

/// The number of tasks in a branch, and the branch's index.
type Child = (u64, usize);

#[derive(Debug)]
enum Branch {
    /// Children, fewest tasks first. Full ones are removed.
    Fork(BTreeSet<Child>),
    /// Nodes, best first. Full ones are removed.
    Leaf(BinaryHeap<Reverse<Packed>>),
}

impl Tree {
    /// Builds a tree with a single leaf, for a service without placement preferences.
    pub(crate) fn flat(candidates: Vec<Candidate>) -> Self {
        Self { branches: vec![leaf(candidates)], root: 0 }
    }

    /// A tree of leaves, all of whose paths have `depth` values.
    pub(crate) fn new(leaves: BTreeMap<Vec<String>, Leaf>, depth: usize) -> Self {
        let mut branches = Vec::new();
        let mut level: BTreeMap<Vec<String>, Child> = BTreeMap::new();
        for (path, found) in leaves {
            debug_assert_eq!(path.len(), depth, "one value for each preference");
            level.insert(path, (found.tasks, branches.len()));
            branches.push(leaf(found.candidates));
        }
        for depth in (0..depth).rev() {
            let mut above: BTreeMap<Vec<String>, BTreeSet<Child>> = BTreeMap::new();
            for (path, (tasks, branch)) in level {
                let parent = above.entry(path[..depth].to_vec()).or_default();
                parent.insert((tasks, branch));
            }
            level = BTreeMap::new();
            for (path, children) in above {
                let tasks = children.iter().map(|(tasks, _)| tasks).sum();
                level.insert(path, (tasks, branches.len()));
                branches.push(Branch::Fork(children));
            }
        }
        debug_assert!(level.len() <= 1, "a tree has one root");
        match level.first_key_value() {
            Some((_, (_, root))) => Self { root: *root, branches },
            None => Self::flat(Vec::new()),
        }
    }

    /// Assigns the next task to the best node with capacity, and returns that node's position.
    ///
    /// `assign` charges the task to a candidate. It returns the new rank, or `None` if the node is
    /// full.
    pub(crate) fn next(
        &mut self,
        assign: &mut impl FnMut(Candidate) -> Option<Rank>,
    ) -> Option<NodePos> {
        self.descend(self.root, assign)
    }

    fn descend(
        &mut self,
        at: usize,
        assign: &mut impl FnMut(Candidate) -> Option<Rank>,
    ) -> Option<NodePos> {
        loop {
            let (tasks, child) = match &mut self.branches[at] {
                Branch::Leaf(heap) => return best(heap, assign),
                Branch::Fork(children) => children.pop_first()?,
            };
            if let Some(found) = self.descend(child, assign) {
                if let Branch::Fork(children) = &mut self.branches[at] {
                    children.insert((tasks + 1, child));
                }
                return Some(found);
            }
        }
    }
}

fn leaf(candidates: Vec<Candidate>) -> Branch {
    Branch::Leaf(
        candidates
            .into_iter()
            .map(|candidate| Reverse(Packed::of(candidate)))
            .collect::<Vec<_>>()
            .into(),
    )
}

fn best(
    heap: &mut BinaryHeap<Reverse<Packed>>,
    assign: &mut impl FnMut(Candidate) -> Option<Rank>,
) -> Option<NodePos> {
    loop {
        // Updating the top in place restores the heap once instead of twice.
        let mut top = heap.peek_mut()?;
        let candidate = top.0.candidate();
        match assign(candidate) {
            Some(rank) => {
                *top = Reverse(Packed::of((rank, candidate.1)));
                return Some(candidate.1);
            }
            None => _ = PeekMut::pop(top),
        }
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::{Just, Strategy as _, any, prop_assert_eq, prop_oneof, proptest};

    use super::*;

    fn candidate() -> impl proptest::strategy::Strategy<Value = Candidate> {
        let edge = || prop_oneof![Just(0u32), 1u32..4, Just(u32::MAX - 1), Just(u32::MAX)];
        let small = (0u32..6, 0u32..6);
        (small, edge(), edge(), any::<bool>(), edge()).prop_map(
            |((failures, misses), first, second, pulls, pos)| {
                let order = (first, second);
                let rank = Rank { failures, misses, order, pulls };
                (rank, pos)
            },
        )
    }

    proptest! {
        #[test]
        fn packing_preserves_order_and_round_trips(
            a in candidate(),
            b in candidate(),
        ) {
            prop_assert_eq!(Packed::of(a).cmp(&Packed::of(b)), a.cmp(&b));
            prop_assert_eq!(Packed::of(a).candidate(), a);
        }
    }

    #[test]
    fn saturated_failure_count_ranks_last() {
        let with = |failures| {
            let rank = Rank { failures, misses: 0, order: (0, 0), pulls: false };
            Packed::of((rank, 0))
        };
        assert!(with(100_000) > with(6) && with(100_000) >= with(40_000));
    }
}
