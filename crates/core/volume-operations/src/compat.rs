//! Fallbacks for older releases.

use cluster_state::State;
use types::Operation;
use types::data_history::{HistoryReport, Position, Standing};
use types::operation::{Integrity, OperationKind, OperationOutcome, Phase};

/// Returns the release that a node needs for an operation. An older node does not respond to it.
pub(crate) fn first_release_with(work: &OperationKind) -> &'static str {
    match work {
        OperationKind::Verify(_) => "0.4.0",
        OperationKind::Removal(_) | OperationKind::Undelete(_) => "0.7.0",
        _ => "0.3.0",
    }
}

/// Returns whether a leader of an earlier release has advanced an operation without its batch.
pub(crate) fn has_advanced_alone(member: &Operation) -> bool {
    member.phase > Phase::Stopping
}

/// Returns whether the origin of a snapshot comes from a node of 0.3.0, which reports none.
pub(crate) fn is_unreported_origin(origin: &str) -> bool {
    origin.is_empty()
}

/// Drops what older managers cannot store. The message still describes any damage.
pub(crate) fn fit_to_level(view: &State, outcome: &mut OperationOutcome) {
    if view.feature_level() < types::level::BACKUP_CHECKS {
        outcome.integrity = Integrity::Unknown;
    }
    if view.feature_level() < types::level::WRITERS {
        for snapshot in &mut outcome.snapshots {
            snapshot.images.clear();
        }
    }
    if view.feature_level() < types::level::DATA_HISTORY {
        outcome.history = HistoryReport::default();
        for snapshot in &mut outcome.snapshots {
            snapshot.position = Position::default();
            snapshot.standing = Standing::Ordinary;
            snapshot.architecture.clear();
        }
    }
    if view.feature_level() < types::level::REPOSITORY_LISTS {
        outcome.repositories.clear();
    }
    if view.feature_level() < types::level::INNER_VOLUMES {
        for snapshot in &mut outcome.snapshots {
            snapshot.inner_volumes.clear();
        }
    }
}
