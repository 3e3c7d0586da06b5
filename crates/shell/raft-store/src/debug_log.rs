//! Logs the steps of releases and volume operations at the debug level.
//!
//! The core does no I/O, so its decisions are logged here, once they are committed. Only names and
//! states are logged, because specs and error messages may hold secrets.

use cluster_state::{Change, Commit};
use tracing::{Level, debug};
use types::release::Release;

/// Logs the steps in a commit.
pub(crate) fn log_steps(commit: &Commit) {
    if !tracing::enabled!(Level::DEBUG) {
        return;
    }

    for change in &commit.changes {
        match change {
            Change::Release(diff) if let Some(release) = &diff.new => {
                log_release(diff.old.as_deref(), release);
            }
            Change::Operation(diff) if let Some(operation) = &diff.new => debug!(
                operation = %operation.id,
                volume = operation.volume,
                node = %operation.node,
                phase = ?operation.phase,
                "volume operation changed"
            ),
            Change::Claim(diff) if let Some(claim) = &diff.new => debug!(
                volume = claim.volume,
                slot = claim.slot,
                node = %claim.node,
                pinned = claim.pinned,
                "volume claim changed"
            ),
            _ => {}
        }
    }
}

fn log_release(previous: Option<&Release>, release: &Release) {
    for member in &release.members {
        let previous_member = previous.and_then(|previous| previous.member(&member.name));
        if previous_member.is_none_or(|previous| previous.state != member.state) {
            debug!(
                service = member.name,
                release = release.number,
                state = ?member.state,
                "service of a release changed"
            );
        }
    }

    if previous.is_none_or(|previous| previous.state != release.state) {
        debug!(
            stack = release.stack(),
            release = release.number,
            state = ?release.state,
            "release changed"
        );
    }
}
