//! Plans the moves that spread services evenly after nodes have joined or gained capacity.
//!
//! The planner is a pure function that uses the scheduler's filters and ranking. A task moves only
//! to the node that the scheduler would pick now, and only if that node ranks strictly better.
//!
//! Each move lowers the sum of the squared task counts of its service (per branch, then per node),
//! or else that of all tasks. Planning therefore terminates, and a second plan is empty. The
//! orchestrator decides when to carry out the moves.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use cluster_state::State;
use constraint::affinity;
use types::options::Strategy;
use types::{Node, NodeId, Service, ServiceId, ServiceMode, Task, TaskId, TaskState, Timestamp};

use crate::affinities;
use crate::failures::{Failures, Tally, penalty};
use crate::filter;
use crate::index::occupied;
use crate::requirements::{Load, Requirements};
use crate::spread::path;
use crate::usage::NodeUsage;

/// The scope of a rebalance.
#[derive(Debug, Clone)]
pub struct Scope {
    /// The services to balance, or `None` for all.
    pub services: Option<BTreeSet<ServiceId>>,
    /// Whether to also balance the total number of tasks per node.
    pub overall: bool,
    /// The maximum number of moves.
    pub moves_max: usize,
}

/// A task that would be better placed elsewhere.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Move {
    /// The task to replace.
    pub task: TaskId,
    /// Its service.
    pub service: ServiceId,
    /// Its slot.
    pub slot: u64,
    /// Where it runs.
    pub from: NodeId,
    /// The node that the scheduler would currently pick for the replacement.
    pub to: NodeId,
    /// The imbalance that the move reduces.
    pub cause: MoveCause,
}

impl Move {
    /// Formats the cause: `node-3 runs 9 of 12 tasks of web, node-5, joined 2m ago, runs none`.
    pub fn reason(&self, view: &State, now: Timestamp) -> String {
        let service = view.services().get(self.service);
        let service = service.map_or("its service", |s| &s.spec.annotations.name);
        let joined = view.nodes().get(self.to).map(|n| n.meta.created_at);
        let joined = joined.and_then(|at| recent(now.since(at)));
        let joined = joined.map_or_else(String::new, |ago| format!(", joined {ago} ago,"));
        let (from, to) = (view.node_name(self.from), view.node_name(self.to));
        match &self.cause {
            MoveCause::Service { from: n, to: m, all } => {
                let m = none_or(*m);
                format!("{from} runs {n} of {all} tasks of {service}, {to}{joined} runs {m}")
            }
            MoveCause::SoftExpressions { from: n, to: m } => format!(
                "{n} soft expressions of {service} do not hold on {from}, {m} on {to}{joined}"
            ),
            MoveCause::Nodes { from: n, to: m } => {
                let m = none_or(*m);
                format!("{from} runs {n} tasks in all, {to}{joined} runs {m}")
            }
            MoveCause::Branch { from: (old, n), to: (new, m) } => {
                let m = none_or(*m);
                format!(
                    "{n} tasks of {service} are spread to {old:?} (as {from}), \
                     {m} to {new:?} (as {to}{joined})"
                )
            }
        }
    }
}

fn none_or(count: u64) -> String {
    match count {
        0 => "none".to_owned(),
        n => n.to_string(),
    }
}

/// Formats a duration in its largest unit, or returns `None` if it is a day or more.
fn recent(span: Duration) -> Option<String> {
    match span.as_secs() {
        s @ 0..60 => Some(format!("{s}s")),
        s @ 60..3_600 => Some(format!("{}m", s / 60)),
        s @ 3_600..86_400 => Some(format!("{}h", s / 3_600)),
        _ => None,
    }
}

/// The imbalance that a move reduces, with the counts before the move.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum MoveCause {
    /// A preference to spread over the values of a label.
    Branch {
        /// The source node's label value, and the number of the service's tasks on nodes with it.
        from: (String, u64),
        /// The target node's label value, and the number of the service's tasks on nodes with it.
        to: (String, u64),
    },
    /// The number of unsatisfied soft expressions on the two nodes.
    SoftExpressions {
        /// The count on the source node.
        from: u64,
        /// The count on the target node.
        to: u64,
    },
    /// Tasks of the service on the two nodes, and how many there are in all.
    Service {
        /// The count on the source node.
        from: u64,
        /// The count on the target node.
        to: u64,
        /// On all nodes.
        all: u64,
    },
    /// All tasks on the two nodes.
    Nodes {
        /// The count on the source node.
        from: u64,
        /// The count on the target node.
        to: u64,
    },
}

/// The reason why a service is not rebalanced.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum SkipReason {
    /// It is a global service or a job.
    Mode,
    /// Its strategy is not `spread`.
    Strategy(Strategy),
    /// An update is under way or waits for the user.
    Update,
    /// It has an affinity to tasks or services, or is the target of one. The planner cannot predict
    /// how such moves interact.
    Affinity,
    /// Its tasks stay with their volumes.
    Volumes,
}

/// The result of planning a rebalance.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct RebalancePlan {
    /// Moves, in the order in which they are made.
    pub moves: Vec<Move>,
    /// Services in scope that are left as they are.
    pub skipped: Vec<(ServiceId, SkipReason)>,
    /// Whether [`Scope::moves_max`] cut the list short.
    pub more: bool,
}

/// Plans moves, considering only the failures of tasks that are still in the cluster state.
pub fn plan(view: &State, scope: &Scope, now: Timestamp) -> RebalancePlan {
    plan_with_failures(view, scope, &Failures::new(view, now))
}

/// Plans moves with the same failure history as the scheduler, which includes deleted tasks.
/// Without it, the scheduler could put a moved task back on its old node indefinitely.
pub fn plan_with_failures(view: &State, scope: &Scope, failures: &Failures) -> RebalancePlan {
    let mut result = RebalancePlan::default();
    let mut services = Vec::new();
    let in_scope = |s: &Service| scope.services.as_ref().is_none_or(|all| all.contains(&s.id));
    let with_affinity = with_affinity(view);
    for service in view.services().iter().filter(|s| in_scope(s)) {
        let resolved = with_affinity.contains(&service.id).then_some(SkipReason::Affinity);
        match skip(view, service).or(resolved) {
            Some(skip) => result.skipped.push((service.id, skip)),
            None => services.push(service),
        }
    }
    if services.is_empty() {
        return result;
    }
    let mut node_loads = NodeLoads::new(view, failures);
    services.iter().for_each(|s| node_loads.project(s));
    let mut moves = Moves::default();
    result.more = node_loads.balance_all(&services, scope, &mut moves);
    moves.list.retain(|m| m.from != m.to);
    result.moves = moves.list;
    result
}

fn skip(view: &State, service: &Service) -> Option<SkipReason> {
    let ServiceMode::Replicated { .. } = service.spec.mode else {
        return Some(SkipReason::Mode);
    };
    if volume_claims::follows_data(&service.spec)
        || volume_claims::has_image_volumes(view, &service.spec)
    {
        return Some(SkipReason::Volumes);
    }
    if types::shared_network::Role::of(&service.spec).is_some() {
        return Some(SkipReason::Affinity);
    }
    let of_cluster = || view.cluster().map(|c| c.spec.options.strategy);
    let own = service.spec.options.strategy;
    let strategy = own.or_else(of_cluster).unwrap_or_default();
    if strategy != Strategy::Spread {
        return Some(SkipReason::Strategy(strategy));
    }
    let status = service.update_status.as_ref();
    let updates = status.is_some_and(|s| !s.state.is_over());
    updates.then_some(SkipReason::Update)
}

/// Services with affinities to what runs on a node, and those that such affinities name.
fn with_affinity(view: &State) -> BTreeSet<ServiceId> {
    let mut with_affinity = BTreeSet::new();
    for service in view.services().iter() {
        let own = service.spec.options.affinities.iter();
        let own = own.filter_map(|text| affinity::parse(text).ok());
        for affinity in own.filter(|a| !a.is_static()) {
            with_affinity.insert(service.id);
            with_affinity.extend(affinities::services(&affinity, view));
            if affinity.selects_tasks() {
                let named = view.tasks().iter().filter(|t| affinity.matches_task(t));
                with_affinity.extend(named.filter_map(|t| t.service_id));
            }
        }
    }
    with_affinity
}

/// The index of a node in `NodeLoads::nodes`.
type NodePos = usize;

/// The projected usage of all nodes.
struct NodeLoads<'a> {
    view: &'a State,
    failures: &'a Failures,
    nodes: Vec<(&'a Arc<Node>, NodeUsage)>,
    positions: BTreeMap<NodeId, NodePos>,
    /// Tasks of each service on each node.
    here: BTreeMap<ServiceId, BTreeMap<NodePos, u64>>,
    /// The new node and load of each moved task.
    moved: BTreeMap<TaskId, (NodePos, Load)>,
}

/// The tasks of one service, and where they could be.
struct ServiceTasks<'a> {
    service: ServiceId,
    reqs: Requirements,
    /// The nodes that pass the node filters and have no failure penalty.
    fitting: Vec<NodePos>,
    /// The branch of each node.
    paths: Vec<Vec<String>>,
    /// Soft expressions that do not hold on each node.
    misses: Vec<u64>,
    /// Tasks that may move, by node.
    movable: BTreeMap<NodePos, Vec<&'a Arc<Task>>>,
    /// Tasks that wait for a node.
    waiting: Vec<&'a Arc<Task>>,
}

/// The criteria by which two nodes are compared.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Depth {
    /// Only the criteria of the service: its tasks per branch and node, and its soft expressions.
    Service,
    /// The criteria of the service, then the total number of tasks on each node.
    Nodes,
}

/// A move under consideration.
#[derive(Debug, Clone, Copy)]
struct CandidateMove {
    /// The index of the first criterion in which the two nodes differ. The order is: each placement
    /// preference, soft expressions, the service's tasks, all tasks.
    level: usize,
    /// The target node's advantage in that criterion.
    gain: Reverse<u64>,
    from: NodePos,
    to: NodePos,
}

/// The moves so far. A task that moves twice keeps its first cause and its last target.
#[derive(Default)]
struct Moves {
    list: Vec<Move>,
    positions: BTreeMap<TaskId, usize>,
    made: usize,
}

/// Tasks of a service in each branch, by the path to it.
type Branches<'c> = BTreeMap<&'c [String], u64>;

// === impl Moves ===

impl Moves {
    fn add(&mut self, done: Move) {
        self.made += 1;
        match self.positions.get(&done.task) {
            Some(at) => self.list[*at].to = done.to,
            None => {
                self.positions.insert(done.task, self.list.len());
                self.list.push(done);
            }
        }
    }
}

// === impl NodeLoads ===

impl<'a> NodeLoads<'a> {
    fn new(view: &'a State, failures: &'a Failures) -> Self {
        let nodes = view.nodes().iter().map(|n| (n, NodeUsage::default()));
        let mut nodes: Vec<(&Arc<Node>, NodeUsage)> = nodes.collect();
        let ids = nodes.iter().enumerate();
        let positions: BTreeMap<NodeId, NodePos> = ids.map(|(at, (n, _))| (n.id, at)).collect();
        for task in view.tasks().iter() {
            if let Some(at) = occupied(task).and_then(|id| positions.get(&id)) {
                nodes[*at].1.add(&Load::of(task));
            }
        }
        Self { view, failures, nodes, positions, here: BTreeMap::new(), moved: BTreeMap::new() }
    }

    fn total(&self, at: NodePos) -> u64 {
        u64::from(self.nodes[at].1.active)
    }

    fn here(&self, service: ServiceId, at: NodePos) -> u64 {
        let counts = self.here.get(&service);
        counts.and_then(|c| c.get(&at)).copied().unwrap_or(0)
    }

    /// The runnable tasks of a service by slot, oldest first.
    fn slots(&self, service: ServiceId) -> BTreeMap<u64, Vec<&'a Arc<Task>>> {
        let mut slots: BTreeMap<u64, Vec<&Arc<Task>>> = BTreeMap::new();
        let tasks = self.view.tasks().of_service(service);
        for task in tasks.filter(|t| t.is_runnable()) {
            slots.entry(task.slot).or_default().push(task);
        }
        let sort = |tasks: &mut Vec<&Arc<Task>>| tasks.sort_by_key(|t| (t.meta.created_at, t.id));
        slots.values_mut().for_each(sort);
        slots
    }

    /// Projects a service's task counts: tasks that are being replaced are left out, and pending
    /// tasks count on the node that the scheduler will pick.
    fn project(&mut self, service: &'a Arc<Service>) {
        let mut here: BTreeMap<NodePos, u64> = BTreeMap::new();
        for tasks in self.slots(service.id).values() {
            let Some((newest, stopping)) = tasks.split_last() else {
                continue;
            };
            for old in stopping {
                self.retire(old);
            }
            if let Some(at) = occupied(newest).and_then(|n| self.positions.get(&n)) {
                *here.entry(*at).or_default() += 1;
            }
        }
        self.here.insert(service.id, here);
        let Some(mut service_tasks) = self.service_tasks(service) else {
            return;
        };
        for task in std::mem::take(&mut service_tasks.waiting) {
            if let Some(at) = service_tasks.best_place(self) {
                self.charge(&service_tasks, task, at);
            }
        }
    }

    /// Removes a task from the active count, but keeps its reservations.
    fn retire(&mut self, task: &Task) {
        let load = Load::of(task);
        let at = occupied(task).and_then(|n| self.positions.get(&n)).copied();
        if let Some(at) = at.filter(|_| load.active) {
            let usage = &mut self.nodes[at].1;
            usage.remove(&load);
            usage.add(&Load { active: false, ..load });
        }
    }

    /// Collects the tasks of a service, if any. Replacements always use the current spec.
    fn service_tasks(&self, service: &'a Arc<Service>) -> Option<ServiceTasks<'a>> {
        // A slot in which one task takes over from another is left alone.
        let settled = |tasks: Vec<&'a Arc<Task>>| {
            let newest = tasks.last().copied();
            newest.filter(|t| tasks.len() == 1 || t.node_id.is_none())
        };
        let slots = self.slots(service.id).into_values();
        let tasks: Vec<_> = slots.filter_map(settled).collect();
        let next = Task { service_spec: service.spec.clone(), ..Task::clone(tasks.first()?) };
        let version = Some(service.spec_version);
        let failed = self.failures.of((Some(service.id), version));
        let reqs = Requirements::of(&next);
        Some(ServiceTasks::new(service.id, reqs, tasks, failed, self))
    }

    /// Balances the services in turn until nothing moves, since one move may enable another.
    /// Returns whether the limit cut the moves short.
    fn balance_all(
        &mut self,
        services: &[&'a Arc<Service>],
        scope: &Scope,
        moves: &mut Moves,
    ) -> bool {
        loop {
            let before = moves.made;
            for depth in [Depth::Service, Depth::Nodes] {
                let reqs = depth == Depth::Service || scope.overall;
                for service in services.iter().filter(|_| reqs) {
                    if self.balance(service, depth, scope.moves_max, moves) {
                        return true;
                    }
                }
            }
            if moves.made == before {
                return false;
            }
        }
    }

    /// Balances one service. Returns whether the limit cut the moves short.
    fn balance(
        &mut self,
        service: &'a Arc<Service>,
        depth: Depth,
        moves_max: usize,
        moves: &mut Moves,
    ) -> bool {
        let Some(mut service_tasks) = self.service_tasks(service) else {
            return false;
        };
        while let Some(found) = service_tasks.best_move(depth, self) {
            if moves.list.len() >= moves_max {
                return true;
            }
            if let Some(done) = self.carry_out(&mut service_tasks, found) {
                moves.add(done);
            }
        }
        false
    }

    fn carry_out(
        &mut self,
        service_tasks: &mut ServiceTasks<'a>,
        found: CandidateMove,
    ) -> Option<Move> {
        debug_assert_ne!(found.from, found.to, "a move leads elsewhere");
        debug_assert!(service_tasks.has_capacity(found.to, self), "a move leads to room");
        let cause = service_tasks.cause(found, self);
        let tasks = service_tasks.movable.get_mut(&found.from)?;
        let task = tasks.pop()?;
        if tasks.is_empty() {
            service_tasks.movable.remove(&found.from);
        }
        service_tasks.movable.entry(found.to).or_default().push(task);
        let known = self.moved.remove(&task.id);
        let load = known.map_or_else(|| Load::of(task), |(_, load)| load);
        self.nodes[found.from].1.remove(&load);
        let here = self.here.entry(service_tasks.service).or_default();
        *here.entry(found.from).or_default() -= 1;
        let load = self.charge(service_tasks, task, found.to);
        self.moved.insert(task.id, (found.to, load));
        Some(Move {
            task: task.id,
            service: service_tasks.service,
            slot: task.slot,
            from: self.nodes[found.from].0.id,
            to: self.nodes[found.to].0.id,
            cause,
        })
    }

    fn charge(&mut self, service_tasks: &ServiceTasks<'_>, task: &Task, at: NodePos) -> Load {
        let (node, usage) = &mut self.nodes[at];
        let load = Load {
            generic: usage.claim(&service_tasks.reqs, node),
            active: true,
            ..Load::of(task)
        };
        usage.add(&load);
        let here = self.here.entry(service_tasks.service).or_default();
        *here.entry(at).or_default() += 1;
        load
    }
}

// === impl ServiceTasks ===

impl<'a> ServiceTasks<'a> {
    fn new(
        service: ServiceId,
        reqs: Requirements,
        tasks: Vec<&'a Arc<Task>>,
        failed: Option<&BTreeMap<NodeId, Tally>>,
        node_loads: &NodeLoads<'_>,
    ) -> Self {
        let constraints = filter::parse_constraints(&reqs);
        let fits = |node: &Node| {
            let failed = penalty(failed, node.id);
            failed == 0 && filter::check_node(&reqs, &constraints, node).is_none()
        };
        let nodes = || node_loads.nodes.iter().enumerate();
        let misses = nodes().map(|(_, (n, _))| u64::from(constraints.misses(n)));
        let fitting = nodes().filter(|(_, (n, _))| fits(n)).map(|(at, _)| at);
        let mut service_tasks = Self {
            service,
            fitting: fitting.collect(),
            paths: nodes().map(|(_, (n, _))| path(&reqs.spread, n)).collect(),
            misses: misses.collect(),
            reqs,
            movable: BTreeMap::new(),
            waiting: Vec::new(),
        };
        tasks.into_iter().for_each(|t| service_tasks.add_task(t, node_loads));
        service_tasks
    }

    fn add_task(&mut self, task: &'a Arc<Task>, node_loads: &NodeLoads<'_>) {
        let Some(id) = task.node_id else {
            return self.waiting.push(task);
        };
        let settled =
            task.status.state == TaskState::Running && task.desired_state == TaskState::Running;
        let present = node_loads.positions.get(&id).copied().filter(|_| settled);
        let serves = |at: &NodePos| node_loads.nodes[*at].0.accepts_tasks();
        if let Some(at) = present.filter(serves) {
            let at = node_loads.moved.get(&task.id).map_or(at, |(at, _)| *at);
            self.movable.entry(at).or_default().push(task);
        }
    }

    fn branches(&self, node_loads: &NodeLoads<'_>) -> Branches<'_> {
        let mut branches = Branches::new();
        if self.reqs.spread.is_empty() {
            return branches;
        }
        for (at, tasks) in node_loads.here.get(&self.service).into_iter().flatten() {
            let path = &self.paths[*at];
            for depth in 1..=path.len() {
                *branches.entry(&path[..depth]).or_default() += tasks;
            }
        }
        branches
    }

    /// Counts the service's tasks in each branch that contains a node, outermost branch first.
    fn levels(&self, branches: &Branches<'_>, at: NodePos) -> Vec<u64> {
        let path = &self.paths[at];
        let tasks = |depth| branches.get(&path[..depth]).copied().unwrap_or(0);
        (1..=path.len()).map(tasks).collect()
    }

    fn has_capacity(&self, at: NodePos, node_loads: &NodeLoads<'_>) -> bool {
        let (node, usage) = &node_loads.nodes[at];
        let limit = self.reqs.max_replicas;
        (limit == 0 || node_loads.here(self.service, at) < limit)
            && filter::check_capacity(&self.reqs, node, usage).is_none()
    }

    /// Where the scheduler would put a task now.
    fn best_place(&self, node_loads: &NodeLoads<'_>) -> Option<NodePos> {
        let branches = self.branches(node_loads);
        let available = self.fitting.iter().filter(|at| self.has_capacity(**at, node_loads));
        let rank = |at: &&NodePos| (self.levels(&branches, **at), self.count(**at, node_loads));
        available.min_by_key(rank).copied()
    }

    /// Returns the sort key of a node within its branch.
    fn count(&self, at: NodePos, node_loads: &NodeLoads<'_>) -> (u64, u64, u64, NodePos) {
        let here = node_loads.here(self.service, at);
        (self.misses[at], here, node_loads.total(at), at)
    }

    /// Returns the move that reduces the imbalance most, if any.
    fn best_move(&self, depth: Depth, node_loads: &NodeLoads<'_>) -> Option<CandidateMove> {
        let mut sources: BTreeMap<&[String], NodePos> = BTreeMap::new();
        for at in self.movable.keys() {
            let worst = sources.entry(&self.paths[*at]).or_insert(*at);
            *worst = std::cmp::max_by_key(*worst, *at, |at| self.count(*at, node_loads));
        }
        if sources.is_empty() {
            return None;
        }
        let mut targets: BTreeMap<&[String], NodePos> = BTreeMap::new();
        for at in self.fitting.iter().filter(|at| self.has_capacity(**at, node_loads)) {
            let best = targets.entry(&self.paths[*at]).or_insert(*at);
            *best = std::cmp::min_by_key(*best, *at, |at| self.count(*at, node_loads));
        }
        let branches = self.branches(node_loads);
        let found = sources.into_values().filter_map(|from| {
            let to = targets.values();
            let to = to.min_by_key(|to| self.branch_order(from, **to, &branches))?;
            self.compare(from, *to, depth, &branches, node_loads)
        });
        found.min_by_key(|f| (f.level, f.gain, f.from))
    }

    /// Returns the key by which the scheduler would sort the branch of `to` when it replaces a task
    /// on `from`: at each level the number of tasks, then the name.
    fn branch_order(
        &self,
        from: NodePos,
        to: NodePos,
        branches: &Branches<'_>,
    ) -> Vec<(u64, &str)> {
        let (from, path) = (&self.paths[from], &self.paths[to]);
        let shared = from.iter().zip(path).take_while(|(a, b)| a == b).count();
        let tasks = self.levels(branches, to).into_iter().enumerate();
        let without = tasks.map(|(depth, n)| n - u64::from(depth < shared));
        without.zip(path.iter().map(String::as_str)).collect()
    }

    /// Returns the move from `from` to `to`, if it is an improvement.
    fn compare(
        &self,
        from: NodePos,
        to: NodePos,
        depth: Depth,
        branches: &Branches<'_>,
        node_loads: &NodeLoads<'_>,
    ) -> Option<CandidateMove> {
        if from == to {
            return None;
        }
        let (old, new) = (&self.paths[from], &self.paths[to]);
        let shared = old.iter().zip(new).take_while(|(a, b)| a == b).count();
        // Names break ties between branches, so the task may return to its old branch.
        let back = shared < old.len() && old[shared] < new[shared];
        let levels = |at| self.levels(branches, at).into_iter().skip(shared);
        let mut pairs: Vec<(u64, u64)> = levels(from).zip(levels(to)).collect();
        let service = self.service;
        // The loop below subtracts the moving task from each count of the source node. Unsatisfied
        // soft expressions do not drop when the task leaves, so add 1 to compensate.
        pairs.push((self.misses[from] + 1, self.misses[to]));
        pairs.push((node_loads.here(service, from), node_loads.here(service, to)));
        if depth == Depth::Nodes {
            pairs.push((node_loads.total(from), node_loads.total(to)));
        }
        for (at, (with, there)) in pairs.into_iter().enumerate() {
            let without = with.saturating_sub(1);
            if there != without {
                let gain = Reverse(without.checked_sub(there)?);
                let level = shared + at;
                return Some(CandidateMove { level, gain, from, to });
            }
            if back {
                return None;
            }
        }
        None
    }

    fn cause(&self, found: CandidateMove, node_loads: &NodeLoads<'_>) -> MoveCause {
        let CandidateMove { level, from, to, .. } = found;
        let depth = self.reqs.spread.len();
        if level < depth {
            let branches = self.branches(node_loads);
            let side =
                |at: NodePos| (self.paths[at][level].clone(), self.levels(&branches, at)[level]);
            MoveCause::Branch { from: side(from), to: side(to) }
        } else if level == depth {
            MoveCause::SoftExpressions { from: self.misses[from], to: self.misses[to] }
        } else if level == depth + 1 {
            let counts = node_loads.here.get(&self.service);
            MoveCause::Service {
                from: node_loads.here(self.service, from),
                to: node_loads.here(self.service, to),
                all: counts.into_iter().flat_map(BTreeMap::values).sum(),
            }
        } else {
            MoveCause::Nodes { from: node_loads.total(from), to: node_loads.total(to) }
        }
    }
}
