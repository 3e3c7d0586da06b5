//! Picks the best candidate for each task, by placement preference and then by rank.
//!
//! The candidates form a [`Tree`] with one level for each preference. A task descends into the
//! branch with the fewest tasks of its service, and takes the best node in the leaf. The caller
//! checks a node's capacity each time that node is picked. See "Ranking" in `design/scheduling.md`.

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
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Order {
    pub(crate) score: u32,
    pub(crate) tie_breaker: u32,
}

impl Order {
    /// Scores a node. `spread` compares task counts as SwarmKit does, and `binpack` compares
    /// `NodeUsage::weight` as classic Swarm does.
    pub(crate) fn new(
        strategy: Strategy,
        service_tasks: u32,
        tasks: u32,
        weight: impl FnOnce() -> u32,
        draw: impl FnOnce() -> u32,
    ) -> Self {
        match strategy {
            Strategy::Spread => Self { score: service_tasks, tie_breaker: tasks },
            Strategy::Binpack => Self { score: u32::MAX - weight(), tie_breaker: u32::MAX - tasks },
            Strategy::Random => Self { score: draw(), tie_breaker: 0 },
        }
    }
}

/// A candidate packed into an integer with the same ordering, which makes the heap's comparisons
/// cheap. Failures and misses saturate.
///
/// ```text
/// field       failures | misses | score | tie breaker | pulls | position
/// lowest bit       113 |     97 |    65 |          33 |    32 |        0
/// ```
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
struct Packed(u128);

impl Packed {
    /// Failures have 15 bits, and misses 16.
    const FAILURES_MAX: u32 = (1 << 15) - 1;
    const MISSES_MAX: u32 = (1 << 16) - 1;

    fn of(candidate: Candidate) -> Self {
        let Candidate { rank, pos } = candidate;
        let part = |value: u32, shift: u32| u128::from(value) << shift;
        Self(
            part(rank.failures.min(Self::FAILURES_MAX), 113)
                | part(rank.misses.min(Self::MISSES_MAX), 97)
                | part(rank.order.score, 65)
                | part(rank.order.tie_breaker, 33)
                | part(rank.pulls.into(), 32)
                | part(pos, 0),
        )
    }

    fn candidate(self) -> Candidate {
        let part = |shift: u32, bits: u32| -> u32 {
            let mask = (1u128 << bits) - 1;
            u32::try_from((self.0 >> shift) & mask).unwrap_or(u32::MAX)
        };
        let rank = Rank {
            failures: part(113, 15),
            misses: part(97, 16),
            order: Order { score: part(65, 32), tie_breaker: part(33, 32) },
            pulls: part(32, 1) == 1,
        };
        Candidate { rank, pos: part(0, 32) }
    }
}

/// A node that can take a task. The position breaks ties, so plans are deterministic.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Candidate {
    pub(crate) rank: Rank,
    pub(crate) pos: NodePos,
}

/// The label keys that a placement spreads over. As in SwarmKit, anything but a label of the node
/// or of its engine is ignored.
pub(crate) fn spread_keys(preferences: &[PlacementPreference]) -> Vec<Key> {
    preferences
        .iter()
        .filter_map(|PlacementPreference::Spread { descriptor }| Key::parse_label(descriptor))
        .collect()
}

/// The branch a node belongs to: its value of each key, empty where it has none.
pub(crate) fn branch_path(keys: &[Key], node: &Node) -> Vec<String> {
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

/// A branch as its parent lists it.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
struct Child {
    /// The number of the service's tasks in the branch.
    tasks: u64,
    /// Its index in `Tree::branches`.
    index: usize,
}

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
        Self { branches: vec![leaf_branch(candidates)], root: 0 }
    }

    /// A tree of leaves, all of whose paths have `depth` values.
    pub(crate) fn new(leaves: BTreeMap<Vec<String>, Leaf>, depth: usize) -> Self {
        let mut branches = Vec::new();
        let mut level: BTreeMap<Vec<String>, Child> = BTreeMap::new();
        for (path, leaf) in leaves {
            debug_assert_eq!(path.len(), depth, "one value for each preference");
            level.insert(path, Child { tasks: leaf.tasks, index: branches.len() });
            branches.push(leaf_branch(leaf.candidates));
        }

        // Build the forks from the leaves up, by shortening the paths one value at a time.
        for depth in (0..depth).rev() {
            let mut parents: BTreeMap<Vec<String>, BTreeSet<Child>> = BTreeMap::new();
            for (path, child) in level {
                parents.entry(path[..depth].to_vec()).or_default().insert(child);
            }

            level = BTreeMap::new();
            for (path, children) in parents {
                let tasks = children.iter().map(|child| child.tasks).sum();
                level.insert(path, Child { tasks, index: branches.len() });
                branches.push(Branch::Fork(children));
            }
        }

        debug_assert!(level.len() <= 1, "a tree has one root");
        match level.first_key_value() {
            Some((_, root)) => Self { root: root.index, branches },
            None => Self::flat(Vec::new()),
        }
    }

    /// Assigns the next task to the best node with capacity, and returns that node's position.
    ///
    /// `assign` charges the task to a candidate. It returns the new rank, or `None` if the node is
    /// full.
    pub(crate) fn assign_next(
        &mut self,
        assign: &mut impl FnMut(Candidate) -> Option<Rank>,
    ) -> Option<NodePos> {
        self.descend(self.root, assign)
    }

    fn descend(
        &mut self,
        index: usize,
        assign: &mut impl FnMut(Candidate) -> Option<Rank>,
    ) -> Option<NodePos> {
        loop {
            let child = match &mut self.branches[index] {
                Branch::Leaf(heap) => return assign_to_best(heap, assign),
                Branch::Fork(children) => children.pop_first()?,
            };

            // A child is put back only if it took the task. Otherwise it is full.
            if let Some(found) = self.descend(child.index, assign) {
                if let Branch::Fork(children) = &mut self.branches[index] {
                    children.insert(Child { tasks: child.tasks + 1, ..child });
                }
                return Some(found);
            }
        }
    }
}

fn leaf_branch(candidates: Vec<Candidate>) -> Branch {
    Branch::Leaf(
        candidates
            .into_iter()
            .map(|candidate| Reverse(Packed::of(candidate)))
            .collect::<Vec<_>>()
            .into(),
    )
}

fn assign_to_best(
    heap: &mut BinaryHeap<Reverse<Packed>>,
    assign: &mut impl FnMut(Candidate) -> Option<Rank>,
) -> Option<NodePos> {
    loop {
        // Updating the top in place restores the heap once instead of twice.
        let mut top = heap.peek_mut()?;
        let candidate = top.0.candidate();
        if let Some(rank) = assign(candidate) {
            *top = Reverse(Packed::of(Candidate { rank, ..candidate }));
            return Some(candidate.pos);
        }
        PeekMut::pop(top);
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
                let order = Order { score: first, tie_breaker: second };
                let rank = Rank { failures, misses, order, pulls };
                Candidate { rank, pos }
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
            let rank = Rank { failures, misses: 0, order: Order::default(), pulls: false };
            Packed::of(Candidate { rank, pos: 0 })
        };
        assert!(with(100_000) > with(6) && with(100_000) >= with(40_000));
    }
}
