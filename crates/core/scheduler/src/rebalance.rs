//! Plans the moves that spread services evenly after nodes have joined or gained capacity.
//!
//! The planner is a pure function that uses the scheduler's filters and ranking. A task moves only
//! to the node that the scheduler would pick now, and only if that node ranks strictly better.
//!
//! Each move lowers the sum of the squared task counts of its service (per branch, then per node),
//! or else that of all tasks. Planning therefore terminates, and a second plan is empty. The
//! orchestrator decides when to carry out the moves.
//!
//! `NodeLoads` projects the usage of all nodes as if the moves so far had happened. For one service
//! at a time, `ServiceTasks` finds the best move in that projection, which is then updated. See
//! "Rebalancing" in `design/orchestration.md`.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use cluster_state::State;
use constraint::affinity;
use types::capacity::Capacity;
use types::options::Strategy;
use types::{Node, NodeId, Service, ServiceId, ServiceMode, Task, TaskId, TaskState, Timestamp};

use crate::affinities;
use crate::failures::{Failures, SpecKey, Tally, penalty};
use crate::filter;
use crate::index::occupied;
use crate::requirements::{Load, Requirements};
use crate::spread::branch_path;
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
        let service = view
            .services()
            .get(self.service)
            .map_or("its service", |service| &service.spec.annotations.name);
        let source = view.node_name(self.from);
        let mut target = view.node_name(self.to);
        if let Some(node) = view.nodes().get(self.to)
            && let Some(ago) = format_if_recent(now.since(node.meta.created_at))
        {
            target = format!("{target}, joined {ago} ago,");
        }

        match &self.cause {
            MoveCause::Service { from, to, all } => {
                let to = count_or_none(*to);
                format!("{source} runs {from} of {all} tasks of {service}, {target} runs {to}")
            }
            MoveCause::SoftExpressions { from, to } => format!(
                "{from} soft expressions of {service} do not hold on {source}, {to} on {target}"
            ),
            MoveCause::Nodes { from, to } => {
                let to = count_or_none(*to);
                format!("{source} runs {from} tasks in all, {target} runs {to}")
            }
            MoveCause::Branch { from: (old_branch, from), to: (new_branch, to) } => {
                let to = count_or_none(*to);
                format!(
                    "{from} tasks of {service} are spread to {old_branch:?} (as {source}), \
                     {to} to {new_branch:?} (as {target})"
                )
            }
        }
    }
}

fn count_or_none(count: u64) -> String {
    if count == 0 { "none".to_owned() } else { count.to_string() }
}

/// Formats a duration in its largest unit, or returns `None` if it is a day or more.
fn format_if_recent(span: Duration) -> Option<String> {
    match span.as_secs() {
        seconds @ 0..60 => Some(format!("{seconds}s")),
        seconds @ 60..3_600 => Some(format!("{}m", seconds / 60)),
        seconds @ 3_600..86_400 => Some(format!("{}h", seconds / 3_600)),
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
    /// Its tasks are members of a set.
    Members,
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
    let in_scope =
        |service: &Service| scope.services.as_ref().is_none_or(|ids| ids.contains(&service.id));
    let with_affinity = services_with_affinity(view);
    for service in view.services().iter().filter(|service| in_scope(service)) {
        let affinity_reason = with_affinity.contains(&service.id).then_some(SkipReason::Affinity);
        match skip_reason(view, service).or(affinity_reason) {
            Some(reason) => result.skipped.push((service.id, reason)),
            None => services.push(service),
        }
    }
    if services.is_empty() {
        return result;
    }

    let mut node_loads = NodeLoads::new(view, failures);
    for service in &services {
        node_loads.project(service);
    }

    let mut moves = Moves::default();
    result.more = node_loads.balance_all(&services, scope, &mut moves);
    // A task that has moved back to its node stays there.
    moves.list.retain(|task_move| task_move.from != task_move.to);
    result.moves = moves.list;
    result
}

fn skip_reason(view: &State, service: &Service) -> Option<SkipReason> {
    let ServiceMode::Replicated { .. } = service.spec.mode else {
        return Some(SkipReason::Mode);
    };
    if types::members::is_member(&service.spec) {
        return Some(SkipReason::Members);
    }
    if volume_claims::follows_data(&service.spec)
        || volume_claims::selecting_paths(&service.spec).next().is_some()
        || volume_claims::has_image_volumes(view, &service.spec)
        || volume_claims::stock_engines::data_of(view, service.id).is_some()
    {
        return Some(SkipReason::Volumes);
    }
    if types::shared_network::Role::of(&service.spec).is_some() {
        return Some(SkipReason::Affinity);
    }

    let cluster_strategy = || view.cluster().map(|cluster| cluster.spec.options.strategy);
    let strategy = service.spec.options.strategy.or_else(cluster_strategy).unwrap_or_default();
    if strategy != Strategy::Spread {
        return Some(SkipReason::Strategy(strategy));
    }

    let is_updating = service.update_status.as_ref().is_some_and(|status| !status.state.is_over());
    is_updating.then_some(SkipReason::Update)
}

/// Services with affinities to what runs on a node, and those that such affinities name.
fn services_with_affinity(view: &State) -> BTreeSet<ServiceId> {
    let mut with_affinity = BTreeSet::new();
    for service in view.services().iter() {
        let parsed =
            service.spec.options.affinities.iter().filter_map(|text| affinity::parse(text).ok());
        for affinity in parsed.filter(|affinity| !affinity.is_static()) {
            with_affinity.insert(service.id);
            with_affinity.extend(affinities::matching_services(&affinity, view));
            if affinity.selects_tasks() {
                let named = view.tasks().iter().filter(|task| affinity.matches_task(task));
                with_affinity.extend(named.filter_map(|task| task.service_id));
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
    nodes: Vec<ProjectedNode<'a>>,
    positions: BTreeMap<NodeId, NodePos>,
    /// Tasks of each service on each node.
    replicas: BTreeMap<ServiceId, BTreeMap<NodePos, u64>>,
    moved: BTreeMap<TaskId, MovedTask>,
}

struct ProjectedNode<'a> {
    node: &'a Node,
    usage: NodeUsage,
}

/// The new node of a moved task, and its load there.
struct MovedTask {
    pos: NodePos,
    load: Load,
}

/// The sort key of a node within its branch. Lower is better.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
struct NodeRank {
    misses: u64,
    replicas: u64,
    active_tasks: u64,
    pos: NodePos,
}

/// The tasks of one service, and where they could be.
struct ServiceTasks<'a> {
    service: ServiceId,
    requirements: Requirements,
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
enum Criteria {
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
    /// The index of each task's move in `list`.
    positions: BTreeMap<TaskId, usize>,
    /// The number of moves, including repeated moves of one task.
    made: usize,
}

/// Tasks of a service in each branch, by the path to it.
type Branches<'c> = BTreeMap<&'c [String], u64>;

// === impl Moves ===

impl Moves {
    fn add(&mut self, task_move: Move) {
        self.made += 1;
        match self.positions.get(&task_move.task) {
            Some(index) => self.list[*index].to = task_move.to,
            None => {
                self.positions.insert(task_move.task, self.list.len());
                self.list.push(task_move);
            }
        }
    }
}

// === impl NodeLoads ===

impl<'a> NodeLoads<'a> {
    fn new(view: &'a State, failures: &'a Failures) -> Self {
        let overcommit = view.overcommit();
        let mut nodes = Vec::new();
        let mut positions = BTreeMap::new();
        for node in view.nodes().iter() {
            positions.insert(node.id, nodes.len());
            let usage = NodeUsage::empty(Capacity::of(node, overcommit));
            nodes.push(ProjectedNode { node, usage });
        }

        for task in view.tasks().iter() {
            if let Some(pos) = occupied(task).and_then(|id| positions.get(&id)) {
                nodes[*pos].usage.add(&Load::of(task));
            }
        }
        Self { view, failures, nodes, positions, replicas: BTreeMap::new(), moved: BTreeMap::new() }
    }

    fn active_tasks_on(&self, pos: NodePos) -> u64 {
        u64::from(self.nodes[pos].usage.active)
    }

    fn replicas_on(&self, service: ServiceId, pos: NodePos) -> u64 {
        self.replicas.get(&service).and_then(|counts| counts.get(&pos)).copied().unwrap_or(0)
    }

    /// The runnable tasks of a service by slot, oldest first.
    fn slots(&self, service: ServiceId) -> BTreeMap<u64, Vec<&'a Arc<Task>>> {
        let mut slots: BTreeMap<u64, Vec<&Arc<Task>>> = BTreeMap::new();
        let tasks = self.view.tasks().of_service(service);
        for task in tasks.filter(|task| task.is_runnable()) {
            slots.entry(task.slot).or_default().push(task);
        }
        for tasks in slots.values_mut() {
            tasks.sort_by_key(|task| (task.meta.created_at, task.id));
        }
        slots
    }

    /// Projects a service's task counts: tasks that are being replaced are left out, and pending
    /// tasks count on the node that the scheduler will pick.
    fn project(&mut self, service: &'a Arc<Service>) {
        let mut replicas: BTreeMap<NodePos, u64> = BTreeMap::new();
        for tasks in self.slots(service.id).values() {
            let Some((newest, stopping)) = tasks.split_last() else {
                continue;
            };
            for old in stopping {
                self.deactivate(old);
            }
            if let Some(pos) = occupied(newest).and_then(|node| self.positions.get(&node)) {
                *replicas.entry(*pos).or_default() += 1;
            }
        }
        self.replicas.insert(service.id, replicas);

        let Some(mut service_tasks) = self.service_tasks(service) else {
            return;
        };
        for task in std::mem::take(&mut service_tasks.waiting) {
            if let Some(pos) = service_tasks.best_place(self) {
                self.charge(&service_tasks, task, pos);
            }
        }
    }

    /// Removes a task from the active count, but keeps its reservations.
    fn deactivate(&mut self, task: &Task) {
        let load = Load::of(task);
        if load.active
            && let Some(pos) = occupied(task).and_then(|node| self.positions.get(&node))
        {
            let usage = &mut self.nodes[*pos].usage;
            usage.remove(&load);
            usage.add(&Load { active: false, ..load });
        }
    }

    /// Collects the tasks of a service, if any. Replacements always use the current spec.
    fn service_tasks(&self, service: &'a Arc<Service>) -> Option<ServiceTasks<'a>> {
        // A slot in which one task takes over from another is left alone.
        let settled = |tasks: Vec<&'a Arc<Task>>| {
            let newest = tasks.last().copied();
            newest.filter(|task| tasks.len() == 1 || task.node_id.is_none())
        };
        let slots = self.slots(service.id).into_values();
        let tasks: Vec<_> = slots.filter_map(settled).collect();

        let replacement =
            Task { service_spec: service.spec.clone(), ..Task::clone(tasks.first()?) };
        let version = Some(service.spec_version);
        let failed = self.failures.of(SpecKey { service: Some(service.id), version });
        let requirements = Requirements::of(&replacement);
        Some(ServiceTasks::new(service.id, requirements, tasks, failed, self))
    }

    /// Balances the services in turn until nothing moves, since one move may enable another.
    /// Returns whether the limit cut the moves short.
    fn balance_all(
        &mut self,
        services: &[&'a Arc<Service>],
        scope: &Scope,
        moves: &mut Moves,
    ) -> bool {
        let passes: &[Criteria] = if scope.overall {
            &[Criteria::Service, Criteria::Nodes]
        } else {
            &[Criteria::Service]
        };

        loop {
            let before = moves.made;
            for criteria in passes {
                for service in services {
                    if self.balance(service, *criteria, scope.moves_max, moves) {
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
        criteria: Criteria,
        moves_max: usize,
        moves: &mut Moves,
    ) -> bool {
        let Some(mut service_tasks) = self.service_tasks(service) else {
            return false;
        };

        while let Some(candidate) = service_tasks.best_move(criteria, self) {
            if moves.list.len() >= moves_max {
                return true;
            }
            if let Some(task_move) = self.apply_move(&mut service_tasks, candidate) {
                moves.add(task_move);
            }
        }
        false
    }

    /// Moves one task in the projection.
    fn apply_move(
        &mut self,
        service_tasks: &mut ServiceTasks<'a>,
        candidate: CandidateMove,
    ) -> Option<Move> {
        debug_assert_ne!(candidate.from, candidate.to, "a move leads elsewhere");
        debug_assert!(service_tasks.has_capacity(candidate.to, self), "a move leads to room");
        let cause = service_tasks.cause(candidate, self);

        let tasks = service_tasks.movable.get_mut(&candidate.from)?;
        let task = tasks.pop()?;
        if tasks.is_empty() {
            service_tasks.movable.remove(&candidate.from);
        }
        service_tasks.movable.entry(candidate.to).or_default().push(task);

        let old_load =
            self.moved.remove(&task.id).map_or_else(|| Load::of(task), |moved| moved.load);
        self.nodes[candidate.from].usage.remove(&old_load);
        let replicas = self.replicas.entry(service_tasks.service).or_default();
        *replicas.entry(candidate.from).or_default() -= 1;
        let load = self.charge(service_tasks, task, candidate.to);
        self.moved.insert(task.id, MovedTask { pos: candidate.to, load });

        Some(Move {
            task: task.id,
            service: service_tasks.service,
            slot: task.slot,
            from: self.nodes[candidate.from].node.id,
            to: self.nodes[candidate.to].node.id,
            cause,
        })
    }

    fn charge(&mut self, service_tasks: &ServiceTasks<'_>, task: &Task, pos: NodePos) -> Load {
        let ProjectedNode { node, usage } = &mut self.nodes[pos];
        let load = Load {
            generic: usage.claim(&service_tasks.requirements, node),
            active: true,
            ..Load::of(task)
        };
        usage.add(&load);
        let replicas = self.replicas.entry(service_tasks.service).or_default();
        *replicas.entry(pos).or_default() += 1;
        load
    }
}

// === impl ServiceTasks ===

impl<'a> ServiceTasks<'a> {
    fn new(
        service: ServiceId,
        requirements: Requirements,
        tasks: Vec<&'a Arc<Task>>,
        failed: Option<&BTreeMap<NodeId, Tally>>,
        node_loads: &NodeLoads<'_>,
    ) -> Self {
        let constraints = filter::parse_constraints(&requirements);
        let mut avoided = crate::unreached_nodes::avoided_by(&requirements, node_loads.view);
        if let Some(task) = tasks.first() {
            avoided.extend(crate::copy_nodes::avoided_by(&task.service_spec, node_loads.view));
        }
        let fits = |node: &Node| {
            penalty(failed, node.id) == 0
                && !node_loads.view.is_avoided(node)
                && !avoided.contains(&node.id)
                && filter::check_node(&requirements, &constraints, node).is_none()
        };
        let nodes = || node_loads.nodes.iter().map(|projected| projected.node);

        let mut service_tasks = Self {
            service,
            fitting: nodes()
                .enumerate()
                .filter(|(_, node)| fits(node))
                .map(|(pos, _)| pos)
                .collect(),
            paths: nodes().map(|node| branch_path(&requirements.spread, node)).collect(),
            misses: nodes().map(|node| u64::from(constraints.misses(node))).collect(),
            requirements,
            movable: BTreeMap::new(),
            waiting: Vec::new(),
        };
        for task in tasks {
            service_tasks.add_task(task, node_loads);
        }
        service_tasks
    }

    fn add_task(&mut self, task: &'a Arc<Task>, node_loads: &NodeLoads<'_>) {
        let Some(id) = task.node_id else {
            return self.waiting.push(task);
        };

        let is_running =
            task.status.state == TaskState::Running && task.desired_state == TaskState::Running;
        if is_running
            && let Some(&actual) = node_loads.positions.get(&id)
            && node_loads.nodes[actual].node.accepts_tasks()
        {
            let pos = node_loads.moved.get(&task.id).map_or(actual, |moved| moved.pos);
            self.movable.entry(pos).or_default().push(task);
        }
    }

    fn branches(&self, node_loads: &NodeLoads<'_>) -> Branches<'_> {
        let mut branches = Branches::new();
        if self.requirements.spread.is_empty() {
            return branches;
        }

        for (pos, tasks) in node_loads.replicas.get(&self.service).into_iter().flatten() {
            let path = &self.paths[*pos];
            for depth in 1..=path.len() {
                *branches.entry(&path[..depth]).or_default() += tasks;
            }
        }
        branches
    }

    /// Counts the service's tasks in each branch that contains a node, outermost branch first.
    fn branch_counts(&self, branches: &Branches<'_>, pos: NodePos) -> Vec<u64> {
        let path = &self.paths[pos];
        let tasks = |depth| branches.get(&path[..depth]).copied().unwrap_or(0);
        (1..=path.len()).map(tasks).collect()
    }

    fn has_capacity(&self, pos: NodePos, node_loads: &NodeLoads<'_>) -> bool {
        let ProjectedNode { node, usage } = &node_loads.nodes[pos];
        let limit = self.requirements.max_replicas;
        (limit == 0 || node_loads.replicas_on(self.service, pos) < limit)
            && filter::check_capacity(&self.requirements, node, usage).is_none()
    }

    /// Where the scheduler would put a task now.
    fn best_place(&self, node_loads: &NodeLoads<'_>) -> Option<NodePos> {
        let branches = self.branches(node_loads);
        let available = self.fitting.iter().filter(|pos| self.has_capacity(**pos, node_loads));
        available
            .copied()
            .min_by_key(|pos| (self.branch_counts(&branches, *pos), self.rank(*pos, node_loads)))
    }

    fn rank(&self, pos: NodePos, node_loads: &NodeLoads<'_>) -> NodeRank {
        NodeRank {
            misses: self.misses[pos],
            replicas: node_loads.replicas_on(self.service, pos),
            active_tasks: node_loads.active_tasks_on(pos),
            pos,
        }
    }

    /// Returns the move that reduces the imbalance most, if any.
    fn best_move(&self, criteria: Criteria, node_loads: &NodeLoads<'_>) -> Option<CandidateMove> {
        // In each branch, only the worst node can be the source, and only the best the target.
        let mut sources: BTreeMap<&[String], NodePos> = BTreeMap::new();
        for pos in self.movable.keys() {
            let worst = sources.entry(&self.paths[*pos]).or_insert(*pos);
            *worst = std::cmp::max_by_key(*worst, *pos, |pos| self.rank(*pos, node_loads));
        }
        if sources.is_empty() {
            return None;
        }

        let mut targets: BTreeMap<&[String], NodePos> = BTreeMap::new();
        for pos in self.fitting.iter().filter(|pos| self.has_capacity(**pos, node_loads)) {
            let best = targets.entry(&self.paths[*pos]).or_insert(*pos);
            *best = std::cmp::min_by_key(*best, *pos, |pos| self.rank(*pos, node_loads));
        }

        let branches = self.branches(node_loads);
        let moves = sources.into_values().filter_map(|from| {
            let to = targets.values().min_by_key(|to| self.branch_order(from, **to, &branches))?;
            self.compare(from, *to, criteria, &branches, node_loads)
        });
        moves.min_by_key(|candidate| (candidate.level, candidate.gain, candidate.from))
    }

    /// Returns the key by which the scheduler would sort the branch of `to` when it replaces a task
    /// on `from`: at each level the number of tasks, then the name.
    fn branch_order(
        &self,
        from: NodePos,
        to: NodePos,
        branches: &Branches<'_>,
    ) -> Vec<(u64, &str)> {
        // The task that is replaced no longer counts in the branches that contain both nodes.
        let mut counts = self.branch_counts(branches, to);
        for count in &mut counts[..self.shared_depth(from, to)] {
            *count -= 1;
        }
        counts.into_iter().zip(self.paths[to].iter().map(String::as_str)).collect()
    }

    /// Counts the branches that contain both nodes.
    fn shared_depth(&self, from: NodePos, to: NodePos) -> usize {
        self.paths[from].iter().zip(&self.paths[to]).take_while(|(old, new)| old == new).count()
    }

    /// Returns the move from `from` to `to`, if it is an improvement.
    fn compare(
        &self,
        from: NodePos,
        to: NodePos,
        criteria: Criteria,
        branches: &Branches<'_>,
        node_loads: &NodeLoads<'_>,
    ) -> Option<CandidateMove> {
        if from == to {
            return None;
        }

        // Names break ties between branches, so the task may return to its old branch.
        let shared = self.shared_depth(from, to);
        let source_wins_tie = self.paths[from].get(shared) < self.paths[to].get(shared);

        // List the counts of the source and the target for each criterion, most important first.
        let unshared = |pos| self.branch_counts(branches, pos).into_iter().skip(shared);
        let mut counts: Vec<(u64, u64)> = unshared(from).zip(unshared(to)).collect();
        let service = self.service;
        // The loop below subtracts the moving task from each count of the source node. Unsatisfied
        // soft expressions do not drop when the task leaves, so add 1 to compensate.
        counts.push((self.misses[from] + 1, self.misses[to]));
        counts.push((node_loads.replicas_on(service, from), node_loads.replicas_on(service, to)));
        if criteria == Criteria::Nodes {
            counts.push((node_loads.active_tasks_on(from), node_loads.active_tasks_on(to)));
        }

        for (level, (source, target)) in (shared..).zip(counts) {
            let source_without_task = source.saturating_sub(1);
            if target < source_without_task {
                let gain = Reverse(source_without_task - target);
                return Some(CandidateMove { level, gain, from, to });
            }
            if target > source_without_task || source_wins_tie {
                return None;
            }
        }
        None
    }

    fn cause(&self, candidate: CandidateMove, node_loads: &NodeLoads<'_>) -> MoveCause {
        let CandidateMove { level, from, to, .. } = candidate;
        let preferences = self.requirements.spread.len();

        if level < preferences {
            let branches = self.branches(node_loads);
            let side = |pos: NodePos| {
                (self.paths[pos][level].clone(), self.branch_counts(&branches, pos)[level])
            };
            MoveCause::Branch { from: side(from), to: side(to) }
        } else if level == preferences {
            MoveCause::SoftExpressions { from: self.misses[from], to: self.misses[to] }
        } else if level == preferences + 1 {
            let counts = node_loads.replicas.get(&self.service);
            MoveCause::Service {
                from: node_loads.replicas_on(self.service, from),
                to: node_loads.replicas_on(self.service, to),
                all: counts.into_iter().flat_map(BTreeMap::values).sum(),
            }
        } else {
            MoveCause::Nodes {
                from: node_loads.active_tasks_on(from),
                to: node_loads.active_tasks_on(to),
            }
        }
    }
}
