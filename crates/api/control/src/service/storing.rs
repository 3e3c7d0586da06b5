//! The one way in which a service gets a spec.
//!
//! ```text
//! wanted spec ──admit──> Admitted ──create, replace or replace_routes──> draft
//! ```
//!
//! [`admit`] normalizes a spec, puts back what it lacks only because of its author, and runs every
//! [`Check`] that its [`Entrance`] does not skip by name. Nothing else can make an [`Admitted`],
//! and the functions that store a spec accept nothing else. See `design/admission.md`.

#[cfg(test)]
mod tests;

use std::sync::Arc;

use admission::{Author, left_data, traefik};
use cluster_state::{Draft, State};
use control_base::registry_login;
use ingress_rules::auth_service::bindings;
use ingress_rules::task_routes;
use types::service::JobStatus;
use types::settings::escaped;
use types::{Entropy, Service, ServiceId, ServiceSpec, Timestamp, UpdateOrigin};
use volume_claims::continuity::{keep_image_volumes, mounts_of};

use super::checks::Check;
use super::{Result, scaling};
use crate::crud;
use crate::error::ControlError;
use crate::volume::CheckMode;

/// How a spec reaches a service.
#[derive(Debug, Clone, Copy)]
pub(super) enum Entrance<'a> {
    /// A new service.
    Create(CheckMode),
    /// A client or a release sends a spec.
    Update(&'a Service, Author<'a>),
    /// `service rollback` or the failure action returns to the previous spec.
    Rollback(&'a Service),
    /// A release returns to the spec of an earlier one.
    Restore(&'a Service, UpdateOrigin),
    /// A release changes only the routes.
    Routes(&'a Service),
}

impl<'a> Entrance<'a> {
    /// Returns whether a check does not apply. A new check applies to every whole spec until it is
    /// named here.
    fn skips(self, check: Check) -> bool {
        match self {
            Self::Create(_) | Self::Update(..) => false,
            // A volume keeps the size that it has grown to, and a release checks its own snapshots.
            Self::Restore(..) => matches!(check, Check::VolumeSize | Check::Snapshot),
            // The previous spec was valid once, and a refusal would leave a broken version running.
            // So only the checks that protect data or access remain.
            Self::Rollback(_) => matches!(
                check,
                Check::Counts
                    | Check::Fields
                    | Check::Immutable
                    | Check::Image
                    | Check::Scaling
                    | Check::Policies
                    | Check::VolumeSize
                    | Check::Snapshot
            ),
            // The rest of the spec stays as it is.
            Self::Routes(_) => check != Check::Routes,
        }
    }

    fn service(self) -> Option<&'a Service> {
        match self {
            Self::Create(_) => None,
            Self::Update(old, _) | Self::Restore(old, _) => Some(old),
            Self::Rollback(old) | Self::Routes(old) => Some(old),
        }
    }

    fn check_mode(self) -> CheckMode {
        match self {
            Self::Create(mode) => mode,
            Self::Rollback(_) => CheckMode::Rollback,
            Self::Update(..) | Self::Restore(..) | Self::Routes(_) => CheckMode::Online,
        }
    }
}

/// A spec that may be stored.
#[derive(Debug)]
pub(super) struct Admitted(ServiceSpec);

impl Admitted {
    pub(super) fn spec(&self) -> &ServiceSpec {
        &self.0
    }
}

/// Why a spec may not be stored.
#[derive(Debug)]
pub(super) struct Refused {
    pub(super) check: Check,
    pub(super) error: ControlError,
}

impl From<Refused> for ControlError {
    fn from(refused: Refused) -> Self {
        refused.error
    }
}

/// Returns the spec that a service gets if `wanted` comes through this entrance.
pub(super) fn admit(
    state: &State,
    entrance: Entrance<'_>,
    mut wanted: ServiceSpec,
) -> std::result::Result<Admitted, Refused> {
    let old = entrance.service();
    let run = |check: Check, spec: &ServiceSpec| {
        if entrance.skips(check) {
            return Ok(());
        }
        check.run(state, old, spec, entrance.check_mode()).map_err(|error| Refused { check, error })
    };

    normalize(entrance, &mut wanted);
    // Admission compares every mount with every other, so the limits are checked before it. They
    // are checked again below, because admission and Traefik's labels add entries.
    run(Check::Counts, &wanted)?;

    let wanted_mounts = mounts_of(&wanted).to_vec();
    let mut spec = keep_data(state, entrance, wanted);
    if !matches!(entrance, Entrance::Rollback(_) | Entrance::Routes(_)) {
        let derived = traefik::derive(state, old, &mut spec);
        derived.map_err(|error| Refused { check: Check::Routes, error })?;
    }

    match Check::ALL.into_iter().try_for_each(|check| run(check, &spec)) {
        Ok(()) => Ok(Admitted(spec)),
        Err(Refused { check, error }) if matches!(entrance, Entrance::Update(..)) => {
            Err(Refused { check, error: admission::explain_refusal(error, &wanted_mounts, &spec) })
        }
        Err(refused) => Err(refused),
    }
}

/// Fills in the parts of a spec that the cluster owns, and that its sender could not know.
fn normalize(entrance: Entrance<'_>, spec: &mut ServiceSpec) {
    let old = entrance.service();
    if let Entrance::Rollback(_) | Entrance::Routes(_) = entrance {
        // The cluster has kept these specs current itself.
        return;
    }

    scaling::keep_replicas(old.map(|old| &*old.spec), spec);
    registry_login::resolve(old, spec);

    match entrance {
        Entrance::Update(old, _) => escaped::keep(&old.spec, spec),
        // A different number would run the job out of turn.
        Entrance::Restore(old, _) if old.spec.options.schedule.is_some() => {
            spec.task.force_update = old.spec.task.force_update;
        }
        _ => {}
    }
}

/// Puts back the mounts and the protection that a spec lacks only because of its author.
fn keep_data(state: &State, entrance: Entrance<'_>, mut spec: ServiceSpec) -> ServiceSpec {
    match entrance {
        Entrance::Create(_) | Entrance::Routes(_) => spec,
        Entrance::Update(old, author) => admission::complete_spec(state, &old.spec, spec, author),
        Entrance::Rollback(old) => {
            admission::complete_spec(state, &old.spec, spec, Author::ROLLBACK)
        }
        Entrance::Restore(old, UpdateOrigin::Failure) => {
            admission::restored(state, &old.spec, &spec)
        }
        // A rollback that a user asks for was admitted as a whole when its release began, but a
        // node may have reported an image volume since.
        Entrance::Restore(old, _) => {
            keep_image_volumes(state, &old.spec, &mut spec, Author::ROLLBACK);
            spec
        }
    }
}

/// Stores a new service.
pub(super) fn create(
    draft: &mut Draft,
    Admitted(spec): Admitted,
    now: Timestamp,
    entropy: &mut dyn Entropy,
) -> Result<Arc<Service>> {
    let job = JobStatus { iteration: 0, last_execution: now };
    let id = ServiceId::random(entropy);
    let id = crud::id_neighborhood(draft, State::services).map_or(id, |place| id.near(place));
    let service =
        Service { job_status: spec.mode.is_job().then_some(job), ..Service::new(id, spec) };

    let before = draft.state().clone();
    let created = crud::create(draft, service, State::services)?;
    follow(draft, &before, created.id)?;
    Ok(created)
}

/// Gives a service another spec. `revise` sets it, together with the update status and the rollback
/// target that the entrance calls for.
pub(super) fn replace(
    draft: &mut Draft,
    old: &Service,
    Admitted(spec): Admitted,
    now: Timestamp,
    revise: impl FnOnce(&mut Service, ServiceSpec),
) -> Result<Arc<Service>> {
    let mut service = old.clone();
    revise(&mut service, spec);
    service.job_status = orchestrator::job_after_update(old, &service.spec, now);
    crate::one_off::check_update(old, &service)?;

    let before = draft.state().clone();
    traefik::refresh(&before, &mut service);
    task_routes::remember(&before, &mut service);
    let updated = crud::update(draft, service, State::services)?;
    follow(draft, &before, updated.id)?;
    Ok(updated)
}

/// Gives a service a spec with other routes, and keeps its update status and its rollback target.
pub(super) fn replace_routes(
    draft: &mut Draft,
    old: &Service,
    Admitted(spec): Admitted,
) -> Result<()> {
    let service =
        Service { spec: Arc::new(spec), spec_version: old.next_spec_version(), ..old.clone() };

    let before = draft.state().clone();
    crud::update(draft, service, State::services)?;
    traefik::follow(draft, &before, old.id)
}

/// Updates what depends on a service that was just created, changed or removed: the logins and
/// routes of other services, and the marks on data that it has left.
pub(super) fn follow(draft: &mut Draft, before: &State, id: ServiceId) -> Result<()> {
    let old = before.services().get(id).map(|service| service.spec.clone());
    let new = draft.state().services().get(id).map(|service| service.spec.clone());

    bindings::follow(draft, before, id)?;
    traefik::follow(draft, before, id)?;
    left_data::record(draft, old.as_deref(), new.as_deref())
}
