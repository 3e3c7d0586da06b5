//! Modes as data: which slots a service wants, and how many of them at a time.

use std::collections::BTreeMap;

use types::{Availability, NodeState, ServiceMode, SlotKey, TaskState};

use crate::deadline::{Deadline, has_expired};
use crate::fit;
use crate::schedule;
use crate::service_view::ServiceView;
use crate::slot::Slot;
use crate::slot_index::SlotIndex;

/// What a service wants of a slot.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Want {
    /// What is in it is kept going.
    Keep,
    /// What is in it stops; the records stay.
    Stop,
    /// What is in it stops; the records go.
    Forget,
}

/// What the service wants of a slot.
pub(crate) fn want(service_view: &ServiceView<'_>, key: SlotKey) -> Want {
    match want_by_mode(service_view, key) {
        Want::Keep if Deadline::passed(service_view, key).is_some() => Want::Stop,
        want => want,
    }
}

fn want_by_mode(service_view: &ServiceView<'_>, key: SlotKey) -> Want {
    let spec = &service_view.service.spec;
    match (service_view.mode, key) {
        (ServiceMode::Replicated { .. }, SlotKey::Number(_)) => Want::Keep,
        (
            ServiceMode::ReplicatedJob {
                total_completions, ..
            },
            SlotKey::Number(number),
        ) if number < total_completions => Want::Keep,
        (ServiceMode::Global | ServiceMode::GlobalJob, SlotKey::Node(node)) => {
            match service_view.view.nodes().get(node) {
                None => Want::Forget,
                Some(node) if fit::keeps_task(node, &spec.task) => Want::Keep,
                Some(_) => Want::Stop,
            }
        }
        _ => Want::Forget,
    }
}

/// Whether an empty slot that is kept gets a task as soon as it is seen. Numbered slots are
/// filled by number, see [`missing`].
pub(crate) fn fills_at_sight(service_view: &ServiceView<'_>, key: SlotKey) -> bool {
    let SlotKey::Node(node) = key else {
        return false;
    };
    if !service_view.is_present() || schedule::is_before_first_run(service_view) {
        return false;
    }
    let is_job = service_view.service.spec.mode.is_job();
    service_view.view.nodes().get(node).is_some_and(|n| {
        n.spec.availability == Availability::Active
            && (!is_job || n.status.state == NodeState::Ready)
    })
}

/// Whether an update may touch the slot: a paused node keeps what it has.
pub(crate) fn takes_updates(service_view: &ServiceView<'_>, key: SlotKey) -> bool {
    if service_view.service.spec.mode.is_job() {
        return false;
    }
    match key {
        SlotKey::Number(_) => true,
        SlotKey::Node(_) => fills_at_sight(service_view, key),
    }
}

/// The numbered slots that are to be filled now: first those that had a task, which may have to
/// come back as it was.
pub(crate) fn missing(service_view: &ServiceView<'_>, slot_index: &SlotIndex) -> Vec<SlotKey> {
    if schedule::is_before_first_run(service_view) || has_expired(service_view) {
        return Vec::new();
    }
    let (first, end, count) = match service_view.mode {
        ServiceMode::Replicated { replicas } => {
            (1, u64::MAX, replicas.saturating_sub(slot_index.held()))
        }
        ServiceMode::ReplicatedJob {
            max_concurrent,
            total_completions,
        } => {
            let room = max_concurrent.saturating_sub(slot_index.busy());
            let open = total_completions.saturating_sub(slot_index.held());
            (0, total_completions, room.min(open))
        }
        ServiceMode::Global | ServiceMode::GlobalJob => return Vec::new(),
    };
    let count = usize::try_from(count).unwrap_or(usize::MAX);
    let count = count.min(crate::budget::ACTIONS_PER_PLAN_MAX);
    slot_index.free_numbers(first..end).take(count).collect()
}

/// The slots of a replicated service to give up, as whole slots.
///
/// SwarmKit's order: slots that run come before those that do not, then by number; each slot
/// with one placed task is then numbered among those of its node, and slots are kept in the order
/// of that number. So the most crowded nodes lose tasks first, and slots that are not placed, or
/// are in transition, go before all others. Those in which nothing is to run any more go first.
///
/// A service with claims gives up its highest slots instead. Scaling up fills the lowest ones, so
/// scaling down and up again never exchanges a slot's data for an empty volume.
pub(crate) fn surplus(service_view: &ServiceView<'_>, slot_index: &SlotIndex) -> Vec<SlotKey> {
    let ServiceMode::Replicated { replicas } = service_view.service.spec.mode else {
        return Vec::new();
    };
    if slot_index.held() <= replicas {
        return Vec::new();
    }
    let mut ranked: Vec<Ranked> = Slot::read_all(service_view)
        .iter()
        .filter(|slot| slot_index.holds(slot.key))
        .map(|slot| Ranked::of(service_view, slot))
        .collect();
    let keep = usize::try_from(replicas).unwrap_or(usize::MAX);
    if volumes::has_claims(&service_view.service.spec) {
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

struct Ranked {
    key: SlotKey,
    /// Its last task ended for good.
    ended: bool,
    runs: bool,
    node: Option<types::NodeId>,
    copy: Option<u64>,
}

impl Ranked {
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
