//! Service modes: which slots a service has, and how many are active at a time.

use std::collections::BTreeMap;

use types::{Availability, NodeState, ServiceMode, SlotKey, TaskState};

use crate::budget::ACTIONS_PER_PLAN_MAX;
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
    /// Leave its tasks alone until its node returns, and create none.
    Await,
    /// Stop its tasks and keep their records.
    Stop,
    /// Stop its tasks and delete their records.
    Remove,
}

/// Decides what should happen to a slot. A stopped service and an expired job run keep no task.
pub(crate) fn intent(service_view: &ServiceView<'_>, key: SlotKey) -> SlotIntent {
    match intent_by_mode(service_view, key) {
        SlotIntent::Keep | SlotIntent::Await
            if service_view.is_stopped() || Deadline::passed(service_view, key).is_some() =>
        {
            SlotIntent::Stop
        }
        intent => intent,
    }
}

fn intent_by_mode(service_view: &ServiceView<'_>, key: SlotKey) -> SlotIntent {
    let spec = &service_view.service.spec;
    match (service_view.mode, key) {
        // The members of a set are numbered without gaps.
        (ServiceMode::Replicated { replicas }, SlotKey::Number(number))
            if number > replicas && types::members::is_member(spec) =>
        {
            SlotIntent::Remove
        }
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
                Some(node) if node_fit::wants_task(node, &spec.task) => SlotIntent::Await,
                Some(_) => SlotIntent::Stop,
            }
        }
        _ => SlotIntent::Remove,
    }
}

/// Whether this is a node's slot that gets a task as soon as it is empty. For numbered slots, see
/// [`missing_slots`].
pub(crate) fn is_filled_when_empty(service_view: &ServiceView<'_>, key: SlotKey) -> bool {
    let SlotKey::Node(node) = key else {
        return false;
    };
    if !service_view.is_current_run() || job_schedule::is_before_first_run(service_view) {
        return false;
    }

    let is_job = service_view.service.spec.mode.is_job();
    service_view.view.nodes().get(node).is_some_and(|node| {
        node.effective_availability() == Availability::Active
            && (!is_job || node.status.state == NodeState::Ready)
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
pub(crate) fn missing_slots(
    service_view: &ServiceView<'_>,
    slot_index: &SlotIndex,
) -> Vec<SlotKey> {
    if service_view.is_stopped()
        || job_schedule::is_before_first_run(service_view)
        || has_expired(service_view)
    {
        return Vec::new();
    }

    let (numbers, missing) = match service_view.mode {
        ServiceMode::Replicated { replicas } => {
            (1..u64::MAX, replicas.saturating_sub(slot_index.held()))
        }
        ServiceMode::ReplicatedJob { max_concurrent, total_completions } => {
            let free_concurrency = max_concurrent.saturating_sub(slot_index.busy());
            let unstarted = total_completions.saturating_sub(slot_index.held());
            (0..total_completions, free_concurrency.min(unstarted))
        }
        ServiceMode::Global | ServiceMode::GlobalJob => return Vec::new(),
    };

    let count = usize::try_from(missing).unwrap_or(usize::MAX).min(ACTIONS_PER_PLAN_MAX);
    slot_index.free_numbers(numbers).take(count).collect()
}

/// Returns the slots to remove when a replicated service is scaled down.
///
/// Slots that will never run a task again are removed first. The rest follows SwarmKit: next come
/// slots that have no node or more than one task, then slots on the nodes with the most replicas.
/// Within a node, slots that are not running go first, then higher slot numbers.
///
/// A service with volume claims gives up its highest slots instead. Scaling up fills the lowest
/// ones, so scaling down and up again never exchanges a slot's data for an empty volume.
pub(crate) fn surplus_slots(
    service_view: &ServiceView<'_>,
    slot_index: &SlotIndex,
) -> Vec<SlotKey> {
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

    let spec = &service_view.service.spec;
    if volume_claims::has_claims(spec) || volume_claims::has_image_volumes(service_view.view, spec)
    {
        ranked.sort_by_key(|rank| rank.key);
    } else {
        sort_for_even_spread(&mut ranked);
    }

    let keep = usize::try_from(replicas).unwrap_or(usize::MAX);
    ranked.into_iter().skip(keep).map(|rank| rank.key).collect()
}

/// Sorts the slots to keep to the front: the first replica on each node, then the second, and so
/// on.
fn sort_for_even_spread(ranked: &mut [ScaleDownRank]) {
    ranked.sort_by_key(|rank| (!rank.is_running, rank.key));

    let mut replicas_by_node = BTreeMap::new();
    for rank in ranked.iter_mut() {
        if let Some(node) = rank.node {
            let replicas = replicas_by_node.entry(node).or_insert(0u64);
            rank.position_on_node = Some(*replicas);
            *replicas += 1;
        }
    }

    ranked.sort_by_key(|rank| (rank.has_ended, rank.position_on_node.unwrap_or(u64::MAX)));
}

struct ScaleDownRank {
    key: SlotKey,
    /// Whether its last task ended and will not be restarted.
    has_ended: bool,
    is_running: bool,
    /// The node of its task, if it has exactly one, which is neither unhealthy nor on a down node.
    node: Option<types::NodeId>,
    /// How many of the service's slots on that node rank before this one.
    position_on_node: Option<u64>,
}

impl ScaleDownRank {
    fn of(service_view: &ServiceView<'_>, slot: &Slot<'_>) -> Self {
        let wanted: Vec<_> = slot.tasks().filter(|task| service_view.is_wanted(task)).collect();
        let single = match wanted.as_slice() {
            [task] if !service_view.is_lost(task) && !task.is_unhealthy_replica() => Some(*task),
            _ => None,
        };
        Self {
            key: slot.key,
            has_ended: wanted.is_empty(),
            is_running: wanted.iter().any(|task| task.status.state == TaskState::Running),
            node: single.and_then(|task| task.node_id),
            position_on_node: None,
        }
    }
}
