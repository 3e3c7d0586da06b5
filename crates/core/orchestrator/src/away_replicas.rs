//! Counts the replicas that are away with their data against an update's parallelism.
//!
//! A replica with a pinned volume of its own cannot be replaced on another node, and may belong to
//! a database that needs a quorum. This applies to services that do not declare a set.

use members::{Override, Purpose};
use types::service::FailureAction;
use types::{Availability, NodeId, ServiceMode, SlotKey, Task, TaskId, TaskState};

use crate::service_view::ServiceView;
use crate::slot::Slot;
use crate::slot_index::{Progress, SlotIndex};
use crate::update_plan::UpdatePlan;

/// A replica that does not run, and is pinned to a node.
struct Away {
    key: SlotKey,
    node: NodeId,
    is_node_available: bool,
}

/// Takes running replicas out of a plan while others are away. `free` is the number of slots that
/// the parallelism would otherwise allow.
pub(crate) fn limit(
    service_view: &ServiceView<'_>,
    slot_index: &SlotIndex,
    free: usize,
    mut plan: UpdatePlan,
) -> UpdatePlan {
    if plan.slots.is_empty() {
        return plan;
    }

    let ignores_failures = service_view.update_config().failure_action == FailureAction::Continue;
    let mut repairable = Vec::new();
    let mut awaited = Vec::new();
    for away in find(service_view) {
        let summary = slot_index.get(away.key).copied().unwrap_or_default();
        let update = summary.slot_update;
        let is_counted = update.is_some_and(|u| matches!(u.progress, Progress::Waiting { .. }));
        let is_tolerated = ignores_failures || update.is_some_and(|update| update.failed);

        if away.is_node_available && summary.outdated.is_some() {
            repairable.push(away.key);
        } else if !(is_counted || away.is_node_available && is_tolerated) {
            awaited.push(away.key);
        }
    }
    if repairable.is_empty() && awaited.is_empty() {
        return plan;
    }

    let others: Vec<_> = (slot_index.in_update_order())
        .filter(|key| !repairable.contains(key) && !awaited.contains(key))
        .collect();
    if repairable.is_empty() && others.is_empty() {
        return plan;
    }

    // The replicas that the update may bring back go first.
    repairable.truncate(free);
    let is_overridden = others.first().is_some_and(|key| has_override(service_view, *key));
    let taken = repairable.len() + if is_overridden { 0 } else { awaited.len() };
    plan.slots = repairable;
    plan.slots.extend(others.into_iter().take(free.saturating_sub(taken)));
    plan
}

/// Describes the replica that an update waits for, if those on unavailable nodes use up its
/// parallelism.
pub(crate) fn describe(service_view: &ServiceView<'_>) -> Option<String> {
    let mut away = find(service_view);
    away.retain(|away| !away.is_node_available);
    let first = away.first()?;

    (1..=away.len() as u64).contains(&service_view.update_config().parallelism).then(|| {
        let name = &service_view.service.spec.annotations.name;
        let node = service_view.view.node_name(first.node);
        format!("waits for {name}.{}, whose data is on the unavailable node {node}", first.key)
    })
}

fn has_override(service_view: &ServiceView<'_>, key: SlotKey) -> bool {
    let slot = Slot::read(service_view, key);
    let mut tasks = slot.tasks().filter(|task| task.is_runnable());
    tasks.any(|task| Override::of(task, Purpose::Update, service_view.now).is_some())
}

fn find(service_view: &ServiceView<'_>) -> Vec<Away> {
    let view = service_view.view;
    let spec = &service_view.service.spec;
    let has_data = volume_claims::has_claims(spec) || volume_claims::has_image_volumes(view, spec);
    let has_replicas = matches!(spec.mode, ServiceMode::Replicated { replicas: 2.. });
    if !has_data || !has_replicas {
        return Vec::new();
    }

    let is_away = |slot: &Slot<'_>| {
        let wanted = || slot.tasks().filter(|task| service_view.is_wanted(task));
        let runs = wanted().any(|task| {
            task.status.state == TaskState::Running
                && !service_view.is_lost(task)
                && !service_view.is_leaving(task)
        });
        wanted().next().is_some() && !runs
    };
    let locate = |slot: Slot<'_>| {
        let node = node_of_own_data(service_view, slot.key)?;
        let known = view.nodes().get(node);
        let is_active =
            known.is_some_and(|node| node.effective_availability() == Availability::Active);
        Some(Away { key: slot.key, node, is_node_available: is_active && !view.is_node_lost(node) })
    };
    Slot::read_all(service_view).into_iter().filter(is_away).filter_map(locate).collect()
}

/// Returns the node that a slot is pinned to under the new spec, by a volume that only it writes.
fn node_of_own_data(service_view: &ServiceView<'_>, key: SlotKey) -> Option<NodeId> {
    let service = service_view.service;
    let task = Task {
        service_id: Some(service.id),
        slot: key.number(),
        ..Task::new(TaskId::MIN, service.spec.clone())
    };

    let volumes = volume_claims::uses(service_view.view, &task);
    volumes
        .iter()
        .filter(|used| used.waits && !used.mount.readonly && (used.is_per_slot || !used.is_sole))
        .find_map(|used| Some(used.claim(service_view.view)?.node))
}
