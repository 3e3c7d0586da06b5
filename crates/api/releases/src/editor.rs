//! Changes the services of a release, with the rights of the user who started it.
//!
//! Each change passes the same validation and authorization as a call of the control API, at the
//! time when it is made.

use std::sync::Arc;

use access::{EditOutcome, Principal};
use cluster_state::{Draft, Kind};
use control::service;
use control::service::{ServiceUpdate, rollback};
use control_base::error::ControlError;
use control_base::lookup::service_named;
use types::entropy::SeededEntropy;
use types::message::CHANGE_REJECTED;
use types::message::update_rolled_back;
use types::options::Stopped;
use types::release::Release;
use types::{Entropy, Service, ServiceSpec, UpdateOrigin};

use super::Result;
use super::routes::Routes;

/// A change of one service.
#[derive(Debug, Clone)]
pub(super) enum Edit {
    /// Creates or updates the service.
    Deploy(Arc<ServiceSpec>),
    /// Creates the service, or rolls it back.
    Restore(Arc<ServiceSpec>, UpdateOrigin),
    Remove,
    /// Stops the service, so that another one can have its data.
    Stop,
    /// Rolls a job back without running it, and leaves it stopped.
    Cancel(Arc<ServiceSpec>),
    /// Changes only the routes, and keeps the update status and the rollback target.
    Routes(Routes),
}

/// A change, with the index of its service among the members of the release.
pub(super) type MemberEdit = (usize, Edit);

/// Applies edits to a draft.
pub(super) struct Editor<'a> {
    pub draft: Draft,
    pub principal: Principal,
    entropy: &'a mut dyn Entropy,
}

impl<'a> Editor<'a> {
    pub(super) fn new(draft: Draft, release: &Release, entropy: &'a mut dyn Entropy) -> Self {
        let principal = if release.is_confined {
            Principal::Confined([release.stack().to_owned()].into())
        } else {
            Principal::Unrestricted
        };
        Self { draft, principal, entropy }
    }

    /// Applies as many edits as possible, and returns the rest with their errors. An edit is tried
    /// again after others have succeeded, because those may have freed a port or a host.
    pub(super) fn apply_all(
        &mut self,
        release: &Release,
        mut edits: Vec<MemberEdit>,
    ) -> Vec<(MemberEdit, ControlError)> {
        // Removals go first.
        edits.sort_by_key(|(_, edit)| !matches!(edit, Edit::Remove));
        loop {
            let count = edits.len();
            let mut rejected = Vec::new();
            for edit in edits {
                if let Err(error) = self.apply(release, &edit) {
                    rejected.push((edit, error));
                }
            }

            if rejected.len() == count || rejected.is_empty() {
                return rejected;
            }
            edits = rejected.into_iter().map(|(edit, _)| edit).collect();
        }
    }

    /// Applies all edits, or none if one is rejected. Returns whether they were applied.
    pub(super) fn apply_all_or_none(&mut self, release: &Release, edits: Vec<MemberEdit>) -> bool {
        let original = self.draft.clone();
        let is_applied = self.apply_all(release, edits).is_empty();
        if !is_applied {
            self.draft = original;
        }
        is_applied
    }

    /// Applies an edit or, if it is rejected, its fallback.
    fn apply(&mut self, release: &Release, member_edit: &MemberEdit) -> Result<()> {
        let Err(error) = self.apply_exactly(release, member_edit) else {
            return Ok(());
        };

        let (index, edit) = member_edit;
        let service = service_named(self.draft.state(), &release.members[*index].name);
        match service.and_then(|service| fallback(edit, service)) {
            Some(fallback) => self.apply_exactly(release, &(*index, fallback)).or(Err(error)),
            None => Err(error),
        }
    }

    fn apply_exactly(&mut self, release: &Release, edit: &MemberEdit) -> Result<()> {
        let mut draft = self.draft.clone();
        run(&mut draft, release, edit, self.entropy)?;

        let first_change = self.draft.changes().len();
        access::authorize(&mut draft, self.draft.state(), first_change, &self.principal)?;
        self.draft = draft;
        Ok(())
    }

    /// Returns the error message for a rejected edit.
    ///
    /// The original error may name objects that the release's user may not read. So the edit is
    /// repeated as that user on a copy of the draft, and the error of that run is reported.
    pub(super) fn explain(&self, release: &Release, edit: &MemberEdit) -> String {
        // The copy is discarded, so a fixed seed is enough for the IDs of new objects.
        let rerun = |draft: &mut Draft| run(draft, release, edit, &mut SeededEntropy::new(0));
        let result = match access::attempt(&mut self.draft.clone(), self.principal.clone(), rerun) {
            EditOutcome::Visible(result) => result,
            // Runs the edit once more, with everything masked that the user may not read.
            EditOutcome::Withheld(replay) => replay.answer(),
        };
        match result {
            Err(error) => format!("{CHANGE_REJECTED}: {error}"),
            // The edit succeeded this time, so there is no cause to report.
            Ok(()) => CHANGE_REJECTED.to_owned(),
        }
    }
}

/// Returns the next best thing to an edit that was rejected.
fn fallback(edit: &Edit, service: &Service) -> Option<Edit> {
    match edit {
        // A job must stop even if its earlier spec cannot return.
        Edit::Cancel(_) => Some(Edit::Cancel(service.spec.clone())),
        // After a move or a recovery, the earlier constraints may exclude the node with the data.
        Edit::Restore(spec, origin) if volume_claims::may_have_claims(spec) => {
            let current = service.spec.task.placement.clone().unwrap_or_default();
            let mut spec = ServiceSpec::clone(spec);
            spec.task.placement.as_mut()?.constraints = current.constraints;
            Some(Edit::Restore(spec.into(), *origin))
        }
        _ => None,
    }
}

/// Returns whether the mode changes between `replicated` and `replicated-job`, or between `global`
/// and `global-job`. An update cannot do that, so the service is removed and created again. A
/// change between a replicated and a global mode never recreates the service.
fn changes_kind(old: &ServiceSpec, new: &ServiceSpec) -> bool {
    old.mode.is_job() != new.mode.is_job() && old.mode.is_global() == new.mode.is_global()
}

fn run(
    draft: &mut Draft,
    release: &Release,
    (index, edit): &MemberEdit,
    entropy: &mut dyn Entropy,
) -> Result<()> {
    let name = &release.members[*index].name;
    let now = draft.state().time();

    let mut old = service_named(draft.state(), name).cloned();
    if let Edit::Deploy(spec) | Edit::Restore(spec, _) = edit
        && let Some(replaced) = old.take_if(|old| changes_kind(&old.spec, spec))
    {
        service::remove(draft, &replaced.id.to_string())?;
    }

    match (edit, old) {
        (Edit::Remove, Some(old)) => service::remove(draft, &old.id.to_string()),
        (Edit::Remove | Edit::Stop | Edit::Cancel(_) | Edit::Routes(_), None) => {
            Err(ControlError::not_found(Kind::Service, name))
        }
        (Edit::Stop, Some(old)) => {
            service::update(draft, ServiceUpdate::to(&old, stopped(&old.spec)), now).map(drop)
        }
        (Edit::Cancel(spec), Some(old)) => {
            let message = format!("run cancelled by the rollback in release {}", release.number);
            rollback::restore(draft, &old, stopped(spec), UpdateOrigin::Failure, &message)
        }
        (Edit::Routes(routes), Some(old)) => service::set_routes(draft, &old, routes.clone()),
        (Edit::Deploy(spec) | Edit::Restore(spec, _), None) => {
            service::create(draft, ServiceSpec::clone(spec), now, entropy).map(drop)
        }
        (Edit::Deploy(spec), Some(old)) => {
            let update = ServiceUpdate::to(&old, ServiceSpec::clone(spec));
            if release.is_confined {
                service::update_as_deployer(draft, update, now).map(drop)
            } else {
                service::update(draft, update, now).map(drop)
            }
        }
        (Edit::Restore(spec, origin), Some(old)) => {
            let number = release.number;
            let message = match origin {
                UpdateOrigin::Failure => {
                    update_rolled_back(&format!("because release {number} failed"))
                }
                _ => format!("rollback of the stack in release {number}"),
            };
            rollback::restore(draft, &old, ServiceSpec::clone(spec), *origin, &message)
        }
    }
}

fn stopped(spec: &ServiceSpec) -> ServiceSpec {
    let mut spec = spec.clone();
    spec.options.stopped = Some(Stopped::default());
    spec
}
