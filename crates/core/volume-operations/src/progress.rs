//! Handles progress reports from nodes and cancellations from operators.

use cluster_state::{Action, State};
use types::operation::{OperationOutcome, Phase};
use types::{Claim, ClaimId, Entropy, NodeId, Operation, Refusal};

use crate::generations::{abandoned_copies, after_restore};
use crate::snapshots::{self, Part};
use crate::{architectures, data_history, restored_images, setbacks};

const CANCELED: &str = "it was canceled";

/// The action that ends an operation with a failure.
pub(crate) fn fail(operation: &Operation, message: String) -> Action {
    let mut next = operation.clone();
    next.phase = Phase::Failed;
    next.outcome.message = message;
    Action::Update(next.into())
}

/// Returns the actions for a node's report that an operation should enter `phase`. A repeated or
/// out-of-order report changes nothing. In particular, only the controller can start `Swapping`.
pub fn report(
    view: &State,
    (operation, node): (&Operation, NodeId),
    (phase, mut outcome): (Phase, OperationOutcome),
    entropy: &mut dyn Entropy,
) -> Vec<Action> {
    outcome.is_in_use &= operation.as_removal().is_some();
    if let Some(work) = operation.as_snapshot() {
        return snapshots::report(view, Part { operation, work }, phase, outcome, entropy);
    }
    if let Some(moved) = operation.as_move() {
        return crate::moves::report(view, operation, moved, node, phase, outcome);
    }

    let replaces_data = operation.work.replaces_data();
    let is_valid_transition = match (operation.phase, phase) {
        (Phase::Assigned, Phase::Running) => true,
        // The node says what the operation waits for.
        (Phase::Running, Phase::Running) => outcome.message != operation.outcome.message,
        (Phase::Running, Phase::Stopping) | (Phase::Swapping, Phase::Done) => replaces_data,
        (Phase::Running, Phase::Done) => !replaces_data,
        (_, Phase::Failed) => operation.is_active(),
        _ => false,
    };
    if !is_valid_transition {
        return Vec::new();
    }

    let mut next = Operation { phase, outcome, ..operation.clone() };
    let mut actions = match phase {
        Phase::Done if next.work.is_removal_or_undelete() => match next.as_undelete() {
            Some(work) => crate::removal::commit_undelete(view, &next, work, entropy),
            None => Vec::new(),
        },
        Phase::Done if replaces_data => {
            add_restore_warnings(view, &mut next);
            vec![claim_restored(view, &next, entropy)]
        }
        Phase::Done => setbacks::after_operation(view, &next).into_iter().collect(),
        _ => Vec::new(),
    };
    actions.push(Action::Update(next.into()));
    actions
}

fn add_restore_warnings(view: &State, restore: &mut Operation) {
    let of_images = restored_images::warning(view, restore);
    let of_architecture = architectures::warning_after_restore(view, restore);

    let warnings: Vec<_> = of_images.into_iter().chain(of_architecture).collect();
    if !warnings.is_empty() {
        restore.outcome.message = warnings.join("\nwarning: ");
    }
}

/// Returns the action that binds a restored volume to the node that now has its data.
fn claim_restored(view: &State, operation: &Operation, entropy: &mut dyn Entropy) -> Action {
    let Operation { ref volume, slot, node, .. } = *operation;
    match view.claim(volume, slot) {
        Some(known) => {
            let generation = after_restore(view, known, &operation.outcome);
            let moved = Claim {
                node,
                created: true,
                left_on: Vec::new(),
                history: data_history::after_restore(view, known, operation, &generation),
                generation,
                writers: restored_images::record(view, operation),
                abandoned: abandoned_copies(view, known, operation),
                ..Claim::clone(known)
            };
            Action::Update(moved.into())
        }
        None => {
            let mut new = Claim {
                pinned: true,
                created: true,
                writers: restored_images::record(view, operation),
                ..Claim::new(ClaimId::random(entropy), volume, slot, node)
            };
            new.generation = after_restore(view, &new, &operation.outcome);
            new.history = data_history::after_restore(view, &new, operation, &new.generation);
            Action::Create(new.into())
        }
    }
}

/// The action that cancels an operation, or removes a finished local snapshot.
///
/// # Errors
/// If it has ended, or its node may be exchanging the data at this moment.
pub fn cancel(view: &State, operation: &Operation) -> Result<Action, Refusal> {
    cancel_with(view, operation, CANCELED.to_owned())
}

/// Like [`cancel`], with a cause for whoever waits for the operation.
///
/// # Errors
/// As [`cancel`].
pub fn cancel_because(view: &State, operation: &Operation, cause: &str) -> Result<Action, Refusal> {
    cancel_with(view, operation, format!("{CANCELED} because {cause}"))
}

fn cancel_with(view: &State, operation: &Operation, message: String) -> Result<Action, Refusal> {
    match operation.phase {
        Phase::Done if snapshots::restore::reads(view, operation) => {
            Err(Refusal::new("the snapshot is being restored", "wait for the rollback to end"))
        }
        Phase::Done if operation.as_snapshot().is_some() => {
            Ok(fail(operation, "it was removed".to_owned()))
        }
        Phase::Done | Phase::Failed => {
            Err(Refusal::new("the operation has already ended", "there is nothing to cancel"))
        }
        // The source of a move keeps its data, so a move can fail until its commit.
        Phase::Swapping
            if operation.work.replaces_data()
                && operation.as_move().is_none()
                && !view.is_node_lost(operation.node) =>
        {
            Err(Refusal::new(
                "the restore is already replacing the data",
                "wait for it to end; it keeps the previous data",
            ))
        }
        _ => Ok(fail(operation, message)),
    }
}
