//! Returns a service to a spec from one of its stack's releases.

use admission::Author;
use cluster_state::Draft;
use control_base::registry_login;
use types::service::{UpdateState, UpdateStatus};
use types::{Service, ServiceSpec, Timestamp, UpdateOrigin};
use volume_claims::continuity::keep_image_volumes;

use super::{Result, check_update, scaling};

/// Starts a rollback to `spec`, which follows the rollback policy and has no canaries.
///
/// After a failure, the rollback target becomes `spec` too. A script that answers a failed deploy
/// with `service rollback` then stays on the good version.
pub fn restore(
    draft: &mut Draft,
    old: &Service,
    mut spec: ServiceSpec,
    (origin, message): (UpdateOrigin, &str),
) -> Result<()> {
    let now = draft.state().time();
    scaling::keep_replicas(Some(&old.spec), &mut spec);
    registry_login::resolve(Some(old), &mut spec);
    if old.spec.options.schedule.is_some() {
        // A different number would run the job out of turn.
        spec.task.force_update = old.spec.task.force_update;
    }

    if origin == UpdateOrigin::Failure {
        spec = admission::restored(draft.state(), &old.spec, &spec);
    } else {
        // A rollback that a user asks for was admitted as a whole when its release began, but a
        // node may have reported an image volume since.
        keep_image_volumes(draft.state(), &old.spec, &mut spec, Author::ROLLBACK);
    }
    admission::traefik::derive(draft.state(), Some(old), &mut spec)?;
    check_update(draft.state(), old, &spec)?;

    let mut service = old.clone();
    service.spec_version = orchestrator::restored_spec_version(draft.state(), old, &spec);
    service.spec = spec.into();

    // After a failure, another rollback must not return to the spec that has failed.
    if matches!(origin, UpdateOrigin::Failure) {
        service.previous_spec = Some(service.spec.clone());
        service.previous_spec_version = Some(service.spec_version);
    } else {
        service.previous_spec = Some(old.spec.clone());
        service.previous_spec_version = Some(old.spec_version);
    }

    service.update_status = Some(UpdateStatus {
        state: UpdateState::RollbackStarted,
        started_at: now,
        completed_at: Timestamp::ZERO,
        message: message.to_owned(),
        stated_origin: Some(origin),
        canary: <_>::default(),
    });
    service.job_status = orchestrator::job_after_update(old, &service.spec, now);
    super::store(draft, service).map(drop)
}
