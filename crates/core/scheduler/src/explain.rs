//! Explains the scheduling of one task: which filters reject which nodes, which resources are
//! insufficient, and how the remaining nodes rank.
//!
//! This is a pure function of the cluster state. It uses the scheduler's filters, and reads only
//! the tasks of nodes that pass the node filters. See "Explanations" in `design/scheduling.md`.

use std::collections::{BTreeMap, BTreeSet};

use cluster_state::State;
use constraint::{affinity, images};
use types::capabilities::{Capability, Plugin};
use types::capacity::{Capacity, Overcommit, SLOTS_LABEL};
use types::options::Strategy;
use types::{Node, NodeId, Task, TaskId, TaskState, Timestamp};

use crate::affinities::has_match;
use crate::candidates::{draw, seed_of};
use crate::failovers;
use crate::failures::{Failures, SpecKey, penalty};
use crate::filter::{self, Constraints, Counts, Filter, has_plugin};
use crate::index::occupied;
use crate::pinning;
use crate::preempt;
use crate::requirements::{Load, Requirements};
use crate::spread::{Order, Rank, branch_path};
use crate::usage::NodeUsage;

/// The maximum number of example nodes per filter.
pub const EXAMPLES_MAX: usize = 3;

/// The maximum number of ranked nodes in an explanation.
pub const RANKED_MAX: usize = 5;

/// The filter results and ranking for one task.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Explanation {
    /// The task that is explained.
    pub task: TaskId,
    /// The task's node, if it has one.
    pub node: Option<NodeId>,
    /// The number of nodes evaluated: all of them, or one for a preassigned task.
    pub evaluated: usize,
    /// The filters that reject nodes, in descending order of rejections.
    pub filtered: Vec<Filtered>,
    /// Resources that nodes are short of, among nodes that pass the other rules.
    pub exhausted: Vec<Exhausted>,
    /// The best suitable nodes, best first. The task's own load is ignored.
    pub ranked: Vec<Ranked>,
    /// The number of nodes that pass all filters.
    pub suitable: usize,
    /// The rejected node that passes the most filters and has the smallest shortage.
    pub nearest: Option<Nearest>,
    /// The preemptions in progress for this task.
    pub preemptions: Vec<PendingPreemption>,
    /// The strategy that ranks nodes for the task.
    pub strategy: Strategy,
    /// The priority of the task's service.
    pub priority: u8,
    /// The reason why the task is pending, if its volumes are the cause.
    pub volume_reason: Option<String>,
}

/// A node on which preempted tasks are stopping.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct PendingPreemption {
    /// Node.
    pub node: NodeId,
    /// Its host name.
    pub hostname: String,
    /// The preempted tasks that have not ended yet.
    pub ending: Vec<TaskId>,
}

/// The node that comes closest to taking the task.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Nearest {
    /// The filter that rejects the node.
    pub filter: Filter,
    /// The node and what is wrong.
    pub example: Example,
    /// The unsatisfied constraint or affinity, as the user wrote it.
    pub expression: Option<String>,
    /// The node label, as name and value, that would make the node satisfy the constraint.
    pub label: Option<(String, String)>,
}

/// The nodes that one filter rejects.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Filtered {
    /// The filter.
    pub filter: Filter,
    /// The number of nodes for which this is the first failing filter.
    pub nodes: usize,
    /// Up to [`EXAMPLES_MAX`] of the rejected nodes.
    pub examples: Vec<Example>,
}

/// A rejected node.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Example {
    /// Node.
    pub node: NodeId,
    /// Its host name.
    pub hostname: String,
    /// The reason, for display.
    pub detail: String,
}

/// A resource that nodes are short of.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Exhausted {
    /// `cpu` (billionths of a core), `memory` (bytes) or the kind of a generic resource (units).
    pub resource: String,
    /// The number of nodes on which this is the first insufficient resource.
    pub nodes: usize,
    /// What the task reserves.
    pub wanted: i64,
    /// The largest free amount on any of these nodes.
    pub free_max: i64,
}

impl Exhausted {
    /// Formats the task's reservation.
    pub fn wanted_text(&self) -> String {
        amount(&self.resource, self.wanted)
    }

    /// Formats the largest free amount.
    pub fn free_text(&self) -> String {
        amount(&self.resource, self.free_max)
    }
}

/// A suitable node and its ranking criteria.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Ranked {
    /// Node.
    pub node: NodeId,
    /// Its host name.
    pub hostname: String,
    /// The node's branch for each placement preference, with the number of the service's active
    /// tasks in it. Fewer is better.
    pub branches: Vec<(String, u64)>,
    /// Recent failures of the spec on the node, or 0 below the threshold. Fewer is better.
    pub failures: u32,
    /// The unsatisfied soft expressions. Fewer is better.
    pub missed: Vec<String>,
    /// Percent of CPU plus percent of memory, including the task. A resource that the task does not
    /// reserve counts as 100. `binpack` picks the highest.
    pub weight: u32,
    /// Whether the node reports the image, or `None` if no node does. Breaks ties.
    pub holds_image: Option<bool>,
    /// The number of the service's active tasks on the node.
    pub service_tasks: u32,
    /// The number of all active tasks on the node.
    pub tasks: u32,
    /// Whether the node gets the task only if no other node fits.
    pub is_avoided: bool,
    /// Whether the task belongs to a copy, and another node has less of production's data.
    pub has_production_data: bool,
}

impl Explanation {
    /// Whether the scheduler has a node for the task that it has no reason to avoid.
    pub fn has_good_node(&self) -> bool {
        self.ranked.iter().any(|ranked| !ranked.is_avoided && ranked.failures == 0)
    }

    /// Returns the pending reason as in the task's status, or an empty string if a node fits.
    pub fn reason(&self) -> String {
        if self.suitable > 0 {
            return String::new();
        }
        if let Some(reason) = &self.volume_reason {
            return reason.clone();
        }
        let mut counts = Counts::default();
        for filtered in &self.filtered {
            counts.add(filtered.filter, filtered.nodes);
        }
        counts.text()
    }
}

/// Explains a task, or returns `None` if it does not exist.
pub fn task(view: &State, id: TaskId, now: Timestamp) -> Option<Explanation> {
    let task = view.tasks().get(id)?;
    let mut explainer = Explainer::new(view, task, now);

    if let Some(preassigned) = task.node_id
        && task.status.state < TaskState::Assigned
    {
        if let Some(node) = view.nodes().get(preassigned) {
            explainer.evaluate(node);
        }
    } else {
        // No change would let a witness take the task.
        for node in view.nodes().iter().filter(|node| !node.is_witness()) {
            explainer.evaluate(node);
        }
    }

    Some(explainer.finish())
}

/// Why a node could not run a task even if it had the task's volumes, and the owner of its network
/// namespace, which follows those volumes.
pub fn rejection_reason(view: &State, task: &Task, node: &Node) -> Option<String> {
    let mut explainer = Explainer::new(view, task, Timestamp::ZERO);
    explainer.binding = Ok(volume_claims::Binding::default());
    if volume_claims::single_namespace(view, &task.service_spec).is_some() {
        let written = &task.service_spec.options.affinities;
        explainer.requirements.affinities.clone_from(written);
        explainer.constraints = filter::parse_constraints(&explainer.requirements);
    }

    explainer.evaluate(node);
    explainer.nearest.map(|(_, nearest)| nearest.example.detail)
}

/// Collects the explanation of one task, node by node.
struct Explainer<'a> {
    view: &'a State,
    task: &'a Task,
    requirements: Requirements,
    constraints: Constraints,
    binding: Result<volume_claims::Binding, volume_claims::VolumeConflict>,
    failures: Failures,
    evaluated: usize,
    filtered: BTreeMap<Filter, Filtered>,
    exhausted: BTreeMap<String, Exhausted>,
    nearest: Option<(Closeness, Nearest)>,
    preemptions: Vec<PendingPreemption>,
    strategy: Strategy,
    image: Option<String>,
    /// The number of the service's other active tasks in each branch of the placement preferences.
    branches: BTreeMap<Vec<String>, u64>,
    /// The nodes that the task avoids because of its routes.
    unreached: BTreeSet<NodeId>,
    /// The nodes that it avoids because it belongs to a copy.
    with_data: BTreeSet<NodeId>,
    /// The room that is kept for the tasks of replicated volumes.
    kept_room: Vec<failovers::Room>,
    suitable: Vec<(Score, Ranked)>,
}

/// How close a rejected node comes to fitting; higher is closer.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
struct Closeness {
    /// The first failing filter.
    filter: Filter,
    /// The free amount of the insufficient resource, in thousandths of the request.
    share: i64,
}

/// The sort key of a suitable node; lower is better.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
struct Score {
    is_avoided: bool,
    has_production_data: bool,
    /// The service's tasks in each branch that contains the node, outermost first.
    branch_tasks: Vec<u64>,
    rank: Rank,
    node: NodeId,
}

impl<'a> Explainer<'a> {
    fn new(view: &'a State, task: &'a Task, now: Timestamp) -> Self {
        let requirements = Requirements::of(task);
        let of_cluster = || view.cluster().map(|cluster| cluster.spec.options.strategy);
        let strategy = requirements.strategy.or_else(of_cluster).unwrap_or_default();
        let branches = count_tasks_by_branch(view, task, &requirements);
        let image = reported_image(view, task);

        let mut failures = Failures::default();
        if let Some(service) = task.service_id {
            for sibling in view.tasks().of_service(service) {
                failures.record(sibling);
            }
            failures.expire(now);
        }

        Self {
            constraints: filter::parse_constraints(&requirements),
            binding: pinning::binding(view, task),
            unreached: crate::unreached_nodes::avoided_by(&requirements, view),
            with_data: crate::copy_nodes::avoided_by(&task.service_spec, view),
            view,
            task,
            requirements,
            failures,
            evaluated: 0,
            filtered: BTreeMap::new(),
            exhausted: BTreeMap::new(),
            nearest: None,
            preemptions: Vec::new(),
            strategy,
            image,
            branches,
            kept_room: failovers::needed_room(view),
            suitable: Vec::new(),
        }
    }

    /// Records the first filter that rejects a node, or else the node's rank.
    fn evaluate(&mut self, node: &Node) {
        self.evaluated += 1;
        if let Some(detail) = self.missing_volume(node) {
            return self.reject(Filter::Pinning, node, detail);
        }
        if let Some(failed) = filter::check_node(&self.requirements, &self.constraints, node) {
            let detail = self.describe_rejection(failed, node);
            return self.reject(failed, node, detail);
        }
        if let Some(detail) = self.unmet_affinity(node) {
            return self.reject(Filter::Affinity, node, detail);
        }

        let (usage, service_tasks) = self.usage_without_task(node);
        if let Some(lack) = usage.shortage(&self.requirements, node) {
            let shortage = Exhausted {
                resource: lack.resource.to_owned(),
                nodes: 1,
                wanted: lack.wanted,
                free_max: lack.free,
            };
            return self.reject_for_shortage(shortage, node);
        }
        if let Some(port) = self.requirements.ports.iter().find(|port| usage.uses(port)) {
            let detail = format!("port {}/{} is taken", port.number, port.protocol.name());
            return self.reject(Filter::HostPorts, node, detail);
        }
        if let Some(slots) = usage.capacity.slots.filter(|_| !usage.has_free_slot()) {
            let detail = format!("{} of at most {slots} tasks ({SLOTS_LABEL}={slots})", usage.held);
            return self.reject(Filter::Slots, node, detail);
        }
        if !self.requirements.allows_another_replica(service_tasks.into()) {
            let limit = self.requirements.max_replicas;
            let detail = format!("{service_tasks} of at most {limit} tasks of the service");
            return self.reject(Filter::MaxReplicas, node, detail);
        }

        self.suitable.push(self.rank(node, &usage, service_tasks));
    }

    fn rank(&self, node: &Node, usage: &NodeUsage, service_tasks: u32) -> (Score, Ranked) {
        let path = branch_path(&self.requirements.spread, node);
        let in_branch = |depth| self.branches.get(&path[..depth]).copied().unwrap_or(0);
        let branch_tasks: Vec<u64> = (1..=path.len()).map(in_branch).collect();

        let ranked = Ranked {
            node: node.id,
            hostname: node.hostname().to_owned(),
            branches: path.into_iter().zip(branch_tasks.iter().copied()).collect(),
            failures: penalty(self.failures.of(SpecKey::of(self.task)), node.id),
            missed: self.unmet_soft_expressions(node),
            weight: usage.weight(&self.requirements),
            holds_image: self
                .image
                .as_ref()
                .map(|image| images::held(node).any(|held| held == image)),
            service_tasks,
            tasks: usage.active,
            is_avoided: self.view.is_avoided(node) || self.unreached.contains(&node.id),
            has_production_data: self.with_data.contains(&node.id),
        };

        let rank = Rank {
            failures: ranked.failures,
            misses: u32::try_from(ranked.missed.len()).unwrap_or(u32::MAX),
            order: Order::new(
                self.strategy,
                service_tasks,
                usage.active,
                || ranked.weight,
                || draw(seed_of(Some(&self.task.id)), node.id, 0),
            ),
            pulls: ranked.holds_image == Some(false),
        };
        let Ranked { is_avoided, has_production_data, .. } = ranked;
        (Score { is_avoided, has_production_data, branch_tasks, rank, node: node.id }, ranked)
    }

    /// Why the volumes of the task exclude a node.
    fn missing_volume(&self, node: &Node) -> Option<String> {
        let binding = match &self.binding {
            Ok(binding) => binding,
            Err(conflict) => return Some(conflict.describe(self.view)),
        };
        if binding.common.as_ref().is_some_and(|common| !common.contains(&node.id)) {
            if types::members::is_member(&self.task.service_spec) {
                return Some("it has another member of the set, or may have its data".to_owned());
            }
            return Some("it cannot run another service that shares the task's volumes".to_owned());
        }

        let required = binding.required.as_ref()?;
        (!required.nodes.contains(&node.id)).then(|| required.describe(self.view))
    }

    /// Why the task waits, if its volumes are the cause.
    fn volume_reason(&self, nearest: Option<&Nearest>) -> Option<String> {
        let required = match &self.binding {
            Ok(binding) => binding.required.as_ref()?,
            Err(conflict) => return Some(pinning::conflict_reason(self.view, conflict)),
        };
        if !self.suitable.is_empty() {
            return None;
        }

        let failed =
            nearest.map(|nearest| nearest.filter).filter(|failed| *failed != Filter::Pinning);
        let node = *required.nodes.first()?;
        Some(pinning::unavailable_reason(self.view, required, node, failed))
    }

    /// Soft expressions that do not hold on a node.
    fn unmet_soft_expressions(&self, node: &Node) -> Vec<String> {
        let constraints = self
            .constraints
            .constraints
            .iter()
            .flatten()
            .filter(|expression| expression.is_soft() && !constraint::matches(expression, node))
            .map(ToString::to_string);

        let ignored_task = Some(self.task.id);
        let affinities = self
            .constraints
            .affinities
            .iter()
            .flatten()
            .filter(|affinity| {
                affinity.is_soft()
                    && !affinity.holds(has_match(affinity, self.view, node, ignored_task))
            })
            .map(ToString::to_string);
        constraints.chain(affinities).collect()
    }

    /// The first hard affinity that does not hold on a node.
    fn first_unmet_affinity(&self, node: &Node) -> Option<&affinity::Affinity> {
        let ignored_task = Some(self.task.id);
        let affinities = self.constraints.affinities.iter().flatten();
        let mut hard = affinities.filter(|affinity| !affinity.is_soft());
        hard.find(|affinity| !affinity.holds(has_match(affinity, self.view, node, ignored_task)))
    }

    /// Describes the first hard affinity that a node does not satisfy.
    fn unmet_affinity(&self, node: &Node) -> Option<String> {
        if self.constraints.affinities.is_none() {
            let error =
                self.requirements.affinities.iter().find_map(|text| affinity::parse(text).err());
            return error.map(|error| error.to_string());
        }

        let unmet = self.first_unmet_affinity(node)?;
        let (what, source) = match unmet.key() {
            affinity::Key::Service | affinity::Key::ServiceLabel(_) => ("service", ""),
            affinity::Key::Task => ("task", ""),
            affinity::Key::ContainerLabel(_) => ("container", ""),
            affinity::Key::Volume => ("volume", ""),
            affinity::Key::Image => ("image", " (reported by the node)"),
        };
        Some(match unmet.operator() {
            constraint::Operator::Equal => {
                format!("{unmet} does not hold, it has no such {what}{source}")
            }
            constraint::Operator::NotEqual => {
                format!("{unmet} does not hold, it has such a {what}{source}")
            }
        })
    }

    /// Returns the usage of a node by other tasks and their nominations, and the number of those
    /// tasks that belong to the same service.
    fn usage_without_task(&mut self, node: &Node) -> (NodeUsage, u32) {
        let view = self.view;
        let mut usage = NodeUsage::empty(Capacity::of(node, view.overcommit()));
        let mut service_tasks = 0;
        let mut other_preemptors: BTreeMap<TaskId, &Task> = BTreeMap::new();
        let mut ending = Vec::new();
        for task in view.tasks().on_node(node.id) {
            if task.id == self.task.id || occupied(task).is_none() {
                continue;
            }

            let load = Load::of(task);
            service_tasks += u32::from(load.active && task.service_id == self.task.service_id);
            usage.add(&load);
            match preempt::preemptor_of(view, task) {
                Some(other) if other.id == self.task.id => ending.push(task.id),
                Some(other) => {
                    other_preemptors.insert(other.id, other);
                }
                None => {}
            }
        }

        // Nominations are not stored, so derive them from the victims that are still stopping.
        for other in other_preemptors.values() {
            let requirements = Requirements::of(other);
            usage.add(&preempt::nominated_load(&requirements, &usage, node));
        }
        for room in self.kept_room.iter().filter(|room| room.node == node.id) {
            usage.add(&preempt::nominated_load(&room.requirements, &usage, node));
        }

        if !ending.is_empty() {
            self.preemptions.push(PendingPreemption {
                node: node.id,
                hostname: node.hostname().to_owned(),
                ending,
            });
        }
        (usage, service_tasks)
    }

    fn reject(&mut self, filter: Filter, node: &Node, detail: String) {
        self.reject_with_share(filter, 0, node, detail);
    }

    /// Records a rejection. `share` is the available part of the missing resource, in thousandths.
    fn reject_with_share(&mut self, filter: Filter, share: i64, node: &Node, detail: String) {
        let example = Example { node: node.id, hostname: node.hostname().to_owned(), detail };
        let closeness = Closeness { filter, share };
        if self.nearest.as_ref().is_none_or(|(closest, _)| *closest < closeness) {
            let example = example.clone();
            let nearest = Nearest { filter, example, expression: None, label: None };
            self.nearest = Some((closeness, nearest));
        }

        let filtered = self.filtered.entry(filter).or_insert_with(|| Filtered {
            filter,
            nodes: 0,
            examples: Vec::new(),
        });
        filtered.nodes += 1;
        if filtered.examples.len() < EXAMPLES_MAX {
            filtered.examples.push(example);
        }
    }

    fn reject_for_shortage(&mut self, shortage: Exhausted, node: &Node) {
        let is_overcommitted = matches!(shortage.resource.as_str(), "cpu" | "memory");
        let rule = match self.view.overcommit() {
            ratio if is_overcommitted && ratio != Overcommit::NONE => {
                format!(" with an overcommit of {ratio}")
            }
            _ => String::new(),
        };
        let detail = format!(
            "{}: {} wanted, {} free{rule}",
            shortage.resource,
            amount(&shortage.resource, shortage.wanted),
            amount(&shortage.resource, shortage.free_max)
        );

        let thousandths = i128::from(shortage.free_max) * 1000 / i128::from(shortage.wanted.max(1));
        let share = i64::try_from(thousandths.clamp(0, 1000)).unwrap_or(0);
        self.reject_with_share(Filter::Resources, share, node, detail);

        match self.exhausted.get_mut(&shortage.resource) {
            Some(known) => {
                known.nodes += 1;
                known.free_max = known.free_max.max(shortage.free_max);
            }
            None => {
                self.exhausted.insert(shortage.resource.clone(), shortage);
            }
        }
    }

    fn describe_rejection(&self, failed: Filter, node: &Node) -> String {
        match failed {
            Filter::Ready => format!("is {}", node.status.state.name()),
            Filter::Availability if node.is_in_maintenance() => "is being rebooted".to_owned(),
            Filter::Availability => {
                format!("its availability is {}", node.effective_availability().name())
            }
            Filter::Platform => match &node.description {
                Some(description) => format!(
                    "is {}/{} (reported by the node)",
                    description.platform.os, description.platform.architecture
                ),
                None => "has not said what platform it is".to_owned(),
            },
            Filter::Plugins | Filter::Networks => self.missing_plugins(node),
            Filter::Constraints => self.unmet_constraint(node),
            Filter::RunOptions | Filter::Consent => {
                let rejection = filter::check_run_options(&self.requirements, node);
                rejection.map(|rejection| rejection.reason).unwrap_or_default()
            }
            Filter::Affinity => self.unmet_affinity(node).unwrap_or_default(),
            other => other.reason(1),
        }
    }

    fn missing_plugins(&self, node: &Node) -> String {
        if node.carries_networks() && filter::lacks_encryption(&self.requirements, node) {
            let needs = types::data_path::REQUIREMENTS;
            return format!("cannot encrypt traffic, which needs {needs}");
        }
        if self.requirements.is_in_mesh && node.blocks_mesh() {
            let why = node.conditions().network_problem().unwrap_or_default();
            return format!("cannot serve published ports: {why}");
        }

        let missing: Vec<&Plugin> = self
            .requirements
            .plugins
            .iter()
            .filter(|plugin| {
                node.description
                    .as_ref()
                    .is_some_and(|description| !has_plugin(description, plugin))
            })
            .collect();
        let descriptions: Vec<String> = missing.iter().copied().map(describe_plugin).collect();
        let detail = format!("has no {}", descriptions.join(", "));

        let lacks_networks = missing.contains(&&Plugin::from(Capability::OverlayNetworks));
        if lacks_networks && let Some(problem) = node.conditions().network_problem() {
            return format!("{detail}, it {problem}");
        }
        detail
    }

    /// The first hard constraint that does not hold for a node.
    fn first_unmet_constraint(&self, node: &Node) -> Option<&constraint::Constraint> {
        let constraints = self.constraints.constraints.iter().flatten();
        let mut hard = constraints.filter(|expression| !expression.is_soft());
        hard.find(|expression| !constraint::matches(expression, node))
    }

    fn unmet_constraint(&self, node: &Node) -> String {
        if self.constraints.constraints.is_none() {
            let error =
                self.requirements.constraints.iter().find_map(|text| constraint::parse(text).err());
            return error.map(|error| error.to_string()).unwrap_or_default();
        }
        let Some(unmet) = self.first_unmet_constraint(node) else {
            return String::new();
        };

        let found = unmet.key().read(node);
        let source = if unmet.key().is_self_reported() { " (reported by the node)" } else { "" };
        if found.is_empty() {
            format!("{unmet} does not hold, it has no {}", unmet.key())
        } else {
            format!("{unmet} does not hold, it has {found:?}{source}")
        }
    }

    /// The node that comes closest, with the expression that it does not fulfil.
    fn nearest(&self) -> Option<Nearest> {
        let (_, recorded) = self.nearest.as_ref()?;
        let mut nearest = recorded.clone();
        let node = self.view.nodes().get(nearest.example.node)?;

        match nearest.filter {
            Filter::Constraints => {
                let unmet = self.first_unmet_constraint(node);
                let mut written = self.requirements.constraints.iter();
                let found = written.find(|text| constraint::parse(text).ok().as_ref() == unmet);
                nearest.expression = found.cloned();
                let label = unmet.and_then(constraint::Constraint::required_label);
                nearest.label = label.map(|(name, value)| (name.to_owned(), value.to_owned()));
            }
            Filter::Affinity => {
                let unmet = self.first_unmet_affinity(node);
                let mut written = self.requirements.affinities.iter();
                let found = written.find(|text| affinity::parse(text).ok().as_ref() == unmet);
                nearest.expression = found.cloned();
            }
            _ => {}
        }
        Some(nearest)
    }

    fn finish(mut self) -> Explanation {
        let nearest = self.nearest();
        let volume_reason = self.volume_reason(nearest.as_ref());

        self.suitable.sort_by(|(a, _), (b, _)| a.cmp(b));
        let suitable = self.suitable.len();
        self.suitable.truncate(RANKED_MAX);
        let mut filtered: Vec<Filtered> = self.filtered.into_values().collect();
        filtered.sort_by_key(|rejected| std::cmp::Reverse(rejected.nodes));

        Explanation {
            task: self.task.id,
            node: self.task.node_id,
            evaluated: self.evaluated,
            filtered,
            exhausted: self.exhausted.into_values().collect(),
            ranked: self.suitable.into_iter().map(|(_, ranked)| ranked).collect(),
            suitable,
            nearest,
            preemptions: self.preemptions,
            volume_reason,
            strategy: self.strategy,
            priority: self.task.service_spec.options.priority,
        }
    }
}

/// Describes a missing plugin. Ours stand for features of swarmd, which are named instead.
fn describe_plugin(plugin: &Plugin) -> String {
    if let Some(prerequisite) = types::local_network::Prerequisite::from_plugin(plugin) {
        return prerequisite.to_string();
    }

    let feature = match plugin {
        Plugin::Capability(Capability::Routes) => {
            "support for routes, which needs swarmd on the machine of its tasks"
        }
        Plugin::Capability(Capability::StoredImages) => {
            "access to pushed images, which needs swarmd with Docker"
        }
        Plugin::Capability(Capability::SeededVolumes) => {
            "support for volumes with initial content, which needs swarmd and a local \
             Docker Engine that is not rootless"
        }
        Plugin::Capability(Capability::StoredContent) => {
            "support for large files of a project, which needs swarmd and a local Docker \
             Engine that is not rootless"
        }
        Plugin::Capability(Capability::OneOffCommands) => {
            "support for one-off commands, which needs swarmd with Docker"
        }
        Plugin::Capability(Capability::StackCopies) => {
            "support for previews and drills, which needs swarmd"
        }
        Plugin::Capability(Capability::Ipv6) => {
            "support for IPv6, which needs swarmd and a kernel with IPv6"
        }
        Plugin::Capability(Capability::PortScopes) => {
            "support for ports with an address, interface or constraint, which needs swarmd"
        }
        _ => return format!("{} plugin {}", plugin.kind().to_lowercase(), plugin.name()),
    };
    feature.to_owned()
}

/// Returns the name under which nodes report the image of a service's task, if any does.
fn reported_image(view: &State, task: &Task) -> Option<String> {
    task.service_id?;
    let is_held = |name: &String| {
        let mut nodes = view.nodes().iter();
        nodes.any(|node| images::held(node).any(|held| held == name))
    };
    images::reported(&task.spec().container()?.image).find(is_held)
}

/// Counts the service's active tasks, except `task`, in each branch of its placement preferences.
fn count_tasks_by_branch(
    view: &State,
    task: &Task,
    requirements: &Requirements,
) -> BTreeMap<Vec<String>, u64> {
    let mut branches = BTreeMap::new();
    if requirements.spread.is_empty() {
        return branches;
    }
    let Some(service) = task.service_id else {
        return branches;
    };

    for other in view.tasks().of_service(service).filter(|t| t.id != task.id) {
        if other.desired_state <= TaskState::Complete
            && let Some(node) = occupied(other).and_then(|id| view.nodes().get(id))
        {
            let path = branch_path(&requirements.spread, node);
            for depth in 1..=path.len() {
                *branches.entry(path[..depth].to_vec()).or_default() += 1;
            }
        }
    }
    branches
}

/// Formats an amount as CPUs, MiB or units.
pub fn amount(resource: &str, value: i64) -> String {
    match resource {
        "cpu" => format!("{}.{:03} CPUs", value / 1_000_000_000, value.abs() / 1_000_000 % 1000),
        "memory" => format!("{} MiB", value / (1 << 20)),
        _ => value.to_string(),
    }
}
