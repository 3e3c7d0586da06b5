//! Equivalence classes: tasks with identical requirements share their filter results.
//!
//! The node filters run once per class and node, and again only when the node changes.
//!
//! A class also owns the [`Ranking`] of its nodes, and remembers why its groups are
//! [`Unschedulable`]. See "Index" in `design/scheduling.md`.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use cluster_state::State;
use types::options::Strategy;
use types::service::Endpoint;
use types::{Service, ServiceId, ServiceSpec, Task, Timestamp};

use crate::filter::{self, Constraints, Counts, Filter};
use crate::index::{Entry, NodeIndex, NodePos};
use crate::queue::GroupKey;
#[cfg(test)]
use crate::ranking::Content;
use crate::ranking::{LeafId, RankEntry, Ranking};
use crate::requirements::Requirements;
use crate::resolved_affinities::ResolvedAffinities;
use crate::spread::{Order, branch_path};

/// The maximum number of idle classes (classes without pending tasks). They stay cached because a
/// restart of a task needs its class again. At 100,000 nodes, 64 classes take 32 MiB.
const IDLE_CLASSES_MAX: usize = 64;

/// The number of recent idle classes that also keep their ranking: 5 MiB each at 100,000 nodes.
const IDLE_RANKINGS_MAX: usize = 8;

/// The placeholder in `Class::leaves` for an index position that has no node.
const NO_LEAF: LeafId = LeafId::MAX;

/// Identifies a class. IDs are not reused.
pub(crate) type ClassId = u32;

/// The result of filtering a node.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Verdict {
    /// The position is vacant.
    Absent,
    /// The node passes.
    Fits,
    /// The first filter that rejects the node.
    Fails(Filter),
}

/// Tasks with identical requirements.
#[derive(Debug)]
pub(crate) struct Class {
    /// Their requirements.
    pub(crate) requirements: Requirements,
    constraints: Constraints,
    /// Affinities to what runs on a node.
    pub(crate) affinities: ResolvedAffinities,
    /// For each node position, the number of soft constraints and soft image affinities that the
    /// node does not satisfy. Empty if the class has no such expressions.
    misses: Vec<u8>,
    /// The number of pending tasks.
    tasks: usize,
    /// The verdict of the node filters for each position.
    verdicts: Vec<Verdict>,
    fitting: Vec<NodePos>,
    /// The branch of each node, if there are placement preferences.
    leaves: Vec<LeafId>,
    /// The branches that have or once had a node.
    paths: BTreeMap<Vec<String>, LeafId>,
    ranking: Option<Ranking>,
    /// Whether the node filters have run. They first run when the class is scheduled.
    is_evaluated: bool,
    /// The unschedulable groups, if any.
    pub(crate) waiting: Option<Unschedulable>,
}

/// The groups of a class that fit on no node.
#[derive(Debug, Default)]
pub(crate) struct Unschedulable {
    /// The groups.
    pub(crate) groups: BTreeSet<GroupKey>,
    /// The latest verdict of all filters, per position.
    pub(crate) verdicts: Vec<Verdict>,
    /// When the pending reason was last computed.
    pub(crate) reported_at: Timestamp,
    /// Whether the pending reason has changed since `reported_at`.
    pub(crate) stale: bool,
}

/// All classes with pending tasks, and a cache of recently used ones.
#[derive(Debug, Default)]
pub(crate) struct Classes {
    ids: BTreeMap<Arc<Requirements>, ClassId>,
    classes: BTreeMap<ClassId, Class>,
    /// Idle classes, longest idle first.
    idle: Vec<ClassId>,
    /// Classes with affinities to what runs on nodes.
    with_affinities: BTreeSet<ClassId>,
    next: ClassId,
    last: Option<Recent>,
}

/// The most recent class lookup. Consecutive tasks usually share a spec, so comparing pointers
/// avoids computing their requirements.
#[derive(Debug)]
struct Recent {
    spec: Arc<ServiceSpec>,
    endpoint: Option<Arc<Endpoint>>,
    log_driver: Option<Arc<types::Driver>>,
    id: ClassId,
}

impl Class {
    fn new(requirements: Requirements) -> Self {
        let constraints = filter::parse_constraints(&requirements);
        Self {
            affinities: ResolvedAffinities::of(constraints.affinities.as_ref()),
            constraints,
            misses: Vec::new(),
            requirements,
            tasks: 0,
            verdicts: Vec::new(),
            fitting: Vec::new(),
            leaves: Vec::new(),
            paths: BTreeMap::new(),
            ranking: None,
            is_evaluated: false,
            waiting: None,
        }
    }

    /// Returns the sorted positions of the nodes that pass the node filters.
    pub(crate) fn fitting(&self) -> &[NodePos] {
        &self.fitting
    }

    /// Whether a node passes the node filters.
    pub(crate) fn fits(&self, pos: NodePos) -> bool {
        self.verdicts.get(pos as usize) == Some(&Verdict::Fits)
    }

    /// Returns the verdict on a node, including the filters that depend on its tasks.
    pub(crate) fn verdict(&self, pos: NodePos, index: &NodeIndex, view: &State) -> Verdict {
        let entry = index.entry(pos);
        let (Some(node_verdict), Some(node)) = (self.verdicts.get(pos as usize), &entry.node)
        else {
            return Verdict::Absent;
        };
        if *node_verdict != Verdict::Fits {
            return *node_verdict;
        }

        if !self.affinities.hold(index, view, pos) {
            return Verdict::Fails(Filter::Affinity);
        }
        filter::check_capacity(&self.requirements, node, &entry.usage)
            .map_or(Verdict::Fits, Verdict::Fails)
    }

    /// Returns [`Class::verdict`] for every position.
    pub(crate) fn verdicts(&self, index: &NodeIndex, view: &State) -> Vec<Verdict> {
        index.entries().map(|(pos, _)| self.verdict(pos, index, view)).collect()
    }

    /// Counts the soft expressions that a node does not satisfy.
    pub(crate) fn misses(&self, pos: NodePos, index: &NodeIndex, view: &State) -> u32 {
        let of_node = self.misses.get(pos as usize).copied().map_or(0, u32::from);
        of_node + self.affinities.misses(index, view, pos)
    }

    /// Returns the branches of the placement preferences that have or once had a node.
    pub(crate) fn paths(&self) -> &BTreeMap<Vec<String>, LeafId> {
        &self.paths
    }

    /// How many branches there are.
    pub(crate) fn leaf_count(&self) -> LeafId {
        let paths = LeafId::try_from(self.paths.len()).unwrap_or(NO_LEAF);
        paths.max(1)
    }

    /// Returns the branch of a node, or `None` for a vacant position.
    pub(crate) fn leaf(&self, pos: NodePos) -> Option<LeafId> {
        if self.requirements.spread.is_empty() {
            return Some(0);
        }
        let leaf = self.leaves.get(pos as usize).copied();
        leaf.filter(|leaf| *leaf != NO_LEAF)
    }

    /// Brings the ranking up to date.
    pub(crate) fn refresh_ranking(&mut self, strategy: Strategy, index: &mut NodeIndex) {
        let previous = self.ranking.take();
        let rank_entry = |pos, index: &NodeIndex| self.rank_entry(pos, strategy, index);
        self.ranking = Some(Ranking::refresh(previous, strategy, index, rank_entry));
    }

    /// Returns the ranking as of the last [`Class::refresh_ranking`].
    pub(crate) fn ranking(&self) -> Option<&Ranking> {
        self.ranking.as_ref()
    }

    #[cfg(test)]
    pub(crate) fn assert_ranking_is_right(&mut self, index: &mut NodeIndex) {
        let Some(strategy) = self.ranking.as_ref().map(Ranking::strategy) else {
            return;
        };
        let kept = self.ranked(strategy, index);
        self.ranking = None;
        assert_eq!(kept, self.ranked(strategy, index));
    }

    #[cfg(test)]
    fn ranked(&mut self, strategy: Strategy, index: &mut NodeIndex) -> Option<Content> {
        self.refresh_ranking(strategy, index);
        self.ranking.as_ref().map(Ranking::content)
    }

    /// Returns a node's entry in the ranking, if the node has capacity.
    fn rank_entry(&self, pos: NodePos, strategy: Strategy, index: &NodeIndex) -> Option<RankEntry> {
        if !self.fits(pos) {
            return None;
        }
        let entry = index.entry(pos);
        let node = entry.node.as_deref()?;
        if filter::check_capacity(&self.requirements, node, &entry.usage).is_some() {
            return None;
        }

        let weight = || entry.usage.weight(&self.requirements);
        Some(RankEntry {
            leaf: self.leaf(pos)?,
            misses: self.misses.get(pos as usize).copied().unwrap_or(0),
            order: Order::new(strategy, 0, entry.usage.active, weight, || 0),
            pos,
        })
    }

    fn check(&self, entry: &Entry) -> Verdict {
        let Some(node) = &entry.node else {
            return Verdict::Absent;
        };
        match filter::check_node(&self.requirements, &self.constraints, node) {
            None => Verdict::Fits,
            Some(failed) => Verdict::Fails(failed),
        }
    }

    fn filter_all(&mut self, index: &NodeIndex) {
        self.verdicts = index.entries().map(|(_, entry)| self.check(entry)).collect();
        self.fitting = (0..)
            .zip(&self.verdicts)
            .filter(|(_, verdict)| **verdict == Verdict::Fits)
            .map(|(pos, _)| pos)
            .collect();

        if self.constraints.has_soft_expressions() {
            self.misses = index.entries().map(|(_, entry)| self.node_misses(entry)).collect();
        }
        if !self.requirements.spread.is_empty() {
            self.leaves = index.entries().map(|(_, entry)| self.leaf_of(entry)).collect();
        }
        self.is_evaluated = true;
    }

    fn node_misses(&self, entry: &Entry) -> u8 {
        entry.node.as_ref().map_or(0, |node| self.constraints.misses(node))
    }

    /// The branch that a node belongs to.
    fn leaf_of(&mut self, entry: &Entry) -> LeafId {
        let Some(node) = &entry.node else {
            return NO_LEAF;
        };
        let next_id = LeafId::try_from(self.paths.len()).unwrap_or(NO_LEAF);
        *self.paths.entry(branch_path(&self.requirements.spread, node)).or_insert(next_id)
    }

    fn filter_node(&mut self, pos: NodePos, entry: &Entry) {
        let verdict = self.check(entry);
        let offset = pos as usize;
        if self.verdicts.len() <= offset {
            self.verdicts.resize(offset + 1, Verdict::Absent);
        }
        self.verdicts[offset] = verdict;

        if self.constraints.has_soft_expressions() {
            self.misses.resize(self.verdicts.len().max(self.misses.len()), 0);
            self.misses[offset] = self.node_misses(entry);
        }
        if !self.requirements.spread.is_empty() {
            let leaf = self.leaf_of(entry);
            self.leaves.resize(self.verdicts.len(), NO_LEAF);
            self.leaves[offset] = leaf;
        }

        match self.fitting.binary_search(&pos) {
            Err(gap) if verdict == Verdict::Fits => self.fitting.insert(gap, pos),
            Ok(listed) if verdict != Verdict::Fits => {
                self.fitting.remove(listed);
            }
            _ => {}
        }
    }
}

impl Unschedulable {
    /// Records the verdict on a node, and returns whether it changed.
    pub(crate) fn record_verdict(&mut self, pos: NodePos, verdict: Verdict) -> bool {
        let offset = pos as usize;
        if self.verdicts.len() <= offset {
            self.verdicts.resize(offset + 1, Verdict::Absent);
        }
        std::mem::replace(&mut self.verdicts[offset], verdict) != verdict
    }

    /// Counts the nodes that each filter rejects. The verdicts cover every filter except the
    /// replica limit, so that limit must be what excludes a node whose verdict is `Fits`.
    pub(crate) fn counts(&self) -> Counts {
        let mut counts = Counts::default();
        for verdict in &self.verdicts {
            match verdict {
                Verdict::Absent => {}
                Verdict::Fits => counts.add(Filter::MaxReplicas, 1),
                Verdict::Fails(filter) => counts.add(*filter, 1),
            }
        }
        counts
    }
}

impl Classes {
    /// Adds a pending task to its class, which is created if necessary.
    pub(crate) fn enter(&mut self, task: &Task) -> ClassId {
        let id = self.id_of(task);
        let class = self.classes.get_mut(&id).expect("a named class is kept");
        if class.tasks == 0 {
            self.idle.retain(|other| *other != id);
        }
        class.tasks += 1;
        id
    }

    /// Removes a pending task from a class. An empty class stays cached for a while.
    pub(crate) fn leave(&mut self, id: ClassId) {
        let Some(class) = self.classes.get_mut(&id) else {
            return;
        };
        class.tasks -= 1;
        if class.tasks > 0 {
            return;
        }

        debug_assert!(!self.idle.contains(&id), "a class with tasks is not idle");
        class.waiting = None;
        self.idle.push(id);

        // As an idle class ages, it first loses its ranking, and is then evicted.
        let aged = self.idle.iter().rev().nth(IDLE_RANKINGS_MAX);
        if let Some(class) = aged.and_then(|id| self.classes.get_mut(id)) {
            class.ranking = None;
        }
        if self.idle.len() > IDLE_CLASSES_MAX {
            let oldest = self.idle.remove(0);
            self.with_affinities.remove(&oldest);
            if let Some(class) = self.classes.remove(&oldest) {
                self.ids.remove(&class.requirements);
            }
            self.last = None;
        }
    }

    /// Returns the ID of a task's class, creating the class if necessary. Does not add the task.
    pub(crate) fn id_of(&mut self, task: &Task) -> ClassId {
        // The comparison with the recent task does not cover network attachments.
        let is_cacheable = task.networks.is_empty();
        if is_cacheable
            && let Some(recent) = &self.last
            && recent.is_like(task)
        {
            return recent.id;
        }

        let requirements = Requirements::of(task);
        let id = match self.ids.get(&requirements) {
            Some(id) => *id,
            None => self.add(requirements),
        };

        if is_cacheable {
            self.last = Some(Recent {
                spec: task.service_spec.clone(),
                endpoint: task.endpoint.clone(),
                log_driver: task.log_driver.clone(),
                id,
            });
        }
        id
    }

    /// Returns a class, after filtering all nodes if this is its first use.
    pub(crate) fn get_evaluated(
        &mut self,
        id: ClassId,
        index: &NodeIndex,
        view: &State,
    ) -> Option<&mut Class> {
        let class = self.classes.get_mut(&id)?;
        if !class.is_evaluated {
            class.filter_all(index);
            class.affinities.resolve(view);
        }
        debug_assert!(
            class.verdicts.len() <= index.entries().len(),
            "verdicts are about places that exist"
        );
        Some(class)
    }

    /// Iterates over all classes.
    #[cfg(test)]
    pub(crate) fn iter_mut(&mut self) -> impl Iterator<Item = &mut Class> {
        self.classes.values_mut()
    }

    /// Returns a class, unless it was evicted.
    pub(crate) fn get_mut(&mut self, id: ClassId) -> Option<&mut Class> {
        self.classes.get_mut(&id)
    }

    /// Filters a changed node again for every class.
    pub(crate) fn node_changed(&mut self, pos: NodePos, entry: &Entry) {
        for class in self.classes.values_mut().filter(|class| class.is_evaluated) {
            class.filter_node(pos, entry);
        }
    }

    /// Applies a service change, and returns the classes whose affinities now match different
    /// services.
    pub(crate) fn service_changed(&mut self, id: ServiceId, new: Option<&Service>) -> Vec<ClassId> {
        let mut affected = Vec::new();
        for class_id in &self.with_affinities {
            let class = self.classes.get_mut(class_id).filter(|class| class.is_evaluated);
            if class.is_some_and(|class| class.affinities.service_changed(id, new)) {
                affected.push(*class_id);
            }
        }
        affected
    }

    /// Returns the classes with hard affinities to individual tasks.
    pub(crate) fn serial_classes(&self) -> BTreeSet<ClassId> {
        let with_affinities = self.with_affinities.iter().copied();
        with_affinities
            .filter(|id| self.classes.get(id).is_some_and(|class| class.affinities.is_serial()))
            .collect()
    }

    fn add(&mut self, requirements: Requirements) -> ClassId {
        let id = self.next;
        self.next += 1;
        self.ids.insert(Arc::new(requirements.clone()), id);

        let class = Class::new(requirements);
        if !class.affinities.is_empty() {
            self.with_affinities.insert(id);
        }
        self.classes.insert(id, class);
        debug_assert_eq!(
            self.ids.len(),
            self.classes.len(),
            "one class for each set of requirements"
        );
        // Start as idle, so that a class that never gets a task is evicted too.
        self.idle.push(id);
        id
    }
}

impl Recent {
    fn is_like(&self, task: &Task) -> bool {
        let same_endpoint = match (&self.endpoint, &task.endpoint) {
            (None, None) => true,
            (Some(a), Some(b)) => Arc::ptr_eq(a, b),
            _ => false,
        };
        same_endpoint
            && Arc::ptr_eq(&self.spec, &task.service_spec)
            && self.log_driver == task.log_driver
    }
}
