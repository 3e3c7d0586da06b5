//! Throwaway copies of a stack, which is then their *parent*.
//!
//! - A *drill* is a copy that the leader makes from the parent's services and newest backups, to
//!   find out whether the application starts from them.
//! - A *preview* is a copy that a client deploys from other files, with or without those backups.
//!
//! Both are [`Stack`] records, and share the restore of data and the removal. The leader calls
//! [`advance_one`] for each of the [`subjects`], and keeps nothing outside the cluster state. The
//! crate `access` enforces what a preview may contain. See `design/copies.md`.

mod data;
mod drill;
mod grant;
mod nodes;
mod preview;
mod record;
mod removal;
#[cfg(test)]
mod tests;

use std::collections::BTreeSet;
use std::sync::Arc;

use cluster_state::{Draft, Record, State};
use control_base::error::ControlError;
use control_base::project_settings;
use control_base::stacks::{is_within, label_of};
use types::access::Stack;
use types::copies::setting::SERVICE;
use types::copies::{DRILL_COMMAND_LABEL, DRILL_LABEL, DrillPhase, StackCopy, setting_in};
use types::one_off::OneOff;
use types::variables::Scope;
use types::{Entropy, Service};

pub use self::drill::start as start_drill;
pub use self::drill::status::list as drills;
pub use self::grant::grant;
pub use self::preview::{list as previews, open as open_preview, remove as remove_preview};

type Result<T> = std::result::Result<T, ControlError>;

/// Something that the leader looks after.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub enum Subject {
    /// The drills of the stack with this name.
    Drills(String),
    /// The preview whose own stack has this name.
    Preview(String),
    /// The variables with this name, which are stored for a preview that does not exist.
    Variables(String),
}

/// Returns the previews, and the stacks that have drills or a schedule for them.
pub fn subjects(state: &State) -> BTreeSet<Subject> {
    let previews = state.stacks().iter().filter(|stack| stack.preview().is_some());
    let previews = previews.map(|stack| Subject::Preview(stack.name().to_owned()));
    let drills = drill::projects(state).into_iter().map(|name| Subject::Drills(name.to_owned()));

    let projects = state.variables().iter().map(|row| row.name());
    let waiting = projects.filter(|name| matches!(Scope::of(name), Scope::NewPreview { .. }));
    let variables = waiting.map(|name| Subject::Variables(name.to_owned()));
    previews.chain(drills).chain(variables).collect()
}

/// Takes the step that is due for a subject, if any.
///
/// # Errors
/// If the cluster state rejects a change. The draft must then be dropped.
pub fn advance_one(draft: &mut Draft, subject: &Subject, entropy: &mut dyn Entropy) -> Result<()> {
    match subject {
        Subject::Drills(parent) => drill::advance(draft, parent, entropy),
        Subject::Preview(stack) => preview::advance(draft, stack),
        Subject::Variables(project) => preview::expire_variables(draft, project),
    }
}

/// Takes the steps that are due for all subjects.
///
/// # Errors
/// As [`advance_one`].
pub fn advance(draft: &mut Draft, entropy: &mut dyn Entropy) -> Result<()> {
    let subjects = subjects(draft.state());
    subjects.iter().try_for_each(|subject| advance_one(draft, subject, entropy))
}

/// Returns whether a copy is being made, tested or removed, so that its next step is near.
pub fn is_busy(state: &State) -> bool {
    state.stacks().iter().any(|stack| match &stack.copy {
        None => false,
        Some(StackCopy::Drills(drills)) => drills.latest.phase != DrillPhase::Ended,
        Some(StackCopy::Preview(preview)) => {
            preview.removing_since.is_some() || !preview.restoring.is_empty()
        }
    })
}

/// Returns whether the object of a problem, such as a service, a volume or a route, is a copy's.
pub fn is_about_copy(state: &State, object: &str) -> bool {
    let host = object.trim_start_matches("http://").split(['/', ' ']).next().unwrap_or_default();
    let mut copies = state.stacks().iter().filter(|stack| stack.copy.is_some());
    let has_name_of_copy = copies.any(|stack| {
        stack.name() == object || is_within(stack.name(), object) || stack.hosts.contains(host)
    });
    if !has_name_of_copy || state.git_source(object).is_some() {
        return false;
    }

    // An admin can use such a name for something real, whose problems must not be hidden.
    let mut real = state.services().iter().filter(|service| !state.is_service_of_copy(service.id));
    !real.any(|service| {
        service.name() == object
            || label_of(&**service) == Some(object)
            || volume_claims::named_volumes(&service.spec).any(|mount| mount.source == object)
            || privileges::hosts::hosts(&service.spec).contains(host)
    })
}

/// Returns the services of a parent, without the jobs of one-off commands. A parent need not have a
/// record, so its label selects them.
fn services_of<'a>(state: &'a State, parent: &'a str) -> impl Iterator<Item = &'a Arc<Service>> {
    state.services().iter().filter(move |service| {
        label_of(&***service) == Some(parent) && OneOff::of(&service.spec).is_none()
    })
}

/// Returns a setting of the project.
fn setting<'a>(state: &'a State, parent: &str, label: &str, key: &str) -> Option<&'a str> {
    setting_in(project_settings::get(state, parent, label)?, key)
}

/// Returns the command that a drill runs in a service, unless the project has since given that job
/// to another service, or to none.
fn drill_command<'a>(state: &State, parent: &str, service: &'a Service) -> Option<&'a String> {
    let labels = &service.spec.annotations.labels;
    let deployed_with = labels.get(DRILL_LABEL).and_then(|lines| setting_in(lines, SERVICE));
    if deployed_with.is_some() && deployed_with != setting(state, parent, DRILL_LABEL, SERVICE) {
        return None;
    }
    labels.get(DRILL_COMMAND_LABEL)
}

fn is_preview_of(stack: &Stack, parent: &str) -> bool {
    stack.preview().is_some_and(|preview| preview.parent == parent)
}

fn refuse<T>(text: String) -> Result<T> {
    Err(ControlError::Precondition(text))
}
