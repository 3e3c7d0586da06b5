//! Hands the snapshot of a failed upgrade to the release that tries again.
//!
//! If the failed image has not been rolled back, a new snapshot would have what that image has
//! left behind, and would hide the last data of the image that worked.

use cluster_state::{Action, Draft, State};
use types::local_snapshot::LocalSnapshot;
use types::operation::OperationKind;
use types::release::{Origin, Release, ReleaseState};
use types::{Operation, Service, TaskState};
use volume_operations::snapshots::{Part, Snapshot};

use super::scope::Scope;
use crate::crud;
use crate::release::data::tasks_on_image;
use crate::release::{Result, service_named};

/// Returns the snapshot of the preceding release, if it takes the place of a new one of `scope`.
pub(super) fn inherited<'a>(
    state: &'a State,
    release: &Release,
    scope: &Scope,
) -> Option<Snapshot<'a>> {
    let mut newest_first = state.releases_of(release.stack()).into_iter();
    let preceding = newest_first.find(|other| other.number < release.number)?;
    let has_worked = matches!(preceding.state, ReleaseState::Deployed | ReleaseState::RolledBack);
    if has_worked || release.origin != Origin::Deploy {
        return None;
    }

    let volumes = scope.volumes_by_node(state);
    let is_wanted = |part: &Part<'_>| volumes.get(&part.operation.node) == Some(&part.work.volumes);

    Snapshot::of_release(state, preceding.id).into_iter().find(|snapshot| {
        let is_captured = !snapshot.is_pending() && snapshot.failure().is_none();
        let has_same_scope = *snapshot.images == scope.images
            && snapshot.parts.len() == volumes.len()
            && snapshot.parts.iter().all(is_wanted);

        let mut services = snapshot.images.keys().filter_map(|name| service_named(state, name));
        is_captured
            && has_same_scope
            && services.any(|service| is_left_on_failed_image(state, snapshot, service))
    })
}

/// Whether a newer image has run and failed, and the earlier one has not gone on writing.
fn is_left_on_failed_image(state: &State, snapshot: &Snapshot<'_>, service: &Service) -> bool {
    let has_failed =
        tasks_on_image(state, service).any(|task| task.status.state == TaskState::Failed);
    let runs_earlier_image = state.tasks().of_service(service.id).any(|task| {
        task.status.state == TaskState::Running && !snapshot.predates(&task.service_spec)
    });

    // While a migration fails, the earlier version of its application goes on.
    let is_job = service.spec.mode.is_job();
    snapshot.predates(&service.spec) && has_failed && !runs_earlier_image && !is_job
}

/// Makes a snapshot that of `release`.
pub(super) fn hand_over(
    draft: &mut Draft,
    snapshot: &Snapshot<'_>,
    release: &Release,
) -> Result<()> {
    for part in &snapshot.parts {
        let work = LocalSnapshot { release: release.id, ..part.work.clone() };
        let operation =
            Operation { work: OperationKind::LocalSnapshot(work), ..part.operation.clone() };
        crud::run(draft, Action::Update(operation.into()))?;
    }
    Ok(())
}
