//! Starts a backup of the cluster state after changes that a restore must not undo.
//!
//! A removed user leaves no record whose date could show that the last backup is outdated. The
//! transaction therefore marks the targets as changed, which makes their backups due.

use cluster_state::{Action, Change, Draft};
use types::Target;
use types::access::Stack;
use types::webhook::Webhook;

use crate::{ControlError, crud};

/// Makes the backups due if the draft changes users, tokens, grants, variables or receivers.
///
/// # Errors
/// If the cluster state rejects the change of a target.
pub fn follow_changes(draft: &mut Draft) -> Result<(), ControlError> {
    if draft.changes().iter().any(needs_backup) { make_due(draft) } else { Ok(()) }
}

/// Marks the targets of the cluster state as changed, so that each gets a backup soon.
pub(crate) fn make_due(draft: &mut Draft) -> Result<(), ControlError> {
    let state = draft.state().clone();
    for target in state.targets().iter().filter(|target| target.gets_cluster_state()) {
        crud::run(draft, Action::Update(Target::clone(target).into()))?;
    }
    Ok(())
}

fn needs_backup(change: &Change) -> bool {
    match change {
        Change::User(_) | Change::ProjectVariables(_) => true,
        Change::Webhook(diff) => match (&diff.old, &diff.new) {
            (Some(old), Some(new)) => !has_same_settings(old, new),
            _ => true,
        },
        Change::Stack(diff) => match (&diff.old, &diff.new) {
            (Some(old), Some(new)) => new.copy.is_none() && !has_same_grants(old, new),
            _ => diff.latest().copy.is_none(),
        },
        Change::Cluster(diff) => match (&diff.old, &diff.new) {
            (Some(old), Some(new)) => old.root_ca.join_tokens != new.root_ca.join_tokens,
            _ => false,
        },
        _ => false,
    }
}

/// Every delivery changes the rest of a receiver's record.
fn has_same_settings(old: &Webhook, new: &Webhook) -> bool {
    let Webhook { meta, reported, is_failing, .. } = new.clone();
    *new == Webhook { meta, reported, is_failing, ..old.clone() }
}

/// What a stack owns changes with its releases, which start a backup when they end.
fn has_same_grants(old: &Stack, new: &Stack) -> bool {
    let Stack { meta, owned, .. } = new.clone();
    *new == Stack { meta, owned, ..old.clone() }
}
