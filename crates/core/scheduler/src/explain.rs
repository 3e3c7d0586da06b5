//! Explains the scheduling of one task: which filters reject which nodes, which resources are
//! insufficient, and how the remaining nodes rank.
//!
//! This is a pure function of the cluster state. It uses the scheduler's filters, and reads only
//! the tasks of nodes that pass the node filters.

use std::collections::BTreeMap;

use cluster_state::State;
use constraint::{affinity, images};
use types::network_status;
use types::node::NETWORK_PLUGIN;
use types::options::Strategy;
use types::{Node, NodeId, Task, TaskId, TaskState, Timestamp};

use crate::affinities::finds;
use crate::candidates::{draw, seed_of};
use crate::failures::{Failures, penalty, spec_key};
use crate::filter::{self, Constraints, Counts, Filter, has_plugin};
use crate::index::occupied;
use crate::pinning;
use crate::preempt;
use crate::requirements::{Load, Requirements};
use crate::spread::{Rank, order, path};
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
}

impl Explanation {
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
    let preassigned = task.node_id.filter(|_| task.status.state < TaskState::Assigned);
    match preassigned {
        Some(node) => view.nodes().get(node).into_iter().for_each(|n| explainer.evaluate(n)),
        None => view.nodes().iter().for_each(|n| explainer.evaluate(n)),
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
        explainer.reqs.affinities.clone_from(written);
        explainer.constraints = filter::parse_constraints(&explainer.reqs);
    }
    explainer.evaluate(node);
    explainer.nearest.map(|(_, nearest)| nearest.example.detail)
}

/// Collects the explanation of one task, node by node.
struct Explainer<'a> {
    view: &'a State,
    task: &'a Task,
    reqs: Requirements,
    constraints: Constraints,
    binding: Result<volume_claims::Binding, volume_claims::VolumeConflict>,
    failures: Failures,
    evaluated: usize,
    filtered: BTreeMap<Filter, Filtered>,
    exhausted: BTreeMap<String, Exhausted>,
    nearest: Option<(Closeness, Nearest)>,
    coming: Vec<PendingPreemption>,
    strategy: Strategy,
    image: Option<String>,
    /// The number of the service's other active tasks in each branch of the placement preferences.
    branches: BTreeMap<Vec<String>, u64>,
    suitable: Vec<(Score, Ranked)>,
}

/// How close a rejected node comes to fitting; higher is closer. Consists of the first failing
/// filter, then the free amount of the insufficient resource in thousandths of the request.
type Closeness = (Filter, i64);

/// The sort key of a node: the tasks in its branches, then its rank.
type Score = (Vec<u64>, Rank, NodeId);

impl<'a> Explainer<'a> {
    fn new(view: &'a State, task: &'a Task, now: Timestamp) -> Self {
        let reqs = Requirements::of(task);
        let of_cluster = || view.cluster().map(|c| c.spec.options.strategy);
        let strategy = reqs.strategy.or_else(of_cluster).unwrap_or_default();
        let branches = branches(view, task, &reqs);
        let image = image(view, task);
        let mut failures = Failures::default();
        if let Some(service) = task.service_id {
            view.tasks().of_service(service).for_each(|t| failures.record(t));
            failures.expire(now);
        }
        Self {
            constraints: filter::parse_constraints(&reqs),
            binding: pinning::binding(view, task),
            view,
            task,
            reqs,
            failures,
            evaluated: 0,
            filtered: BTreeMap::new(),
            exhausted: BTreeMap::new(),
            nearest: None,
            coming: Vec::new(),
            strategy,
            image,
            branches,
            suitable: Vec::new(),
        }
    }

    fn evaluate(&mut self, node: &Node) {
        self.evaluated += 1;
        if let Some(detail) = self.missing_volume(node) {
            return self.reject(Filter::Pinning, node, detail);
        }
        if let Some(failed) = filter::check_node(&self.reqs, &self.constraints, node) {
            let detail = self.detail_of_node(failed, node);
            return self.reject(failed, node, detail);
        }
        if let Some(detail) = self.unmet_affinity(node) {
            return self.reject(Filter::Affinity, node, detail);
        }
        let (usage, service_tasks) = self.count(node);
        if let Some(lack) = usage.shortage(&self.reqs, node) {
            let shortage = Exhausted {
                resource: lack.resource.to_owned(),
                nodes: 1,
                wanted: lack.wanted,
                free_max: lack.free,
            };
            return self.reject_for_shortage(shortage, node);
        }
        if let Some(port) = self.reqs.ports.iter().find(|p| usage.uses(p)) {
            let detail = format!("port {}/{} is taken", port.0, port.1.name());
            return self.reject(Filter::HostPorts, node, detail);
        }
        let limit = self.reqs.max_replicas;
        if limit > 0 && u64::from(service_tasks) >= limit {
            let detail = format!("{service_tasks} of at most {limit} tasks of the service");
            return self.reject(Filter::MaxReplicas, node, detail);
        }
        let found = self.rank(node, &usage, service_tasks);
        self.suitable.push(found);
    }

    fn rank(&self, node: &Node, usage: &NodeUsage, service_tasks: u32) -> (Score, Ranked) {
        let path = path(&self.reqs.spread, node);
        let in_branch = |depth| self.branches.get(&path[..depth]).copied().unwrap_or(0);
        let counts: Vec<u64> = (1..=path.len()).map(in_branch).collect();
        let held = self.image.as_ref();
        let ranked = Ranked {
            node: node.id,
            hostname: node.hostname().to_owned(),
            branches: path.into_iter().zip(counts.iter().copied()).collect(),
            failures: penalty(self.failures.of(spec_key(self.task)), node.id),
            missed: self.unmet_soft_expressions(node),
            weight: usage.weight(&self.reqs, node),
            holds_image: held.map(|image| images::held(node).any(|i| i == image)),
            service_tasks,
            tasks: usage.active,
        };
        let tasks = (service_tasks, usage.active);
        let rank = Rank {
            failures: ranked.failures,
            misses: u32::try_from(ranked.missed.len()).unwrap_or(u32::MAX),
            order: order(
                self.strategy,
                tasks,
                || ranked.weight,
                || draw(seed_of(Some(&self.task.id)), node.id, 0),
            ),
            pulls: ranked.holds_image == Some(false),
        };
        ((counts, rank, node.id), ranked)
    }

    /// Why the volumes of the task exclude a node.
    fn missing_volume(&self, node: &Node) -> Option<String> {
        match &self.binding {
            Ok(binding) if (binding.common.as_ref()).is_some_and(|c| !c.contains(&node.id)) => {
                Some("it cannot run another service that shares the task's volumes".to_owned())
            }
            Ok(binding) => {
                let required = binding.required.as_ref()?;
                (!required.nodes.contains(&node.id)).then(|| required.describe(self.view))
            }
            Err(conflict) => Some(conflict.describe(self.view)),
        }
    }

    /// Why the task waits, if its volumes are the cause.
    fn volume_reason(&self, nearest: Option<&Nearest>) -> Option<String> {
        let required = match &self.binding {
            Ok(binding) => binding.required.as_ref()?,
            Err(conflict) => return Some(pinning::blocked(self.view, conflict)),
        };
        let failed = nearest.map(|n| n.filter).filter(|f| *f != Filter::Pinning);
        let node = *required.nodes.first()?;
        let reason = || pinning::unavailable(self.view, required, node, failed);
        self.suitable.is_empty().then(reason)
    }

    /// Soft expressions that do not hold on a node.
    fn unmet_soft_expressions(&self, node: &Node) -> Vec<String> {
        let constraints = self.constraints.constraints.iter().flatten();
        let constraints = constraints
            .filter(|c| c.is_soft() && !constraint::matches(c, node))
            .map(ToString::to_string);
        let affinities = self.constraints.affinities.iter().flatten();
        let without = Some(self.task.id);
        let affinities = affinities
            .filter(|a| a.is_soft() && !a.holds(finds(a, self.view, node, without)))
            .map(ToString::to_string);
        constraints.chain(affinities).collect()
    }

    /// The first hard affinity that does not hold on a node.
    fn first_unmet_affinity(&self, node: &Node) -> Option<&affinity::Affinity> {
        let without = Some(self.task.id);
        let affinities = self.constraints.affinities.iter().flatten();
        let mut hard = affinities.filter(|a| !a.is_soft());
        hard.find(|a| !a.holds(finds(a, self.view, node, without)))
    }

    /// Describes the first hard affinity that a node does not satisfy.
    fn unmet_affinity(&self, node: &Node) -> Option<String> {
        if self.constraints.affinities.is_none() {
            let errors = self.reqs.affinities.iter().map(|a| affinity::parse(a));
            return errors.filter_map(Result::err).next().map(|e| e.to_string());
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
    fn count(&mut self, node: &Node) -> (NodeUsage, u32) {
        let view = self.view;
        let mut usage = NodeUsage::default();
        let mut service_tasks = 0;
        let mut urgent: BTreeMap<TaskId, &Task> = BTreeMap::new();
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
                Some(other) => _ = urgent.insert(other.id, other),
                None => {}
            }
        }
        for other in urgent.values() {
            let reqs = Requirements::of(other);
            usage.add(&preempt::nominated_load(&reqs, &usage, node));
        }
        if !ending.is_empty() {
            self.coming.push(PendingPreemption {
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
        let closeness = (filter, share);
        if self.nearest.as_ref().is_none_or(|(c, _)| *c < closeness) {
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
        let detail = format!(
            "{}: {} wanted, {} free",
            shortage.resource,
            amount(&shortage.resource, shortage.wanted),
            amount(&shortage.resource, shortage.free_max)
        );
        let share = i128::from(shortage.free_max) * 1000 / i128::from(shortage.wanted.max(1));
        let share = i64::try_from(share.clamp(0, 1000)).unwrap_or(0);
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

    fn detail_of_node(&self, failed: Filter, node: &Node) -> String {
        match failed {
            Filter::Ready => format!("is {}", node.status.state.name()),
            Filter::Availability => {
                format!("its availability is {}", node.spec.availability.name())
            }
            Filter::Platform => match &node.description {
                Some(d) => format!(
                    "is {}/{} (reported by the node)",
                    d.platform.os, d.platform.architecture
                ),
                None => "has not said what platform it is".to_owned(),
            },
            Filter::Plugins => self.missing_plugins(node),
            Filter::Constraints => self.unmet_constraint(node),
            Filter::RunOptions | Filter::Consent => {
                let failed = filter::check_run_options(&self.reqs, node);
                failed.map(|(_, why)| why).unwrap_or_default()
            }
            Filter::Affinity => self.unmet_affinity(node).unwrap_or_default(),
            other => other.reason(1),
        }
    }

    fn missing_plugins(&self, node: &Node) -> String {
        if node.carries_networks() && filter::lacks_encryption(&self.reqs, node) {
            let needs = types::data_path::REQUIREMENTS;
            return format!("cannot encrypt traffic, which needs {needs}");
        }
        if self.reqs.is_in_mesh && node.blocks_mesh() {
            let why = network_status::problem(node).unwrap_or_default();
            return format!("cannot serve published ports: {why}");
        }
        let missing: Vec<String> = self
            .reqs
            .plugins
            .iter()
            .filter(|p| node.description.as_ref().is_some_and(|d| !has_plugin(d, p)))
            .map(|p| match p.kind {
                types::ingress::PLUGIN_KIND if p.name != types::ingress::PLUGIN_NAME => {
                    "support for HTTPS to its tasks, which needs swarmd 0.4.0".to_owned()
                }
                types::ingress::PLUGIN_KIND => {
                    "support for routes, which needs swarmd 0.3.0 on the machine of its tasks"
                        .to_owned()
                }
                types::image::PLUGIN_KIND => {
                    "access to pushed images, which needs swarmd 0.3.0 with Docker".to_owned()
                }
                types::seed::PLUGIN_KIND if p.name == types::seed::PLUGIN_NAME => {
                    "support for volumes with initial content, which needs swarmd 0.3.0 and a \
                     local Docker Engine that is not rootless"
                        .to_owned()
                }
                types::seed::PLUGIN_KIND if p.name == types::seed::STORED_PLUGIN_NAME => {
                    "support for large files of a project, which needs swarmd 0.4.0 and a local \
                     Docker Engine that is not rootless"
                        .to_owned()
                }
                _ if p.name == types::one_off::PLUGIN_NAME => {
                    "support for one-off commands, which needs swarmd 0.4.0 with Docker".to_owned()
                }
                _ if p.name == types::dual_stack::PLUGIN => {
                    "support for IPv6, which needs swarmd 0.3.0 and a kernel with IPv6".to_owned()
                }
                _ if p.name == types::port_scope::PLUGIN => {
                    "support for ports with an address, interface or constraint, which needs \
                     swarmd 0.3.0"
                        .to_owned()
                }
                kind => format!("{} plugin {}", kind.to_lowercase(), p.name),
            })
            .collect();
        let lacks_networks = missing.contains(&format!("network plugin {NETWORK_PLUGIN}"));
        let lacks = format!("has no {}", missing.join(", "));
        match network_status::problem(node).filter(|_| lacks_networks) {
            Some(why) => format!("{lacks}, it {why}"),
            None => lacks,
        }
    }

    /// The first hard constraint that does not hold for a node.
    fn first_unmet_constraint(&self, node: &Node) -> Option<&constraint::Constraint> {
        let constraints = self.constraints.constraints.iter().flatten();
        let mut hard = constraints.filter(|c| !c.is_soft());
        hard.find(|c| !constraint::matches(c, node))
    }

    fn unmet_constraint(&self, node: &Node) -> String {
        if self.constraints.constraints.is_none() {
            let errors = self.reqs.constraints.iter().map(|c| constraint::parse(c));
            let error = errors.filter_map(Result::err).next();
            return error.map(|e| e.to_string()).unwrap_or_default();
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
        let (_, nearest) = self.nearest.as_ref()?;
        let mut nearest = nearest.clone();
        let node = self.view.nodes().get(nearest.example.node)?;
        match nearest.filter {
            Filter::Constraints => {
                let unmet = self.first_unmet_constraint(node);
                let mut written = self.reqs.constraints.iter();
                let found = written.find(|text| constraint::parse(text).ok().as_ref() == unmet);
                nearest.expression = found.cloned();
                let label = unmet.and_then(constraint::Constraint::required_label);
                nearest.label = label.map(|(name, value)| (name.to_owned(), value.to_owned()));
            }
            Filter::Affinity => {
                let unmet = self.first_unmet_affinity(node);
                let mut written = self.reqs.affinities.iter();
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
        filtered.sort_by_key(|f| std::cmp::Reverse(f.nodes));
        Explanation {
            task: self.task.id,
            node: self.task.node_id,
            evaluated: self.evaluated,
            filtered,
            exhausted: self.exhausted.into_values().collect(),
            ranked: self.suitable.into_iter().map(|(_, ranked)| ranked).collect(),
            suitable,
            nearest,
            preemptions: self.coming,
            volume_reason,
            strategy: self.strategy,
            priority: self.task.service_spec.options.priority,
        }
    }
}

/// Returns the name under which nodes report the image of a service's task, if any does.
fn image(view: &State, task: &Task) -> Option<String> {
    task.service_id?;
    let is_held = |name: &String| {
        let mut nodes = view.nodes().iter();
        nodes.any(|n| images::held(n).any(|i| i == name))
    };
    images::reported(&task.spec().container()?.image).find(is_held)
}

/// Counts the service's active tasks, except `task`, in each branch of its placement preferences.
fn branches(view: &State, task: &Task, reqs: &Requirements) -> BTreeMap<Vec<String>, u64> {
    let mut branches = BTreeMap::new();
    let Some(service) = task.service_id.filter(|_| !reqs.spread.is_empty()) else {
        return branches;
    };
    for other in view.tasks().of_service(service).filter(|t| t.id != task.id) {
        let counts = other.desired_state <= TaskState::Complete;
        let node = occupied(other).filter(|_| counts);
        if let Some(node) = node.and_then(|id| view.nodes().get(id)) {
            let path = path(&reqs.spread, node);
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
