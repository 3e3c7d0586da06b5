//! Keeps backups and moves away from superseded copies, and numbers restored ones.

use cluster_state::State;
use types::Claim;
use types::Refusal;
use types::generation::Generation;
use types::operation::OperationOutcome;
use volume_claims::{Data, Obstacle, next_generation, obstacle};

use crate::request::Result;

/// Refuses to read a copy that may be superseded. Its backup or its move would look like the newest
/// data.
pub(crate) fn check_current(view: &State, claim: &Claim) -> Result<()> {
    let hint = "`swarmctl volume ls` shows the copies, and how to continue";
    match obstacle(view, claim) {
        Some(found) => Err(Refusal::new(found.describe(view, claim), hint)),
        None => Ok(()),
    }
}

/// Describes a copy that supersedes the claimed one. An operation that has begun before that was
/// known must fail, because its commit would give the claim a generation that outranks that copy.
pub(crate) fn describe_rival(view: &State, claim: &Claim) -> Option<String> {
    let found = obstacle(view, claim).filter(|found| matches!(found, Obstacle::Superseded(_)))?;
    Some(found.describe(view, claim))
}

/// Returns the generation of a claim whose data a restore has replaced.
pub(crate) fn after_restore(view: &State, claim: &Claim, outcome: &OperationOutcome) -> Generation {
    let mut origins = outcome.snapshots.iter().map(|snapshot| &snapshot.origin);
    let is_own = origins
        .all(|origin| crate::compat::is_unreported_origin(origin) || *origin == claim.origin());
    let mut next = next_generation(view, claim, if is_own { Data::Same } else { Data::Restored });

    // The repository may know a later generation than a restored cluster state does.
    next.number = next.number.max(outcome.history.position.generation);
    next
}
