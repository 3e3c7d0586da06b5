//! Summaries of nodes, services and tasks from one version of the cluster state.

use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::sync::Arc;

use cluster_state::State;
use control_base::stacks::stack_label;
use types::one_off::OneOff;
use types::service::UpdateState;
use types::{Node, Service, ServiceId, SlotKey, Task, TaskSpec, TaskState, Timestamp};
use wire::swarm::v1 as pb;

use super::census::{Census, NodeTasks, ServiceTasks};
use super::{shortfall, stack_summaries};

/// Maximum number of tasks in a response.
const TASKS_MAX: usize = 10_000;

/// Answers `Overview.Get`.
pub fn get(state: &State, request: &pb::GetOverviewRequest, now: Timestamp) -> pb::ClusterOverview {
    let census = Census::of(state);

    let with_tasks = |node: &Arc<Node>| {
        let tasks = census.nodes.get(&node.id).copied();
        node_summary(state, node, tasks.unwrap_or_default())
    };
    let mut nodes: Vec<_> = state.nodes().iter().map(with_tasks).collect();
    nodes.sort_by(|a, b| (&a.role, &a.name).cmp(&(&b.role, &b.name)));

    let changed_by_hand = stack_summaries::changed_by_hand(state);
    let summarize = |tasks: &ServiceTasks<'_>| pb::ServiceSummary {
        is_changed_by_hand: changed_by_hand.contains(&tasks.service.id),
        ..service_summary(state, tasks, now)
    };
    let mut services: Vec<_> = census.services.values().map(summarize).collect();
    services.sort_by(|a, b| a.name.cmp(&b.name));

    let mut selected = select_tasks(state, request);
    let limit = TASKS_MAX.min(request.tasks_max as usize);
    let omitted = selected.len().saturating_sub(limit);
    if omitted > 0 {
        // Tasks that need attention must not be the ones that are left out.
        let rank = |task: &&Task| (task.status.state.is_terminal(), task.status.state, task.slot);
        selected.select_nth_unstable_by_key(limit, rank);
        selected.truncate(limit);
    }
    selected.sort_by_key(|&task| {
        (&task.service_annotations().name, SlotKey::of(task), Reverse(task.meta.created_at))
    });

    let failures = failures_by_slot(&census);
    let summary = |task: &Task| {
        let restarts = failures.get(&(task.service_id, SlotKey::of(task)));
        task_summary(state, task, restarts.copied().unwrap_or(0))
    };

    pb::ClusterOverview {
        stacks: stack_summaries::of(state, &services),
        drills: stack_copies::drills(state),
        nodes,
        services,
        tasks: selected.into_iter().map(summary).collect(),
        tasks_omitted: omitted as u64,
    }
}

/// The number of failed tasks in each slot that has any.
fn failures_by_slot(census: &Census<'_>) -> BTreeMap<(Option<ServiceId>, SlotKey), u32> {
    let mut counts = BTreeMap::new();
    for task in census.services.values().flat_map(|tasks| &tasks.failed) {
        let slot = (task.service_id, SlotKey::of(task));
        *counts.entry(slot).or_default() += 1;
    }
    counts
}

fn select_tasks<'a>(state: &'a State, request: &pb::GetOverviewRequest) -> Vec<&'a Task> {
    let tasks = state.tasks();
    let found: Vec<&Arc<Task>> = if !request.task_id.is_empty() {
        let id = request.task_id.parse().ok();
        id.and_then(|id| tasks.get(id)).into_iter().collect()
    } else if !request.node_id.is_empty() {
        let id = request.node_id.parse().ok().into_iter();
        id.flat_map(|id| tasks.on_node(id)).collect()
    } else if !request.service.is_empty() {
        let named = state.services().by_name(&request.service).next();
        let id = named.map(|s| s.id).or(request.service.parse().ok());
        id.into_iter().flat_map(|id| tasks.of_service(id)).collect()
    } else {
        tasks.iter().collect()
    };

    let is_current = |task: &Task| task.is_runnable() || task.is_active();
    let is_wanted = |task: &&Task| {
        (request.with_ended || is_current(task))
            && !task.is_attachment()
            && (request.stack.is_empty() || stack_label(&task.service_spec) == request.stack)
    };
    found.into_iter().map(|task| &**task).filter(is_wanted).collect()
}

/// The image without its digest.
pub(crate) fn image(spec: &TaskSpec) -> String {
    let image = spec
        .container()
        .map(|container| container.image.as_str())
        .or(types::standalone::image(&spec.runtime));
    let name = image.and_then(|image| image.split('@').next());
    name.unwrap_or_default().to_owned()
}

/// The name of a task without its ID, such as `web.2`.
pub(crate) fn task_name(state: &State, task: &Task) -> String {
    if task.service_id.is_none() {
        return types::naming::task_name(task);
    }

    let service = &task.service_annotations().name;
    match SlotKey::of(task) {
        SlotKey::Number(slot) => format!("{service}.{slot}"),
        SlotKey::Node(node) => format!("{service}.{}", state.node_name(node)),
    }
}

fn node_summary(state: &State, node: &Node, tasks: NodeTasks) -> pb::NodeSummary {
    let mut summary = pb::NodeSummary {
        id: node.id.to_string(),
        version: node.meta.version,
        name: state.node_name(node.id),
        role: node.role.name().into(),
        state: node.status.state.name().into(),
        availability: node.spec.availability.name().into(),
        message: node.status.message.clone(),
        address: node.status.addr.clone(),
        labels: node.spec.annotations.labels.clone(),
        tasks: tasks.count,
        reserved_nano_cpus: tasks.nano_cpus,
        reserved_memory_bytes: tasks.memory_bytes,
        ..pb::NodeSummary::default()
    };

    if let Some(description) = &node.description {
        summary.platform =
            format!("{}/{}", description.platform.os, description.platform.architecture);
        summary.engine.clone_from(&description.engine.version);
        summary.nano_cpus = description.resources.nano_cpus.unsigned_abs();
        summary.memory_bytes = description.resources.memory_bytes.unsigned_abs();
    }
    summary
}

fn service_summary(state: &State, tasks: &ServiceTasks<'_>, now: Timestamp) -> pb::ServiceSummary {
    let ServiceTasks { service, counts, .. } = *tasks;
    let spec = &service.spec;
    let update = match service.update_status.as_ref().map(|status| status.state) {
        Some(UpdateState::Updating) => "updating",
        Some(UpdateState::RollbackStarted) => "rolling back",
        Some(UpdateState::Paused) => "update paused",
        Some(UpdateState::RollbackPaused) => "rollback paused",
        _ => "",
    };

    let networks = spec
        .attachments()
        .iter()
        .filter_map(|attachment| state.attached_network(&attachment.target));
    let ports = match &service.endpoint {
        Some(endpoint) => overlay::reach::effective_ports(&service.spec, endpoint),
        None => Vec::new(),
    };
    let run = service.job_status.map(|job| job.iteration);
    let is_of_run = |task: &&&Task| run.is_some() && task.job_iteration == run;
    let schedule = spec
        .options
        .schedule
        .as_ref()
        .map(|schedule| format!("{} {}", schedule.cron, schedule.time_zone));

    let lacks_tasks = !spec.mode.is_job() && counts.running < counts.desired;
    let expected_missing = if lacks_tasks { shortfall::expected(state, tasks, now) } else { 0 };
    let has_ended = |task: &Arc<Task>| task.status.state.is_terminal();

    pb::ServiceSummary {
        expected_missing,
        has_finished: expected_missing > 0
            && state.tasks().of_service(service.id).all(has_ended)
            && state.tasks().of_service(service.id).any(|task| task.status.has_finished()),
        is_changed_by_hand: false,
        schedule: schedule.unwrap_or_default().trim_end().to_owned(),
        next_run_ns: orchestrator::next_run(state, service, now).map_or(0, |time| time.0),
        failed: tasks.failed.iter().filter(is_of_run).count() as u64,
        id: service.id.to_string(),
        version: service.meta.version,
        name: spec.annotations.name.clone(),
        stack: stack_label(spec),
        mode: OneOff::of(spec).map_or(spec.mode.name(), |_| "one-off job").into(),
        image: image(&spec.task),
        desired: counts.desired,
        running: counts.running,
        completed: counts.completed,
        update: update.into(),
        // Try the promotion on a copy, only to learn whether it is possible.
        can_promote: spec.options.canary > 0 && orchestrator::promote(&mut service.clone()),
        canary_waits: service.is_canary_held(),
        can_roll_back: super::history::has_rollback_target(state, service),
        ports: ports.iter().map(Into::into).collect(),
        networks: networks.map(|n| n.spec.annotations.name.clone()).collect(),
    }
}

fn task_summary(state: &State, task: &Task, restarts: u32) -> pb::TaskSummary {
    let service = task.service_id.and_then(|id| state.services().get(id));
    let is_replaced = |service: &Arc<Service>| {
        let update = service.update_status.as_ref();
        let node = task.node_id.and_then(|id| state.nodes().get(id));
        update.is_some_and(|update| !update.state.is_over())
            && spec_diff::is_outdated(task, service, node.map(AsRef::as_ref))
    };
    let node = task.node_id;

    pb::TaskSummary {
        id: task.id.to_string(),
        name: task_name(state, task),
        service: service.map_or_else(String::new, |s| s.spec.annotations.name.clone()),
        node_id: node.map(|id| id.to_string()).unwrap_or_default(),
        node: node.map(|id| state.node_name(id)).unwrap_or_default(),
        state: task.status.state.name().into(),
        desired_state: task.desired_state.name().into(),
        error: task.status.err.to_string(),
        image: image(task.spec()),
        since_ns: task.status.timestamp.0,
        restarts,
        lost: task.is_active() && node.is_some_and(|id| state.is_node_lost(id)),
        outdated: task.status.state == TaskState::Running && service.is_some_and(is_replaced),
        slot: task.slot,
    }
}
