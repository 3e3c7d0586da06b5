//! The check that every change of a service passes, whichever command or client it comes from.
//!
//! ```text
//! wanted spec ──complete_spec──> stored spec ──review──> consequences
//! ```
//!
//! [`complete_spec`] puts back the data and the protection that a spec lacks only because of its
//! [`Author`]. [`review`] compares the application before and after all changes, and returns each
//! [`Consequence`] for its data and its logins. Both are pure. An entrance wraps its edits in a
//! [`Review`], and refuses its [`Harms`]. See `design/admission.md`.

mod consequence;
pub mod credentials;
mod data;
pub mod former_writers;
pub mod harms;
mod images;
pub mod left_data;
mod logins;
mod other_projects;
mod ports;
mod retention;
pub mod returned_data;
pub mod routes;
mod snapshots;
#[cfg(test)]
mod tests;
pub mod traefik;
pub mod writers;

use std::collections::{BTreeMap, BTreeSet};

use cluster_state::{Change, Draft, Record, State};
use control_base::error::ControlError;
use control_base::lookup::service_named;
use types::ServiceSpec;
use types::container::Mount;
use volume_claims::continuity;
pub use volume_claims::continuity::{Author, Protection};

pub use self::consequence::{Consequence, Data, Effect, sentences};
pub use self::harms::{Consent, Harms};

type Result<T> = std::result::Result<T, ControlError>;

fn invalid<T>(text: String) -> Result<T> {
    Err(ControlError::Argument(text))
}

const REFUSAL_HINTS_MAX: usize = 6;

/// What happens to one service.
#[derive(Debug, Clone, Copy)]
pub struct ServiceChange<'a> {
    /// The name of the service.
    pub name: &'a str,
    /// Its spec before the change, unless it is new.
    pub old: Option<&'a ServiceSpec>,
    /// The spec that was asked for, if that is known.
    pub wanted: Option<&'a ServiceSpec>,
    /// Its spec after the change, unless it is removed.
    pub new: Option<&'a ServiceSpec>,
}

/// Returns the spec that a service gets if `author` asks to replace `current` with `wanted`.
pub fn complete_spec(
    state: &State,
    current: &ServiceSpec,
    mut wanted: ServiceSpec,
    author: Author<'_>,
) -> ServiceSpec {
    let admitted = continuity::keep_data(state, current, wanted.clone(), author);
    if admitted == wanted || !privileges::escalation::gains_privilege(state, current, &admitted) {
        return admitted;
    }

    // A deployer's mounts and dump commands must not pass into a container with an admin's rights.
    continuity::keep_image_volumes(state, current, &mut wanted, author);
    wanted
}

/// Returns the consequences of the changes that lead from one state to the other, losses first.
pub fn review(before: &State, after: &State, changes: &[ServiceChange<'_>]) -> Vec<Consequence> {
    let mut consequences = Vec::new();
    for change in changes {
        let mut effects = data::left(before, after, change);
        effects.extend(data::dropped(before, change));
        effects.extend(data::unprotected(after, change));
        effects.extend(data::unprotected_images(before, after, change));
        effects.extend(retention::shortened(before, after, change));
        effects.extend(other_projects::shared(after, change));
        effects.extend(images::downgrade(before, after, change));
        effects.extend(snapshots::impossible(before, change));
        effects.extend(logins::weakened(before, after, change));
        effects.extend(ports::closed(before, after, change));
        effects.extend(data::kept(before, change));

        for effect in effects {
            let consequence = Consequence { service: change.name.to_owned(), effect };
            if !consequences.contains(&consequence) {
                consequences.push(consequence);
            }
        }
    }

    consequences.sort_by_key(|consequence| !consequence.effect.is_loss());
    consequences
}

/// Returns the spec that a service gets if it is rolled back from `current` to `wanted`.
pub fn restored(state: &State, current: &ServiceSpec, wanted: &ServiceSpec) -> ServiceSpec {
    let returned = crate::returned_data::returned_mounts(state, current);
    complete_spec(state, current, wanted.clone(), Author::Rollback { returned: &returned })
}

/// Adds the kept protection to the refusal of an amended spec. It may be the cause, and the user
/// cannot find it in their file.
pub fn explain_refusal(
    error: ControlError,
    wanted: &[Mount],
    admitted: &ServiceSpec,
) -> ControlError {
    let ControlError::Precondition(text) = error else {
        return error;
    };

    let hints = data::data_mounts(Some(admitted))
        .flat_map(|mount| data::kept_protection(wanted, mount))
        .take(REFUSAL_HINTS_MAX)
        .map(|effect| format!("\nhint: {effect}"));
    ControlError::Precondition(std::iter::once(text).chain(hints).collect())
}

/// Reviews the edits that a draft gets between [`Self::begin`] and [`Self::finish`].
pub struct Review {
    before: State,
    first_change: usize,
    /// The specs that were asked for, by the names of their services.
    wanted: BTreeMap<String, ServiceSpec>,
    /// Whether a user returns to earlier specs, which they have not written just now.
    is_rollback: bool,
}

impl Review {
    /// Starts from the draft as it is now.
    pub fn begin(draft: &Draft) -> Self {
        Self {
            before: draft.state().clone(),
            first_change: draft.changes().len(),
            wanted: BTreeMap::new(),
            is_rollback: false,
        }
    }

    /// Notes that a user rolls back, so that the answer says what returns unasked.
    pub fn note_rollback(&mut self) {
        self.is_rollback = true;
    }

    /// Notes the spec that was asked for, so that the answer can say what the service has kept.
    pub fn note_wanted(&mut self, spec: &ServiceSpec) {
        self.wanted.insert(spec.annotations.name.clone(), spec.clone());
    }

    /// Returns the consequences of the edits.
    pub fn finish(&self, draft: &Draft) -> Vec<Consequence> {
        let changes = self.changes(draft);
        let mut consequences = review(&self.before, draft.state(), &changes);
        if !self.is_rollback {
            return consequences;
        }

        for change in &changes {
            let opened = ports::opened(&self.before, draft.state(), change);
            let effects = credentials::returned(change).into_iter().chain(opened);
            let service = || change.name.to_owned();
            consequences.extend(effects.map(|effect| Consequence { service: service(), effect }));
        }
        consequences.sort_by_key(|consequence| !consequence.effect.is_loss());
        consequences
    }

    /// Returns those of the `consequences` of the edits that need consent.
    pub fn harms(&self, draft: &Draft, consequences: &[Consequence]) -> Harms {
        Harms::of(consequences, &self.changes(draft))
    }

    /// Returns the state before the edits.
    pub fn before(&self) -> &State {
        &self.before
    }

    fn changes<'a>(&'a self, draft: &'a Draft) -> Vec<ServiceChange<'a>> {
        let mut names: BTreeSet<&str> = self.wanted.keys().map(String::as_str).collect();
        for change in &draft.changes()[self.first_change..] {
            if let Change::Service(diff) = change {
                names.insert(diff.latest().name());
            }
        }

        let to_change = |name| ServiceChange {
            name,
            old: spec_named(&self.before, name),
            wanted: self.wanted.get(name),
            new: spec_named(draft.state(), name),
        };
        names.into_iter().map(to_change).collect()
    }
}

fn spec_named<'a>(state: &'a State, name: &str) -> Option<&'a ServiceSpec> {
    service_named(state, name).map(|service| &*service.spec)
}
