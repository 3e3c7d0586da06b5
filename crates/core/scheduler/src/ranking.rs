//! A sorted list of the nodes that have capacity for a class of tasks.
//!
//! Before each use, only the nodes in the index's change log are sorted again. Criteria that depend
//! on the service (its tasks, affinities and failures) are applied by the candidate search.

use std::collections::{BTreeMap, BTreeSet};

use types::options::Strategy;

use crate::index::{NodeIndex, Place};
use crate::spread::Order;

/// Names a branch of the placement preferences within a class.
pub(crate) type LeafId = u32;

/// The sort key of a node. Lower is better.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Filed {
    /// Its branch.
    pub(crate) leaf: LeafId,
    /// The number of unsatisfied soft expressions.
    pub(crate) misses: u8,
    /// The strategy's score for a service without tasks on the node. For `random`, the node's index
    /// in its list.
    pub(crate) order: Order,
    /// The node.
    pub(crate) place: Place,
}

/// The nodes that have capacity for a class.
#[derive(Debug)]
pub(crate) struct Ranking {
    strategy: Strategy,
    filed: Vec<Option<Filed>>,
    sorted: BTreeSet<Filed>,
    /// For `random`: unordered nodes, by branch and number of unsatisfied soft expressions.
    lists: BTreeMap<(LeafId, u8), Vec<Place>>,
    /// The offset up to which the change log was applied.
    read: u64,
}

/// The content of a ranking, independent of its history.
#[cfg(test)]
pub(crate) type Content = (Vec<Filed>, BTreeMap<(LeafId, u8), BTreeSet<Place>>);

impl Ranking {
    /// Builds or updates a ranking. `rank_entry` returns a node's sort key, or `None` if it is
    /// full.
    pub(crate) fn follow(
        ranking: &mut Option<Self>,
        strategy: Strategy,
        index: &mut NodeIndex,
        file: impl Fn(Place, &NodeIndex) -> Option<Filed>,
    ) {
        let known = ranking.as_mut().filter(|r| r.strategy == strategy);
        let changed = known.and_then(|r| Some((index.changed_since(r.read)?, r)));
        match changed {
            Some((changed, ranking)) => {
                for place in changed {
                    ranking.put(place, file(place, index));
                }
                ranking.read = index.read_changes();
            }
            None => {
                let found = (0..)
                    .zip(index.entries())
                    .map(|(place, _)| file(place, index))
                    .collect();
                *ranking = Some(Self::new(strategy, found, index.read_changes()));
            }
        }
    }

    fn new(strategy: Strategy, filed: Vec<Option<Filed>>, read: u64) -> Self {
        let mut ranking = Self {
            strategy,
            filed: Vec::new(),
            sorted: BTreeSet::new(),
            lists: BTreeMap::new(),
            read,
        };
        if ranking.draws() {
            for (place, filed) in (0..).zip(filed) {
                ranking.put(place, filed);
            }
        } else {
            ranking.sorted = filed.iter().flatten().copied().collect();
            ranking.filed = filed;
        }
        ranking
    }

    /// Nodes of a branch in order.
    pub(crate) fn sorted(&self, leaf: LeafId) -> impl Iterator<Item = &Filed> {
        let first = Filed {
            leaf,
            misses: 0,
            order: (0, 0),
            place: 0,
        };
        self.sorted
            .range(first..)
            .take_while(move |filed| filed.leaf == leaf)
    }

    /// Returns the lists that `random` draws from in a branch, best first.
    pub(crate) fn lists(&self, leaf: LeafId) -> impl Iterator<Item = &[Place]> {
        let lists = self.lists.range((leaf, 0)..=(leaf, u8::MAX));
        lists.map(|(_, places)| places.as_slice())
    }

    fn draws(&self) -> bool {
        self.strategy == Strategy::Random
    }

    fn put(&mut self, place: Place, filed: Option<Filed>) {
        debug_assert!(
            filed.is_none_or(|filed| filed.place == place),
            "a node is filed under its own place"
        );
        let at = place as usize;
        if self.filed.len() <= at {
            self.filed.resize(at + 1, None);
        }
        if self.draws() {
            return self.put_in_list(place, filed);
        }
        if self.filed[at] == filed {
            return;
        }
        if let Some(old) = std::mem::replace(&mut self.filed[at], filed) {
            let was_sorted = self.sorted.remove(&old);
            debug_assert!(was_sorted, "what is filed is in the order");
        }
        self.sorted.extend(filed);
    }

    fn put_in_list(&mut self, place: Place, filed: Option<Filed>) {
        let list_of = |filed: Filed| (filed.leaf, filed.misses);
        let old = self.filed[place as usize];
        if old.map(list_of) == filed.map(list_of) {
            return;
        }
        if let Some(list) = old.map(list_of)
            && let Some(places) = self.lists.get_mut(&list)
        {
            let at = old.map_or(0, |o| o.order.0);
            let listed = places.swap_remove(at as usize);
            debug_assert_eq!(listed, place, "a node knows its position in its list");
            match places.get(at as usize) {
                // `swap_remove` moved the last node to this index.
                Some(moved) => {
                    if let Some(moved) = &mut self.filed[*moved as usize] {
                        moved.order.0 = at;
                    }
                }
                None if places.is_empty() => _ = self.lists.remove(&list),
                None => {}
            }
        }
        self.filed[place as usize] = filed.map(|mut filed| {
            let places = self.lists.entry(list_of(filed)).or_default();
            filed.order.0 = u32::try_from(places.len()).expect("places are 32 bits wide");
            places.push(place);
            filed
        });
    }

    /// Returns the content in a comparable form.
    #[cfg(test)]
    pub(crate) fn content(&self) -> Content {
        let lists = self.lists.iter();
        let lists = lists.map(|(list, places)| (*list, places.iter().copied().collect()));
        (self.sorted.iter().copied().collect(), lists.collect())
    }

    /// Returns the strategy.
    #[cfg(test)]
    pub(crate) fn strategy(&self) -> Strategy {
        self.strategy
    }
}
