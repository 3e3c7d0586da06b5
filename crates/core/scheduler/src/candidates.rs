//! Finds the candidate nodes for a group of identical tasks.
//!
//! There are two methods with the same result. A large group scans all feasible nodes once. A small
//! group walks the sorted ranking of its class (all tasks with the same requirements) and stops
//! when it has enough nodes.
//!
//! Nodes that run the group's service, or a service that its affinities match, rank differently for
//! the group than for its class. These *exceptions* are evaluated separately. A recurring group
//! with many exceptions gets its own ranking in the [`RankingCache`].

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use cluster_state::State;
use types::entropy::SeededEntropy;
use types::options::Strategy;
use types::{Entropy, GenericResource, NodeId, TaskId};

use crate::classes::Class;
use crate::failures::{Tally, penalty};
use crate::filter;
use crate::index::{NodeIndex, NodePos};
use crate::queue::GroupKey;
use crate::ranking::{LeafId, RankEntry, Ranking};
use crate::ranking_cache::RankingCache;
use crate::requirements::Load;
use crate::spread::{Candidate, Leaf, Order, Rank, Tree, order};

/// Visiting a node through the ranking costs about four times as much as in a sequential scan.
const RANKED_VISIT_COST: usize = 4;

/// The nodes that already have the task's image (its *holders*) are treated as exceptions if there
/// are at most this many, plus one per task. If there are more, a walk through the ranking soon
/// reaches enough holders anyway.
const HOLDERS_FEW: usize = 64;

/// Random draws per task before the search falls back to a full scan.
const DRAWS_PER_TASK_MAX: usize = 8;

/// The candidate search for one group.
pub(crate) struct Search<'a> {
    /// The cluster state that the plan is based on.
    pub(crate) view: &'a State,
    /// The group.
    pub(crate) key: GroupKey,
    /// The equivalence class of its tasks.
    pub(crate) class: &'a mut Class,
    /// The rankings of recurring groups.
    pub(crate) ranking_cache: &'a mut RankingCache,
    /// Recent failures of its spec, by node.
    pub(crate) failed: Option<&'a BTreeMap<NodeId, Tally>>,
    /// How nodes are ranked.
    pub(crate) strategy: Strategy,
    /// The seed of the `random` strategy.
    pub(crate) seed: u64,
    /// The nodes that report the image, if any.
    pub(crate) holders: Option<Arc<BTreeSet<NodePos>>>,
}

impl Search<'_> {
    /// Finds the candidates for `tasks` tasks, and arranges them by placement preference and rank.
    pub(crate) fn tree(&mut self, index: &mut NodeIndex, tasks: usize) -> Tree {
        let found = self.first_ranked(index, tasks);
        if !self.class.reqs.spread.is_empty() {
            let found = found.unwrap_or_else(|| self.all(index));
            return self.by_preference(index, found);
        }
        Tree::flat(found.unwrap_or_else(|| best(self.all(index), tasks)))
    }

    /// Charges one task to a candidate. Returns the node's new rank and the task's load, or `None`
    /// if the node is full.
    pub(crate) fn place(
        &self,
        index: &mut NodeIndex,
        (before, pos): Candidate,
    ) -> Option<(Rank, Load)> {
        let (reqs, service) = (&self.class.reqs, self.key.service);
        if !self.has_capacity(index, pos) || !self.is_below_max_replicas(index, pos) {
            return None;
        }
        let load = Load {
            nano_cpus: reqs.nano_cpus,
            memory_bytes: reqs.memory_bytes,
            ports: reqs.ports.clone(),
            generic: self.claim(index, pos),
            active: true,
            nominated: false,
            preemptible: service.map(|_| self.key.priority.0),
        };
        let service_tasks = index.charge(pos, service, &load);
        Some((self.rank(index, pos, service_tasks, before.order.0), load))
    }

    /// Ranks a node, if it has capacity.
    fn candidate(&self, index: &NodeIndex, pos: NodePos) -> Option<Candidate> {
        let service_tasks = index.service_tasks(self.key.service, pos);
        self.candidate_with_count(index, pos, service_tasks)
    }

    /// Like [`Self::candidate`], given the number of the service's active tasks on the node.
    fn candidate_with_count(
        &self,
        index: &NodeIndex,
        pos: NodePos,
        service_tasks: u32,
    ) -> Option<Candidate> {
        let limit = self.class.reqs.max_replicas;
        let below = limit == 0 || u64::from(service_tasks) < limit;
        let fits = below && self.has_capacity(index, pos);
        fits.then(|| (self.rank(index, pos, service_tasks, 0), pos))
    }

    /// Scans all feasible nodes. The service's task counts are also sorted by position, so one
    /// merge pass reads both.
    fn all(&self, index: &NodeIndex) -> Vec<Candidate> {
        let counts = index.service(self.key.service);
        let mut counts = counts.into_iter().flatten().peekable();
        let mut found = Vec::with_capacity(self.class.fitting().len());
        for pos in self.class.fitting() {
            while counts.next_if(|(at, _)| *at < pos).is_some() {}
            let here = counts.next_if(|(at, _)| *at == pos);
            let service_tasks = here.map_or(0, |(_, count)| *count);
            found.extend(self.candidate_with_count(index, *pos, service_tasks));
        }
        found
    }

    fn has_capacity(&self, index: &NodeIndex, pos: NodePos) -> bool {
        let entry = index.entry(pos);
        let fits = |node| filter::check_capacity(&self.class.reqs, node, &entry.usage).is_none();
        entry.node.as_deref().is_some_and(fits) && self.class.affinities.hold(index, self.view, pos)
    }

    fn is_below_max_replicas(&self, index: &NodeIndex, pos: NodePos) -> bool {
        let limit = self.class.reqs.max_replicas;
        limit == 0 || u64::from(index.service_tasks(self.key.service, pos)) < limit
    }

    fn rank(&self, index: &NodeIndex, pos: NodePos, service_tasks: u32, last_draw: u32) -> Rank {
        let entry = index.entry(pos);
        let weight = || {
            let node = entry.node.as_ref();
            node.map_or(0, |n| entry.usage.weight(&self.class.reqs, n))
        };
        let tasks = entry.usage.active;
        Rank {
            failures: penalty(self.failed, entry.id),
            misses: self.class.misses(pos, index, self.view),
            order: order(self.strategy, (service_tasks, tasks), weight, || {
                draw(self.seed, entry.id, last_draw)
            }),
            pulls: self.pulls(pos),
        }
    }

    fn pulls(&self, pos: NodePos) -> bool {
        let holders = self.holders.as_ref();
        holders.is_some_and(|positions| !positions.contains(&pos))
    }

    fn claim(&self, index: &NodeIndex, pos: NodePos) -> Vec<GenericResource> {
        let entry = index.entry(pos);
        let node = entry.node.as_ref();
        node.map_or_else(Vec::new, |n| entry.usage.claim(&self.class.reqs, n))
    }

    /// Returns the exceptions and the best `tasks` nodes of each branch; no other node can win.
    /// Nodes with a failure penalty do not count toward that number. Returns `None` if a full scan
    /// is cheaper.
    fn first_ranked(&mut self, index: &mut NodeIndex, tasks: usize) -> Option<Vec<Candidate>> {
        let visits = tasks.saturating_mul(self.class.leaf_count() as usize);
        let left = (self.class.fitting().len() / RANKED_VISIT_COST).checked_sub(visits + 1)?;
        match self.exceptions(index, tasks, left) {
            Some(exceptions) if self.class.affinities.requires_match() => {
                Some(self.rank_exceptions(index, &exceptions))
            }
            Some(exceptions) => {
                self.class.rank(self.strategy, index);
                self.by_ranking(index, self.class.ranking()?, tasks, &exceptions)
            }
            None => {
                let mut ranking = self.ranking_cache.take(self.key, index, left)?;
                Ranking::refresh(&mut ranking, self.strategy, index, |pos, index| {
                    self.rank_entry(index, pos)
                });
                let ranking = ranking?;
                let exceptions = self.few_holders(tasks).cloned().unwrap_or_default();
                let found = self.by_ranking(index, &ranking, tasks, &exceptions);
                self.ranking_cache.put(self.key, ranking, index);
                found
            }
        }
    }

    /// Returns the nodes that rank differently for the group than for its class, or `None` if they
    /// are unknown or exceed `limit`.
    fn exceptions(
        &self,
        index: &NodeIndex,
        tasks: usize,
        limit: usize,
    ) -> Option<BTreeSet<NodePos>> {
        let own = self.strategy == Strategy::Spread || self.class.reqs.max_replicas > 0;
        let own = own.then_some(self.key.service);
        let named = self.class.affinities.services()?.map(Some);
        let mut left = limit;
        let mut exceptions = BTreeSet::new();
        for service in own.into_iter().chain(named) {
            let positions = index.service(service);
            left = left.checked_sub(positions.map_or(0, BTreeMap::len))?;
            exceptions.extend(positions.into_iter().flat_map(BTreeMap::keys));
        }
        if let Some(holders) = self.few_holders(tasks) {
            exceptions.extend(holders.iter());
        }
        Some(exceptions)
    }

    /// Returns a node's entry in the group's own ranking, if the node can take a task.
    fn rank_entry(&self, index: &NodeIndex, pos: NodePos) -> Option<RankEntry> {
        if !self.class.fits(pos) {
            return None;
        }
        let (rank, _) = self.candidate(index, pos)?;
        let order = match self.strategy {
            Strategy::Random => (0, 0),
            Strategy::Spread | Strategy::Binpack => rank.order,
        };
        Some(RankEntry {
            leaf: self.class.leaf(pos)?,
            misses: u8::try_from(rank.misses).unwrap_or(u8::MAX),
            order,
            pos,
        })
    }

    /// Ranks the exceptions that can take a task.
    fn rank_exceptions(&self, index: &NodeIndex, exceptions: &BTreeSet<NodePos>) -> Vec<Candidate> {
        let fitting = exceptions.iter().filter(|pos| self.class.fits(**pos));
        fitting.filter_map(|pos| self.candidate(index, *pos)).collect()
    }

    /// Returns the exceptions and the best other nodes of each branch, or `None` if random draws
    /// find too few.
    fn by_ranking(
        &self,
        index: &NodeIndex,
        ranking: &Ranking,
        tasks: usize,
        exceptions: &BTreeSet<NodePos>,
    ) -> Option<Vec<Candidate>> {
        let mut found = self.rank_exceptions(index, exceptions);
        let by_image = self.holders.is_some() && self.few_holders(tasks).is_none();
        let mut entropy = SeededEntropy::new(self.seed);
        for leaf in 0..self.class.leaf_count() {
            let more = match self.strategy {
                Strategy::Random => self.draw_candidates(
                    index,
                    ranking.lists(leaf),
                    tasks,
                    exceptions,
                    &mut entropy,
                )?,
                Strategy::Spread | Strategy::Binpack => {
                    let stop = StopCondition::new(tasks, by_image);
                    self.sorted(index, ranking.sorted(leaf), stop, exceptions)
                }
            };
            found.extend(more);
        }
        Some(found)
    }

    /// Returns the nodes that have the image, if they are few enough to treat as exceptions.
    fn few_holders(&self, tasks: usize) -> Option<&BTreeSet<NodePos>> {
        let holders = self.holders.as_deref();
        holders.filter(|h| h.len() <= tasks + HOLDERS_FEW)
    }

    /// Collects candidates in ranking order, skipping the exceptions, until `stop` is reached.
    fn sorted<'f>(
        &self,
        index: &NodeIndex,
        ranking: impl Iterator<Item = &'f RankEntry>,
        mut stop: StopCondition,
        exceptions: &BTreeSet<NodePos>,
    ) -> Vec<Candidate> {
        let mut found = Vec::new();
        for entry in ranking {
            let level = (entry.misses, entry.order);
            if stop.is_reached(level) {
                break;
            }
            if exceptions.contains(&entry.pos) {
                continue;
            }
            if let Some(candidate) = self.candidate(index, entry.pos) {
                stop.count(level, candidate.0);
                found.push(candidate);
            }
        }
        found
    }

    /// Draws random nodes until there is one per task, or returns `None` after too many draws.
    /// Nodes that satisfy more soft expressions are used up first.
    fn draw_candidates<'f>(
        &self,
        index: &NodeIndex,
        lists: impl Iterator<Item = &'f [NodePos]>,
        tasks: usize,
        exceptions: &BTreeSet<NodePos>,
        entropy: &mut SeededEntropy,
    ) -> Option<Vec<Candidate>> {
        let mut found = Vec::new();
        let mut good = 0;
        let mut visit = |pos: NodePos, found: &mut Vec<Candidate>| {
            let open = !exceptions.contains(&pos);
            if let Some(candidate) = open.then(|| self.candidate(index, pos)).flatten() {
                good += usize::from(candidate.0.failures == 0);
                found.push(candidate);
            }
            good >= tasks
        };
        for positions in lists {
            if positions.len() <= tasks.saturating_mul(DRAWS_PER_TASK_MAX) {
                if positions.iter().fold(false, |_, pos| visit(*pos, &mut found)) {
                    break;
                }
                continue;
            }
            let mut seen = BTreeSet::new();
            let mut draws = tasks * DRAWS_PER_TASK_MAX;
            loop {
                let at = usize::try_from(entropy.below(positions.len() as u64)).ok()?;
                if seen.insert(at) && visit(positions[at], &mut found) {
                    return Some(found);
                }
                draws = draws.checked_sub(1)?;
            }
        }
        Some(found)
    }

    /// Groups candidates by branch. The service's tasks on full nodes also count for their branch.
    fn by_preference(&self, index: &NodeIndex, candidates: Vec<Candidate>) -> Tree {
        let mut leaves: BTreeMap<LeafId, Leaf> = BTreeMap::new();
        for candidate in candidates {
            if let Some(leaf) = self.class.leaf(candidate.1) {
                leaves.entry(leaf).or_default().candidates.push(candidate);
            }
        }
        for (pos, tasks) in index.service(self.key.service).into_iter().flatten() {
            if let Some(leaf) = self.class.leaf(*pos) {
                leaves.entry(leaf).or_default().tasks += u64::from(*tasks);
            }
        }
        let paths = self.class.paths().iter();
        let leaves = paths.filter_map(|(path, id)| Some((path.clone(), leaves.remove(id)?)));
        Tree::new(leaves.collect(), self.class.reqs.spread.len())
    }
}

/// The sort key of a class's ranking: unsatisfied soft expressions, then the strategy's order.
type Level = (u8, Order);

/// Decides when a walk through the ranking can stop.
struct StopCondition {
    tasks: usize,
    /// Whether the image breaks ties. If so, the walk continues through a level until enough of its
    /// nodes have the image.
    by_image: bool,
    good: usize,
    /// The level at which the walk had found one node without a failure penalty for each task.
    boundary: Option<Level>,
    /// The number of counted nodes that no later node can outrank: all nodes of earlier levels, and
    /// the nodes of the current level that have the image.
    sure: usize,
    /// The level of the node counted last.
    last: Option<Level>,
}

impl StopCondition {
    fn new(tasks: usize, by_image: bool) -> Self {
        Self { tasks, by_image, good: 0, boundary: None, sure: 0, last: None }
    }

    /// Whether no node of this level or a later one can be among the best.
    fn is_reached(&self, level: Level) -> bool {
        let full = self.good >= self.tasks;
        full && (!self.by_image || self.sure >= self.tasks || self.boundary != Some(level))
    }

    fn count(&mut self, level: Level, rank: Rank) {
        if rank.failures > 0 {
            return;
        }
        if self.last != Some(level) {
            self.last = Some(level);
            self.sure = self.good;
        }
        self.good += 1;
        self.sure += usize::from(!rank.pulls);
        if self.good >= self.tasks && self.boundary.is_none() {
            self.boundary = Some(level);
        }
    }
}

/// Returns a node's next score for the `random` strategy: its previous score `before` (initially 0)
/// plus a random interval. The node with the lowest score gets the task.
///
/// Intervals are exponentially distributed (piecewise linear between powers of two). That
/// distribution is memoryless, so every node is equally likely to be next.
pub(crate) fn draw(seed: u64, node: NodeId, before: u32) -> u32 {
    let bytes = node.to_bytes();
    let (high, low) = bytes.split_at(8);
    let word = |half: &[u8]| half.iter().fold(0u64, |word, b| (word << 8) | u64::from(*b));
    let mixed = seed ^ word(high).rotate_left(17) ^ word(low) ^ (u64::from(before) << 32);
    let drawn = SeededEntropy::new(mixed).next_u64() | 1;
    let zeros = drawn.leading_zeros();
    let rest = (drawn << zeros << 1) >> 48;
    let pause = (zeros << 16) + (0xffff - u32::try_from(rest).unwrap_or(0));
    before.saturating_add(pause)
}

/// Derives a group's random seed from the ID of its first task.
pub(crate) fn seed_of(first: Option<&TaskId>) -> u64 {
    let id = first.map_or(0, |id| id.get());
    u64::try_from((id >> 64) ^ (id & u128::from(u64::MAX))).unwrap_or(0)
}

/// Keeps the best `tasks` candidates. Each can take at least one task, so no worse one is needed.
fn best(mut candidates: Vec<Candidate>, tasks: usize) -> Vec<Candidate> {
    if (1..candidates.len()).contains(&tasks) {
        candidates.select_nth_unstable(tasks);
        candidates.truncate(tasks);
    }
    candidates
}
