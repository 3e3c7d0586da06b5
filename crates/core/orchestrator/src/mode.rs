//! Service modes: which slots a service has, and how many are active at a time.

use std::collections::BTreeMap;

use types::{Availability, NodeState, ServiceMode, SlotKey, TaskState};

use crate::job_deadline::{Deadline, has_expired};
use crate::job_schedule;
use crate::node_fit;
use crate::service_view::ServiceView;
use crate::slot::Slot;
use crate::slot_index::SlotIndex;

/// What should happen to a slot.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum SlotIntent {
    /// Keep a task running.
    Keep,
    /// Stop its tasks and keep their records.
    Stop,
    /// Stop its tasks and delete their records.
    Remove,
}

pub(crate) fn intent(service_view: &ServiceView<'_>, key: SlotKey) -> SlotIntent {
    match intent_by_mode(service_view, key) {
        SlotIntent::Keep if service_view.is_stopped() => SlotIntent::Stop,
        SlotIntent::Keep if Deadline::passed(service_view, key).is_some() => SlotIntent::Stop,
        intent => intent,
    }
}

fn intent_by_mode(service_view: &ServiceView<'_>, key: SlotKey) -> SlotIntent {
    let spec = &service_view.service.spec;
    match (service_view.mode, key) {
        (ServiceMode::Replicated { .. }, SlotKey::Number(_)) => SlotIntent::Keep,
        (ServiceMode::ReplicatedJob { total_completions, .. }, SlotKey::Number(number))
            if number < total_completions =>
        {
            SlotIntent::Keep
        }
        (ServiceMode::Global | ServiceMode::GlobalJob, SlotKey::Node(node)) => {
            match service_view.view.nodes().get(node) {
                None => SlotIntent::Remove,
                Some(node) if node_fit::keeps_task(node, &spec.task) => SlotIntent::Keep,
                Some(_) => SlotIntent::Stop,
            }
        }
        _ => SlotIntent::Remove,
    }
}

/// Whether this is a node's slot that gets a task as soon as it is empty. For numbered slots, see
/// [`missing`].
pub(crate) fn is_filled_when_empty(service_view: &ServiceView<'_>, key: SlotKey) -> bool {
    let SlotKey::Node(node) = key else {
        return false;
    };
    if !service_view.is_current_run() || job_schedule::is_before_first_run(service_view) {
        return false;
    }
    let is_job = service_view.service.spec.mode.is_job();
    service_view.view.nodes().get(node).is_some_and(|n| {
        n.spec.availability == Availability::Active
            && (!is_job || n.status.state == NodeState::Ready)
    })
}

/// Whether an update may change the slot. A global service's task on a paused node is left alone.
pub(crate) fn takes_updates(service_view: &ServiceView<'_>, key: SlotKey) -> bool {
    if service_view.service.spec.mode.is_job() {
        return false;
    }
    match key {
        SlotKey::Number(_) => true,
        SlotKey::Node(_) => is_filled_when_empty(service_view, key),
    }
}

/// Returns the numbered slots to fill. Slots with history come first, because their task may have
/// to be recreated with its old spec.
pub(crate) fn missing(service_view: &ServiceView<'_>, slot_index: &SlotIndex) -> Vec<SlotKey> {
    if service_view.is_stopped()
        || job_schedule::is_before_first_run(service_view)
        || has_expired(service_view)
    {
        return Vec::new();
    }
    let (first, end, count) = match service_view.mode {
        ServiceMode::Replicated { replicas } => {
            (1, u64::MAX, replicas.saturating_sub(slot_index.held()))
        }
        ServiceMode::ReplicatedJob { max_concurrent, total_completions } => {
            let remaining = max_concurrent.saturating_sub(slot_index.busy());
            let open = total_completions.saturating_sub(slot_index.held());
            (0, total_completions, remaining.min(open))
        }
        ServiceMode::Global | ServiceMode::GlobalJob => return Vec::new(),
    };
    let count = usize::try_from(count).unwrap_or(usize::MAX);
    let count = count.min(crate::budget::ACTIONS_PER_PLAN_MAX);
    slot_index.free_numbers(first..end).take(count).collect()
}

/// Returns the slots to remove when a replicated service is scaled down.
///
/// Slots that will never run a task again are removed first. The rest follows SwarmKit: next come
/// slots that have no node or more than one task, then slots on the nodes with the most replicas.
/// Within a node, slots that are not running go first, then higher slot numbers.
///
/// A service with volume claims gives up its highest slots instead. Scaling up fills the lowest
/// ones, so scaling down and up again never exchanges a slot's data for an empty volume.
pub(crate) fn surplus(service_view: &ServiceView<'_>, slot_index: &SlotIndex) -> Vec<SlotKey> {
    let ServiceMode::Replicated { replicas } = service_view.service.spec.mode else {
        return Vec::new();
    };
    if slot_index.held() <= replicas {
        return Vec::new();
    }
    let mut ranked: Vec<ScaleDownRank> = Slot::read_all(service_view)
        .iter()
        .filter(|slot| slot_index.holds(slot.key))
        .map(|slot| ScaleDownRank::of(service_view, slot))
        .collect();
    let keep = usize::try_from(replicas).unwrap_or(usize::MAX);
    let spec = &service_view.service.spec;
    if volume_claims::has_claims(spec) || volume_claims::has_image_volumes(service_view.view, spec)
    {
        ranked.sort_by_key(|r| r.key);
        return ranked.into_iter().skip(keep).map(|r| r.key).collect();
    }
    ranked.sort_by_key(|r| (!r.runs, r.key));
    let mut copies = BTreeMap::new();
    for slot in &mut ranked {
        if let Some(node) = slot.node {
            let copy = copies.entry(node).or_insert(0u64);
            slot.copy = Some(*copy);
            *copy += 1;
        }
    }
    ranked.sort_by_key(|r| (r.ended, r.copy.unwrap_or(u64::MAX)));
    ranked.into_iter().skip(keep).map(|r| r.key).collect()
}

struct ScaleDownRank {
    key: SlotKey,
    /// Whether its last task ended and will not be restarted.
    ended: bool,
    runs: bool,
    node: Option<types::NodeId>,
    copy: Option<u64>,
}

impl ScaleDownRank {
    fn of(service_view: &ServiceView<'_>, slot: &Slot<'_>) -> Self {
        let live: Vec<_> = slot.tasks().filter(|t| service_view.is_wanted(t)).collect();
        let single = match live.as_slice() {
            [one] => Some(*one),
            _ => None,
        };
        Self {
            key: slot.key,
            ended: live.is_empty(),
            runs: live.iter().any(|t| t.status.state == TaskState::Running),
            node: single.and_then(|t| t.node_id),
            copy: None,
        }
    }
}
