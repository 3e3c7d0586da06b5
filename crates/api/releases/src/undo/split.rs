//! Finds a variable or a secret that a rollback has returned in only some of its services.
//!
//! A database that keeps its new image also keeps its new password, while its clients return to the
//! old one. Such a release has not been undone.

use std::collections::{BTreeMap, BTreeSet};

use types::ServiceSpec;
use types::release::{Member, MemberState, Release};

/// The length from which a value is recognized inside another one, such as a password in a URL.
const EMBEDDED_CHARS_MIN: usize = 6;

/// The change of a variable.
struct Changed<'a> {
    name: &'a str,
    old: Option<&'a str>,
    new: &'a str,
}

impl Changed<'_> {
    /// Whether the variable of another service has changed in the same way.
    fn is_shared_with(&self, other: &Changed<'_>) -> bool {
        if self.name == other.name && self.new == other.new {
            return true;
        }
        if self.new.len() < EMBEDDED_CHARS_MIN || !other.new.contains(self.new) {
            return false;
        }

        match (self.old, other.old) {
            (Some(old), Some(other_old)) => other_old.contains(old),
            (None, Some(other_old)) => !other_old.contains(self.new),
            (_, None) => self.old.is_none(),
        }
    }
}

/// Describes a setting on which a kept service and one with its earlier spec disagree. The text has
/// no values, because viewers read it.
pub(super) fn describe(release: &Release) -> Option<String> {
    let is_kept = |member: &&Member| member.state == MemberState::KeptForData;
    let has_earlier_spec = |member: &&Member| {
        matches!(member.state, MemberState::RolledBack | MemberState::Waiting) && !member.runs_once
    };

    release.members.iter().filter(is_kept).find_map(|kept| {
        release.members.iter().filter(has_earlier_spec).find_map(|returned| {
            let setting = shared_change(kept, returned)?;
            Some(format!(
                "service {} keeps the new {setting}, but service {} has the earlier one",
                kept.name, returned.name
            ))
        })
    })
}

fn shared_change(kept: &Member, returned: &Member) -> Option<String> {
    let of_returned = changed_variables(returned);
    let variable = changed_variables(kept)
        .into_iter()
        .find(|variable| of_returned.iter().any(|other| variable.is_shared_with(other)));
    if let Some(variable) = variable {
        return Some(format!("value of variable {:.128}", variable.name));
    }

    let of_returned = added_secrets(returned);
    let secret = added_secrets(kept).into_iter().find(|name| of_returned.contains(name))?;
    Some(format!("secret {secret}"))
}

fn changed_variables(member: &Member) -> Vec<Changed<'_>> {
    let (Some(before), Some(spec)) = (&member.before, &member.spec) else {
        return Vec::new();
    };

    let old = variables(before);
    variables(spec)
        .into_iter()
        .map(|(name, new)| Changed { name, old: old.get(name).copied(), new })
        .filter(|variable| variable.old != Some(variable.new))
        .collect()
}

fn variables(spec: &ServiceSpec) -> BTreeMap<&str, &str> {
    let entries = spec.task.container().into_iter().flat_map(|container| &container.env);
    entries.filter_map(|entry| entry.split_once('=')).collect()
}

/// Returns the names of the secrets that a member gains. A changed secret has a new name.
fn added_secrets(member: &Member) -> BTreeSet<&str> {
    let (Some(before), Some(spec)) = (&member.before, &member.spec) else {
        return BTreeSet::new();
    };
    secrets(spec).difference(&secrets(before)).copied().collect()
}

fn secrets(spec: &ServiceSpec) -> BTreeSet<&str> {
    let references = spec.task.container().into_iter().flat_map(|container| &container.secrets);
    references.map(|secret| secret.secret_name.as_str()).collect()
}
