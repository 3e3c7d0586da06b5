//! A sorted list of the nodes that have capacity for a class of tasks.
//!
//! Before each use, only the nodes in the index's change log are sorted again. Criteria that depend
//! on the service (its tasks, affinities and failures) are applied by the candidate search.

use std::collections::{BTreeMap, BTreeSet};

use types::options::Strategy;

use crate::index::{NodeIndex, NodePos};
use crate::spread::Order;

/// Names a branch of the placement preferences within a class.
pub(crate) type LeafId = u32;

/// The sort key of a node. Lower is better.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct RankEntry {
    /// Its branch.
    pub(crate) leaf: LeafId,
    /// The number of unsatisfied soft expressions.
    pub(crate) misses: u8,
    /// The strategy's score for a service without tasks on the node. For `random`, the node's index
    /// in its list.
    pub(crate) order: Order,
    /// The node.
    pub(crate) pos: NodePos,
}

/// The nodes that have capacity for a class.
#[derive(Debug)]
pub(crate) struct Ranking {
    strategy: Strategy,
    entries: Vec<Option<RankEntry>>,
    sorted: BTreeSet<RankEntry>,
    /// For `random`: unordered nodes, by branch and number of unsatisfied soft expressions.
    lists: BTreeMap<(LeafId, u8), Vec<NodePos>>,
    /// The offset up to which the change log was applied.
    read: u64,
}

/// The content of a ranking, independent of its history.
#[cfg(test)]
pub(crate) type Content = (Vec<RankEntry>, BTreeMap<(LeafId, u8), BTreeSet<NodePos>>);

impl Ranking {
    /// Builds or updates a ranking. `rank_entry` returns a node's sort key, or `None` if it is
    /// full.
    pub(crate) fn refresh(
        ranking: &mut Option<Self>,
        strategy: Strategy,
        index: &mut NodeIndex,
        rank_entry: impl Fn(NodePos, &NodeIndex) -> Option<RankEntry>,
    ) {
        let known = ranking.as_mut().filter(|r| r.strategy == strategy);
        let changed = known.and_then(|r| Some((index.changed_since(r.read)?, r)));
        match changed {
            Some((changed, ranking)) => {
                for pos in changed {
                    ranking.put(pos, rank_entry(pos, index));
                }
                ranking.read = index.read_changes();
            }
            None => {
                let found = (0..)
                    .zip(index.entries())
                    .map(|(pos, _)| rank_entry(pos, index))
                    .collect();
                *ranking = Some(Self::new(strategy, found, index.read_changes()));
            }
        }
    }

    fn new(strategy: Strategy, entries: Vec<Option<RankEntry>>, read: u64) -> Self {
        let mut ranking = Self {
            strategy,
            entries: Vec::new(),
            sorted: BTreeSet::new(),
            lists: BTreeMap::new(),
            read,
        };
        if ranking.draws() {
            for (pos, entry) in (0..).zip(entries) {
                ranking.put(pos, entry);
            }
        } else {
            ranking.sorted = entries.iter().flatten().copied().collect();
            ranking.entries = entries;
        }
        ranking
    }

    /// Nodes of a branch in order.
    pub(crate) fn sorted(&self, leaf: LeafId) -> impl Iterator<Item = &RankEntry> {
        let first = RankEntry {
            leaf,
            misses: 0,
            order: (0, 0),
            pos: 0,
        };
        self.sorted
            .range(first..)
            .take_while(move |entry| entry.leaf == leaf)
    }

    /// Returns the lists that `random` draws from in a branch, best first.
    pub(crate) fn lists(&self, leaf: LeafId) -> impl Iterator<Item = &[NodePos]> {
        let lists = self.lists.range((leaf, 0)..=(leaf, u8::MAX));
        lists.map(|(_, positions)| positions.as_slice())
    }

    fn draws(&self) -> bool {
        self.strategy == Strategy::Random
    }

    fn put(&mut self, pos: NodePos, entry: Option<RankEntry>) {
        debug_assert!(
            entry.is_none_or(|entry| entry.pos == pos),
            "a node is filed under its own place"
        );
        let at = pos as usize;
        if self.entries.len() <= at {
            self.entries.resize(at + 1, None);
        }
        if self.draws() {
            return self.put_in_list(pos, entry);
        }
        if self.entries[at] == entry {
            return;
        }
        if let Some(old) = std::mem::replace(&mut self.entries[at], entry) {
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
        if let Some(list) = old.map(list_of)
            && let Some(positions) = self.lists.get_mut(&list)
        {
            let at = old.map_or(0, |o| o.order.0);
            let listed = positions.swap_remove(at as usize);
            debug_assert_eq!(listed, pos, "a node knows its position in its list");
            match positions.get(at as usize) {
                // `swap_remove` moved the last node to this index.
                Some(moved) => {
                    if let Some(moved) = &mut self.entries[*moved as usize] {
                        moved.order.0 = at;
                    }
                }
                None if positions.is_empty() => _ = self.lists.remove(&list),
                None => {}
            }
        }
        self.entries[pos as usize] = entry.map(|mut entry| {
            let positions = self.lists.entry(list_of(entry)).or_default();
            entry.order.0 = u32::try_from(positions.len()).expect("places are 32 bits wide");
            positions.push(pos);
            entry
        });
    }

    /// Returns the content in a comparable form.
    #[cfg(test)]
    pub(crate) fn content(&self) -> Content {
        let lists = self.lists.iter();
        let lists = lists.map(|(list, positions)| (*list, positions.iter().copied().collect()));
        (self.sorted.iter().copied().collect(), lists.collect())
    }

    /// Returns the strategy.
    #[cfg(test)]
    pub(crate) fn strategy(&self) -> Strategy {
        self.strategy
    }
}
