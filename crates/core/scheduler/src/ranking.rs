//! Keeps the nodes that can take a task sorted from best to worst, so that the scheduler can place
//! a few tasks without scanning every node.
//!
//! Tasks with identical requirements form a *class* and share one ranking. That ranking ignores
//! whatever differs between services: where their tasks run, their affinities and their recent
//! failures. The search in `candidates.rs` applies those criteria afterwards.
//!
//! Nodes are ranked separately in each *branch*, which is the set of nodes that have the same
//! values for the labels in the placement preferences. Without preferences, there is one branch.
//!
//! The [`NodeIndex`] logs which nodes change, so a refresh has to sort only those nodes again.

use std::collections::{BTreeMap, BTreeSet};

use types::options::Strategy;

use crate::index::{NodeIndex, NodePos};
use crate::spread::Order;

/// Identifies a branch within a class. It is a leaf in the tree of placement preferences.
pub(crate) type LeafId = u32;

/// The sort key of a node. Lower is better.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct RankEntry {
    /// The branch that the node belongs to.
    pub(crate) leaf: LeafId,
    /// The number of soft constraints and soft affinities that the node does not satisfy.
    pub(crate) misses: u8,
    /// The score that the strategy gives the node. The `random` strategy has no scores, and uses
    /// the field `score` to store the node's index in its list in `Ranking::lists`.
    pub(crate) order: Order,
    /// The position of the node in the [`NodeIndex`].
    pub(crate) pos: NodePos,
}

/// The nodes that have capacity for one more task of a class, in order of preference.
#[derive(Debug)]
pub(crate) struct Ranking {
    strategy: Strategy,
    entries: Vec<Option<RankEntry>>,
    sorted: BTreeSet<RankEntry>,
    /// The lists from which the `random` strategy draws nodes, used instead of `sorted`. There is
    /// one unordered list for each pair of `leaf` and `misses`.
    lists: BTreeMap<(LeafId, u8), Vec<NodePos>>,
    /// The offset up to which the change log was applied.
    read: u64,
}

/// The sorted entries and the lists of a ranking, in a form that does not depend on the order of
/// earlier updates.
#[cfg(test)]
pub(crate) type Content = (Vec<RankEntry>, BTreeMap<(LeafId, u8), BTreeSet<NodePos>>);

impl Ranking {
    /// Updates the entries of the nodes that changed since the last refresh. Builds a new ranking
    /// instead if none exists, the strategy differs, or the change log no longer has all changes.
    ///
    /// `rank_entry` returns a node's sort key, or `None` if the node cannot take a task.
    pub(crate) fn refresh(
        previous: Option<Self>,
        strategy: Strategy,
        index: &mut NodeIndex,
        rank_entry: impl Fn(NodePos, &NodeIndex) -> Option<RankEntry>,
    ) -> Self {
        if let Some(mut ranking) = previous
            && ranking.strategy == strategy
            && let Some(changed) = index.changed_since(ranking.read)
        {
            for pos in changed {
                ranking.put(pos, rank_entry(pos, index));
            }
            ranking.read = index.read_changes();
            return ranking;
        }

        let entries = index.entries().map(|(pos, _)| rank_entry(pos, index)).collect();
        Self::new(strategy, entries, index.read_changes())
    }

    fn new(strategy: Strategy, entries: Vec<Option<RankEntry>>, read: u64) -> Self {
        let mut ranking = Self {
            strategy,
            entries: Vec::new(),
            sorted: BTreeSet::new(),
            lists: BTreeMap::new(),
            read,
        };

        if ranking.is_random() {
            for (pos, entry) in (0..).zip(entries) {
                ranking.put(pos, entry);
            }
        } else {
            ranking.sorted = entries.iter().flatten().copied().collect();
            ranking.entries = entries;
        }
        ranking
    }

    /// Iterates over the nodes of a branch, best first. Yields nothing for the `random` strategy.
    pub(crate) fn sorted(&self, leaf: LeafId) -> impl Iterator<Item = &RankEntry> {
        let first = RankEntry { leaf, misses: 0, order: Order::default(), pos: 0 };
        self.sorted.range(first..).take_while(move |entry| entry.leaf == leaf)
    }

    /// Returns the lists that `random` draws from in a branch, best first.
    pub(crate) fn lists(&self, leaf: LeafId) -> impl Iterator<Item = &[NodePos]> {
        let lists = self.lists.range((leaf, 0)..=(leaf, u8::MAX));
        lists.map(|(_, positions)| positions.as_slice())
    }

    fn is_random(&self) -> bool {
        self.strategy == Strategy::Random
    }

    fn put(&mut self, pos: NodePos, entry: Option<RankEntry>) {
        debug_assert!(
            entry.is_none_or(|entry| entry.pos == pos),
            "a node is filed under its own place"
        );

        let offset = pos as usize;
        if self.entries.len() <= offset {
            self.entries.resize(offset + 1, None);
        }
        if self.is_random() {
            return self.put_in_list(pos, entry);
        }

        if self.entries[offset] == entry {
            return;
        }
        if let Some(old) = std::mem::replace(&mut self.entries[offset], entry) {
            let was_sorted = self.sorted.remove(&old);
            debug_assert!(was_sorted, "what is filed is in the order");
        }
        self.sorted.extend(entry);
    }

    fn put_in_list(&mut self, pos: NodePos, entry: Option<RankEntry>) {
        let list_of = |entry: RankEntry| (entry.leaf, entry.misses);
        let old = self.entries[pos as usize];
        if old.map(list_of) == entry.map(list_of) {
            return;
        }

        if let Some(old) = old {
            self.remove_from_list(old);
        }
        self.entries[pos as usize] = entry.map(|mut entry| {
            let positions = self.lists.entry(list_of(entry)).or_default();
            entry.order.score = u32::try_from(positions.len()).expect("places are 32 bits wide");
            positions.push(pos);
            entry
        });
    }

    fn remove_from_list(&mut self, entry: RankEntry) {
        let list = (entry.leaf, entry.misses);
        let Some(positions) = self.lists.get_mut(&list) else {
            return;
        };

        let list_index = entry.order.score;
        let removed = positions.swap_remove(list_index as usize);
        debug_assert_eq!(removed, entry.pos, "a node knows its position in its list");

        // `swap_remove` moved the last node to this index.
        if let Some(moved) = positions.get(list_index as usize)
            && let Some(moved_entry) = &mut self.entries[*moved as usize]
        {
            moved_entry.order.score = list_index;
        }
        if positions.is_empty() {
            self.lists.remove(&list);
        }
    }

    /// Returns the content in a comparable form.
    #[cfg(test)]
    pub(crate) fn content(&self) -> Content {
        let lists =
            self.lists.iter().map(|(list, positions)| (*list, positions.iter().copied().collect()));
        (self.sorted.iter().copied().collect(), lists.collect())
    }

    /// Returns the strategy.
    #[cfg(test)]
    pub(crate) fn strategy(&self) -> Strategy {
        self.strategy
    }
}
