//! What a single manager accepts while its disk is full.

use cluster_state::Change;

use crate::ControlError;

/// Rejects new workloads and files. The remaining space is kept for the changes that stop a writer
/// or remove something, and for the reports of nodes.
///
/// # Errors
/// If a change creates such an object.
pub fn check(changes: &[Change]) -> Result<(), ControlError> {
    let adds_object = |change: &Change| match change {
        Change::Service(diff) => diff.old.is_none(),
        Change::Secret(diff) => diff.old.is_none(),
        Change::Config(diff) => diff.old.is_none(),
        Change::StoredImage(diff) => diff.old.is_none(),
        Change::Release(diff) => diff.old.is_none(),
        _ => false,
    };
    if !changes.iter().any(adds_object) {
        return Ok(());
    }

    let text = "the disk of this manager is full: free some space on it\n\
                hint: you can still update services, and remove services, images and volumes";
    Err(ControlError::Precondition(text.to_owned()))
}
