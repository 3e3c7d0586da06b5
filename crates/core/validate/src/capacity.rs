//! Detects update policies and replica counts that the current nodes can never satisfy.
//!
//! A node counts if it is admitted, not drained, and matches the constraints, even if it is down.
//! Its capacity follows from the service's fixed ports, the per-node limit and the node's
//! resources. The node is assumed to be empty, except for the ports that other services hold. A
//! rejected spec is therefore certain to stall, while an accepted one may still have to wait.

use std::collections::BTreeSet;

use cluster_state::State;
use constraint::Constraint;
use types::capacity::{Capacity, SLOTS_LABEL};
use types::node::Membership;
use types::resources::{count_by_kind, required_by_kind};
use types::service::{Protocol, PublishMode, UpdateConfig, UpdateOrder};
use types::{
    Availability, Node, Resources, Service, ServiceId, ServiceMode, ServiceSpec, TaskState,
};

use crate::problem::{Check, Invalid, Problem};
use crate::templates::check_supported;
use crate::timing::warn_deadline;

type Port = (u32, Protocol);

/// How many tasks of a service a node can take, and what sets the limit.
struct NodeCapacity {
    hostname: String,
    tasks: u64,
    limit: String,
}

/// Returns the policies that the current nodes can never satisfy. `id` is the service's ID if it
/// already exists.
pub fn unsatisfiable_policies(
    view: &State,
    id: Option<ServiceId>,
    spec: &ServiceSpec,
) -> Vec<Problem> {
    let mut check = Check::default();
    let policies = [("update", &spec.update), ("rollback", &spec.rollback)];
    if policies.iter().any(|(_, config)| starts_first(config)) {
        let capacities = capacities(view, id, spec);
        for (name, _) in policies.iter().filter(|(_, config)| starts_first(config)) {
            check_start_first(&mut check, name, spec, &capacities);
        }
    }
    check.into_problems()
}

/// Rejects a new or updated service with [`unsatisfiable_policies`]. A policy that became
/// unsatisfiable because nodes have left does not block unrelated changes.
///
/// # Errors
/// If there is such a problem.
pub fn service_policies(
    view: &State,
    old: Option<&Service>,
    spec: &ServiceSpec,
) -> Result<(), Invalid> {
    let touched = |old: &Service| {
        let was = &old.spec;
        (was.mode, &was.task, &was.endpoint) != (spec.mode, &spec.task, &spec.endpoint)
            || (was.update, was.rollback) != (spec.update, spec.rollback)
    };
    if !old.is_none_or(touched) {
        return Ok(());
    }
    let mut check = Check::default();
    let stored = old.map(|old| old.spec.as_ref());
    check_supported(&mut check, view, stored, spec, || may_run_on_stock_engine(view, spec));
    check.finish()?;
    let problems = unsatisfiable_policies(view, old.map(|s| s.id), spec);
    if problems.is_empty() { Ok(()) } else { Err(Invalid { problems }) }
}

/// Returns warnings for a valid spec that would leave tasks pending on the current nodes.
pub fn capacity_warnings(view: &State, id: Option<ServiceId>, spec: &ServiceSpec) -> Vec<Problem> {
    let mut check = Check::default();
    warn_deadline(&mut check, spec);
    crate::local_network::warn(&mut check, view, spec);
    crate::static_address::warn(&mut check, view, id, spec);

    let has_slot_limit = |node: &Node| Capacity::of(node, view.overcommit()).slots.is_some();
    if fixed_ports(spec).is_empty()
        && spec.task.placement.is_none()
        && spec.task.reservations().is_none()
        && !view.nodes().iter().any(|node| has_slot_limit(node))
    {
        return check.into_problems();
    }

    let capacities = capacities(view, id, spec);
    let wanted = spec.mode.concurrent_tasks().unwrap_or(0);
    let capacity = total(&capacities);

    if wanted > 0 && capacities.is_empty() && !view.nodes().is_empty() {
        check.fail(
            "task.placement",
            "no node of the cluster fits, so every task waits for one that does",
        );
    } else if wanted > capacity && !capacities.is_empty() {
        check.fail(
            "mode",
            format_args!(
                "{wanted} tasks are asked for and the {} that fit take {capacity} at most ({}): \
                 the others wait",
                nodes(capacities.len()),
                tightest_limit(&capacities),
            ),
        );
    }
    check.into_problems()
}

fn starts_first(config: &Option<UpdateConfig>) -> bool {
    config.is_some_and(|c| c.order == UpdateOrder::StartFirst)
}

fn check_start_first(
    check: &mut Check,
    name: &str,
    spec: &ServiceSpec,
    capacities: &[NodeCapacity],
) {
    let path = format!("{name}.order");
    match spec.mode {
        ServiceMode::Replicated { replicas } => {
            let capacity = total(capacities);
            check.require(
                replicas == 0 || capacities.is_empty() || capacity > replicas,
                path,
                format_args!(
                    "start-first needs room for one task beside the {replicas} replicas, and the \
                     {} that fit take {capacity} at most ({}): use stop-first, fewer replicas or \
                     more nodes",
                    nodes(capacities.len()),
                    tightest_limit(capacities),
                ),
            );
        }
        ServiceMode::Global => {
            if let Some(tight) = capacities.iter().find(|node| node.tasks < 2) {
                check.fail(
                    path,
                    format_args!(
                        "start-first needs room for a second task on each node, and node {} has \
                         none ({}): use stop-first",
                        tight.hostname, tight.limit
                    ),
                );
            }
        }
        ServiceMode::ReplicatedJob { .. } | ServiceMode::GlobalJob => {}
    }
}

fn nodes(count: usize) -> String {
    match count {
        1 => "1 node".to_owned(),
        n => format!("{n} nodes"),
    }
}

fn total(capacities: &[NodeCapacity]) -> u64 {
    capacities.iter().fold(0, |sum: u64, r| sum.saturating_add(r.tasks))
}

/// Describes the limit of the node with the least capacity.
fn tightest_limit(capacities: &[NodeCapacity]) -> &str {
    let least = capacities.iter().min_by_key(|r| r.tasks);
    least.map_or("", |r| &r.limit)
}

fn capacities(view: &State, id: Option<ServiceId>, spec: &ServiceSpec) -> Vec<NodeCapacity> {
    let ports = fixed_ports(spec);
    let nodes = eligible_nodes(view, spec);
    nodes.map(|node| capacity(view, id, spec, &ports, node)).collect()
}

/// Returns whether any eligible node is a stock engine. Also returns `true` if the state has no
/// nodes, as in an offline check, because a stock engine cannot be ruled out then.
fn may_run_on_stock_engine(view: &State, spec: &ServiceSpec) -> bool {
    let mut described = eligible_nodes(view, spec).filter_map(|node| node.description.as_ref());
    view.nodes().is_empty() || described.any(|node| !node.runs_swarmd())
}

fn eligible_nodes<'a>(view: &'a State, spec: &ServiceSpec) -> impl Iterator<Item = &'a Node> {
    let placement = spec.task.placement.as_ref();
    let texts = placement.map_or(&[][..], |p| &p.constraints);
    // Invalid constraints are reported by the check of their own field.
    let mut constraints = constraint::parse_all(texts).unwrap_or_default();
    constraints.retain(|c| !c.is_soft());
    let nodes = view.nodes().iter().map(AsRef::as_ref);
    nodes.filter(move |node| may_use(node, &constraints))
}

/// Whether the service may have tasks on a node.
fn may_use(node: &Node, constraints: &[Constraint]) -> bool {
    node.spec.membership == Membership::Accepted
        && node.spec.availability != Availability::Drain
        && constraints.iter().all(|c| constraint::matches(c, node))
}

fn capacity(
    view: &State,
    id: Option<ServiceId>,
    spec: &ServiceSpec,
    ports: &BTreeSet<Port>,
    node: &Node,
) -> NodeCapacity {
    let mut limits: Vec<(u64, String)> = Vec::new();
    if let Some((port, _)) = ports.first() {
        limits.push((1, format!("port {port} is there once per node")));
        if let Some((port, other)) = taken_port(view, id, ports, node) {
            limits.push((0, format!("port {port} of a node belongs to service {other}")));
        }
    }

    let placement = spec.task.placement.as_ref();
    if let Some(max) = placement.map(|rules| rules.max_replicas).filter(|max| *max > 0) {
        limits.push((max, format!("at most {max} tasks per node are allowed")));
    }
    let overcommit = view.overcommit();
    if let Some(slots) = Capacity::of(node, overcommit).slots {
        limits.push((slots.into(), format!("a node has the label {SLOTS_LABEL}={slots}")));
    }
    let available =
        node.description.as_ref().map(|description| overcommit.reservable(&description.resources));
    if let (Some(available), Some(wanted)) = (available, spec.task.reservations()) {
        limits.extend(by_resources(&available, wanted));
    }

    let least = limits.into_iter().min_by_key(|(tasks, _)| *tasks);
    let (tasks, limit) = least.unwrap_or((u64::MAX, String::new()));
    NodeCapacity { hostname: node.hostname().to_owned(), tasks, limit }
}

fn by_resources(available: &Resources, wanted: &Resources) -> Vec<(u64, String)> {
    let fits =
        |available: i64, wanted: i64| u64::try_from(available.max(0) / wanted.max(1)).unwrap_or(0);

    let mut limits = Vec::new();
    if wanted.nano_cpus > 0 {
        let text = "each task reserves CPU".to_owned();
        limits.push((fits(available.nano_cpus, wanted.nano_cpus), text));
    }
    if wanted.memory_bytes > 0 {
        let text = "each task reserves memory".to_owned();
        limits.push((fits(available.memory_bytes, wanted.memory_bytes), text));
    }

    let units = count_by_kind(&available.generic);
    for (kind, count) in required_by_kind(&wanted.generic) {
        let offered = units.get(kind).copied().unwrap_or(0);
        limits.push((fits(offered, count), format!("each task reserves {kind}")));
    }
    limits
}

/// Returns the host-mode ports that have a fixed published number.
fn fixed_ports(spec: &ServiceSpec) -> BTreeSet<Port> {
    let ports = spec.endpoint.iter().flat_map(|e| &e.ports);
    ports
        .filter(|p| p.publish_mode == PublishMode::Host && p.published_port != 0)
        .map(|p| (p.published_port, p.protocol))
        .collect()
}

/// Returns one of `ports` that another service's task holds on the node, and that service's name.
fn taken_port(
    view: &State,
    id: Option<ServiceId>,
    ports: &BTreeSet<Port>,
    node: &Node,
) -> Option<(u32, String)> {
    let there = view.tasks().on_node(node.id);
    let mut others = there.filter(|t| {
        t.service_id.is_some()
            && t.service_id != id
            && t.desired_state <= TaskState::Complete
            && t.is_active()
    });
    others.find_map(|task| {
        let held = fixed_ports(&task.service_spec);
        let (port, _) = *held.intersection(ports).next()?;
        Some((port, task.service_annotations().name.clone()))
    })
}
