//! An LRU cache of node rankings for individual groups (identical pending tasks of one service).
//!
//! A group normally uses the ranking shared by all tasks with the same requirements, and evaluates
//! separately each node that already runs its service. That saves nothing if the service runs on
//! most nodes, so such a group can get a ranking of its own.
//!
//! Building a ranking costs more than a full scan, so a group gets one only if it is scheduled
//! again before many nodes have changed.

use std::collections::BTreeMap;

use crate::classes::ClassId;
use crate::index::NodeIndex;
use crate::queue::GroupKey;
use crate::ranking::Ranking;

/// The maximum number of nodes in all rankings together. Each takes about 60 bytes.
const NODES_MAX: usize = 500_000;

/// The maximum number of cached groups.
const GROUPS_MAX: usize = 1_000;

/// Recently scheduled groups.
#[derive(Debug, Default)]
pub(crate) struct RankingCache {
    groups: BTreeMap<GroupKey, CachedRanking>,
    /// The groups by last use.
    by_use: BTreeMap<u64, GroupKey>,
    /// The number of groups that have a ranking.
    ranked: usize,
    uses: u64,
}

#[derive(Debug)]
struct CachedRanking {
    ranking: Option<Ranking>,
    /// The offset of the change log when the group was last scheduled.
    read: u64,
    used: u64,
}

/// How a group should find its nodes.
pub(crate) enum CacheLookup {
    /// The group has a ranking, which the caller must refresh.
    Hit(Ranking),
    /// The group has recurred soon enough, so the caller should build a ranking.
    WorthBuilding,
    /// The group is new, or too many nodes have changed since it was last scheduled.
    ScanIsCheaper,
}

impl RankingCache {
    /// Takes a group's ranking out of the cache, unless more than `changes_max` nodes have changed.
    pub(crate) fn take(
        &mut self,
        key: GroupKey,
        index: &mut NodeIndex,
        changes_max: usize,
    ) -> CacheLookup {
        if let Some(cached) = self.remove(key)
            && index.count_changes_since(cached.read).is_some_and(|changes| changes <= changes_max)
        {
            return cached.ranking.map_or(CacheLookup::WorthBuilding, CacheLookup::Hit);
        }

        self.add(key, None, index);
        CacheLookup::ScanIsCheaper
    }

    /// Stores a group's ranking.
    pub(crate) fn put(&mut self, key: GroupKey, ranking: Ranking, index: &mut NodeIndex) {
        self.add(key, Some(ranking), index);
    }

    /// Invalidates all groups of a class.
    pub(crate) fn forget(&mut self, class: ClassId) {
        let keys: Vec<_> = self.groups.keys().copied().filter(|key| key.class == class).collect();
        for key in keys {
            self.remove(key);
        }
    }

    fn add(&mut self, key: GroupKey, ranking: Option<Ranking>, index: &mut NodeIndex) {
        self.uses += 1;
        self.ranked += usize::from(ranking.is_some());
        self.by_use.insert(self.uses, key);
        let group = CachedRanking { ranking, read: index.read_changes(), used: self.uses };
        self.groups.insert(key, group);
        debug_assert_eq!(self.by_use.len(), self.groups.len(), "a group has one last use");

        // Evict the least recently used groups.
        let nodes = index.entries().len();
        while self.groups.len() > GROUPS_MAX || self.ranked * nodes > NODES_MAX {
            let Some((_, oldest)) = self.by_use.first_key_value() else {
                return;
            };
            self.remove(*oldest);
        }
    }

    fn remove(&mut self, key: GroupKey) -> Option<CachedRanking> {
        let group = self.groups.remove(&key)?;
        self.by_use.remove(&group.used);
        self.ranked -= usize::from(group.ranking.is_some());
        Some(group)
    }
}
