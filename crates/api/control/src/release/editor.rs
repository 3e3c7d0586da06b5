//! Changes the services of a release, with the rights of the user who started it.
//!
//! Each change passes the same validation and authorization as a call of the control API, at the
//! time when it is made.

use std::sync::Arc;

use cluster_state::{Draft, Kind};
use types::entropy::SeededEntropy;
use types::options::DependencyCondition;
use types::release::Release;
use types::{Entropy, ServiceSpec, UpdateOrigin};

use super::{Result, service_named};
use crate::access::{self, EditOutcome, Principal};
use crate::error::ControlError;
use crate::service::{self, ServiceUpdate};

/// The opening of the error of a service whose change was rejected.
pub const REJECTED: &str = "the change was rejected";

/// A change of one service.
#[derive(Debug, Clone)]
pub(super) enum Edit {
    /// Creates or updates the service.
    Deploy(Arc<ServiceSpec>),
    /// Creates the service, or rolls it back.
    Restore(Arc<ServiceSpec>, UpdateOrigin),
    Remove,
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
        edits.sort_by_key(|(_, edit)| !matches!(edit, Edit::Remove));
        loop {
            let (count, mut rejected) = (edits.len(), Vec::new());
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

    fn apply(&mut self, release: &Release, edit: &MemberEdit) -> Result<()> {
        let mut draft = self.draft.clone();
        run(&mut draft, release, edit, self.entropy)?;
        let (before, from) = (self.draft.state(), self.draft.changes().len());
        access::authorize(&mut draft, before, from, &self.principal)?;
        self.draft = draft;
        Ok(())
    }

    /// Returns why an edit is rejected, without what the release's user may not read.
    pub(super) fn explain(&self, release: &Release, edit: &MemberEdit) -> String {
        let again = |draft: &mut Draft| run(draft, release, edit, &mut SeededEntropy::new(0));
        let result = match access::attempt(&mut self.draft.clone(), self.principal.clone(), again) {
            EditOutcome::Visible(result) => result,
            EditOutcome::Withheld(replay) => replay.answer(),
        };
        match result {
            Err(error) => format!("{REJECTED}: {error}"),
            Ok(()) => REJECTED.to_owned(),
        }
    }
}

/// Returns whether a service becomes a job or the reverse, which an update cannot do.
fn changes_kind(old: &ServiceSpec, new: &ServiceSpec) -> bool {
    old.mode.is_job() != new.mode.is_job() && old.mode.is_global() == new.mode.is_global()
}

fn run(
    draft: &mut Draft,
    release: &Release,
    (at, edit): &MemberEdit,
    entropy: &mut dyn Entropy,
) -> Result<()> {
    let (name, now) = (&release.members[*at].name, draft.state().time());
    let mut old = service_named(draft.state(), name).cloned();
    if let Edit::Deploy(spec) | Edit::Restore(spec, _) = edit
        && let Some(replaced) = old.take_if(|old| changes_kind(&old.spec, spec))
    {
        service::remove(draft, &replaced.id.to_string())?;
    }
    match (edit, old) {
        (Edit::Remove, Some(old)) => service::remove(draft, &old.id.to_string()),
        (Edit::Remove, None) => Err(ControlError::not_found(Kind::Service, name)),
        (Edit::Deploy(spec), None) => {
            service::create(draft, ServiceSpec::clone(spec), now, entropy).map(drop)
        }
        (Edit::Restore(spec, _), None) => {
            // A rollback runs no job, so the service might wait for one for ever.
            let mut spec = ServiceSpec::clone(spec);
            let dependencies = &mut spec.options.depends_on;
            dependencies.retain(|other| other.condition != DependencyCondition::Completed);
            service::create(draft, spec, now, entropy).map(drop)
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
                    format!("update rolled back because release {number} failed")
                }
                _ => format!("rollback of the stack in release {number}"),
            };
            service::restore(draft, &old, ServiceSpec::clone(spec), (*origin, &message))
        }
    }
}
