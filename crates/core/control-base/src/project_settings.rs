//! Finds the settings of a project that are in effect.
//!
//! Each service has the settings of its last deploy as labels, so the services disagree after a
//! deploy of some of them. The record in the stack's release therefore decides. See "Settings of a
//! project" in `design/releases.md`.

use cluster_state::{Record, State};
use types::Service;
use types::one_off::OneOff;
use types::project_settings::{PROJECT_LABELS, ProjectSettings};
use types::release::{Member, MemberState, Release, ReleaseState};

use crate::stacks::label_of;

/// Returns all settings of a project.
pub fn of(state: &State, stack: &str) -> ProjectSettings {
    let entry = |label: &&str| Some(((*label).to_owned(), get(state, stack, label)?.to_owned()));
    ProjectSettings { labels: PROJECT_LABELS.iter().filter_map(entry).collect() }
}

/// Returns the value that a project has for one of the [`PROJECT_LABELS`].
pub fn get<'a>(state: &'a State, stack: &str, label: &str) -> Option<&'a str> {
    let mut services: Vec<&Service> = state.services().iter().map(|service| &**service).collect();
    services
        .retain(|service| label_of(*service) == Some(stack) && OneOff::of(&service.spec).is_none());
    if services.is_empty() {
        return None;
    }

    let Some(stored) = Stored::of(state, stack) else {
        return latest_value(&services, label);
    };

    // `docker stack deploy` and `service update` change the labels without a release.
    let mut changed = services.clone();
    changed.retain(|service| stored.is_overtaken_by(service, label));
    if changed.is_empty() {
        return stored.settings.labels.get(label).map(String::as_str);
    }
    latest_value(&changed, label).or_else(|| latest_value(&services, label))
}

/// Returns the value on the service that has changed last, of those that have the label.
fn latest_value<'a>(services: &[&'a Service], label: &str) -> Option<&'a str> {
    let values = services.iter().copied().filter_map(|service| {
        Some((service.meta.updated_at, service.spec.annotations.labels.get(label)?.as_str()))
    });
    values.max().map(|(_, value)| value)
}

/// The stored settings of a project.
struct Stored<'a> {
    settings: &'a ProjectSettings,
    /// The release that has stored them.
    release: &'a Release,
    /// The same release, or a later one that was undone.
    newest: &'a Release,
}

impl<'a> Stored<'a> {
    fn of(state: &'a State, stack: &str) -> Option<Self> {
        let releases = state.releases_of(stack);
        let newest = *releases.first()?;
        let release = match newest.state {
            ReleaseState::RollingBack | ReleaseState::RolledBack => {
                releases.into_iter().find(|release| release.state == ReleaseState::Deployed)?
            }
            _ => newest,
        };
        Some(Self { settings: release.settings.as_ref()?, release, newest })
    }

    /// Returns whether a service has got another value for a label than the releases gave it.
    fn is_overtaken_by(&self, service: &Service, label: &str) -> bool {
        let value = service.spec.annotations.labels.get(label);
        let has_same_value = |member: &Member| {
            member.spec.as_ref().is_some_and(|spec| spec.annotations.labels.get(label) == value)
        };

        // A rollback may have left the service as the newest release has made it.
        if self.newest.member(service.name()).is_some_and(has_same_value) {
            return false;
        }
        match self.release.member(service.name()) {
            // In any other state, the service may still have its earlier spec.
            Some(member) => {
                matches!(member.state, MemberState::Unchanged | MemberState::Deployed)
                    && !has_same_value(member)
            }
            None => value.is_some(),
        }
    }
}
