//! Takes a snapshot again that a restart or the loss of a node has interrupted.
//!
//! That is safe until the capture, because no other image has started on the data. All parts begin
//! again, because they must be from one moment. They get new operations, so each node drops its
//! earlier attempt as it does any operation that has ended.

use std::time::Duration;

use cluster_state::{Action, Key, Plan, State};
use types::local_snapshot::{LIFETIME, LocalSnapshot};
use types::operation::{OperationKind, OperationOutcome, Phase};
use types::{Entropy, Meta, Operation, OperationId, TaskState, Timestamp};

use super::{Part, Snapshot};
use crate::controller::has_passed;

/// How often a snapshot is taken again. The copy itself may be what brings a node down.
const RETAKES_MAX: usize = 3;

/// How long other changes wait for a node that has interrupted their snapshot.
const RETURN_TIMEOUT: Duration = Duration::from_secs(5 * 60);

/// Returns the actions that begin a snapshot again, if that is possible.
pub(super) fn actions(snapshot: &Snapshot<'_>, entropy: &mut dyn Entropy) -> Option<Vec<Action>> {
    let is_exhausted = |part: &Part<'_>| part.work.earlier_attempts.len() >= RETAKES_MAX;
    if !snapshot.is_pending() || snapshot.parts.iter().any(is_exhausted) {
        return None;
    }

    let mut actions = Vec::new();
    for &Part { operation, work } in &snapshot.parts {
        let mut work = LocalSnapshot { captured_at: None, ..work.clone() };
        work.earlier_attempts.push(operation.meta.created_at);

        let next = Operation {
            id: OperationId::random(entropy),
            meta: Meta::default(),
            work: OperationKind::LocalSnapshot(work),
            phase: Phase::Assigned,
            outcome: OperationOutcome::default(),
            ..operation.clone()
        };
        actions.push(Action::Remove(Key::Operation(operation.id)));
        actions.push(Action::Create(next.into()));
    }
    Some(actions)
}

/// Returns the actions for a part whose node has restarted.
pub(super) fn after_restart(
    view: &State,
    part: Part<'_>,
    entropy: &mut dyn Entropy,
) -> Vec<Action> {
    let has_part = |snapshot: &Snapshot<'_>| {
        snapshot.parts.iter().any(|other| other.operation.id == part.operation.id)
    };
    let snapshot = Snapshot::of_release(view, part.work.release).into_iter().find(has_part);
    snapshot.and_then(|snapshot| actions(&snapshot, entropy)).unwrap_or_default()
}

/// Whether a snapshot waits for the node of a part, which is down.
pub(super) fn awaits_return(
    view: &State,
    snapshot: &Snapshot<'_>,
    Part { operation, work }: Part<'_>,
    now: Timestamp,
    plan: &mut Plan,
) -> bool {
    // The capture is durable, and holds nothing back. The node finishes it when it returns.
    if snapshot.is_captured() {
        return work.captured_at.is_some_and(|time| !has_passed(time.plus(LIFETIME), now, plan));
    }
    if work.earlier_attempts.is_empty() || operation.phase != Phase::Assigned {
        return false;
    }

    // To give up would not start this task any earlier, but would let it start without a snapshot.
    let has_waiting_task = view.tasks().on_node(operation.node).any(|task| {
        task.is_runnable()
            && task.status.state < TaskState::Running
            && snapshot.predates(&task.service_spec)
    });
    has_waiting_task || !has_passed(operation.meta.created_at.plus(RETURN_TIMEOUT), now, plan)
}
