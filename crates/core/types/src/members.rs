//! Member sets: tasks that replicate each other's data, such as the servers of an etcd cluster.
//!
//! A *member* is one replica of a service that has the setting. The crate `members` decides when a
//! member may stop. See `design/members.md`.

use std::fmt;
use std::ops::RangeInclusive;
use std::str::FromStr;

use crate::naming::STACK_LABEL;
use crate::service::{ServiceMode, ServiceSpec};

/// The service label that stores [`Members`].
pub const LABEL: &str = "swarm.update.members";

/// The service label that stores [`AnonymousVolumes`].
pub const ANONYMOUS_VOLUMES_LABEL: &str = "swarm.update.anonymous-volumes";

/// The maximum number of members in one set.
pub const MEMBERS_MAX: u64 = 50;

/// The maximum length of the name of a set.
const NAME_BYTES_MAX: usize = 63;

/// Which tasks form a set with those of a service.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub enum Members {
    /// Only its own replicas.
    Replicas,
    /// The replicas of all services of its stack that give this name.
    Named(String),
}

impl Members {
    /// Parses the value of the label, where `false` stands for no set.
    ///
    /// # Errors
    /// If the value is neither a boolean nor a valid name.
    pub fn parse_setting(text: &str) -> Result<Option<Self>, String> {
        if is_one_of(text, ["false", "no", "off"]) {
            return Ok(None);
        }
        text.parse().map(Some)
    }
}

fn is_one_of(text: &str, words: [&str; 3]) -> bool {
    words.iter().any(|word| text.eq_ignore_ascii_case(word))
}

impl FromStr for Members {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        if is_one_of(text, ["true", "yes", "on"]) {
            return Ok(Self::Replicas);
        }

        // A number is refused, because its author probably means the size of the set.
        let is_name = text.len() <= NAME_BYTES_MAX
            && text.starts_with(|first: char| first.is_ascii_alphabetic())
            && text.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"_.-".contains(&byte));
        if !is_name {
            return Err(format!(
                "{text:?} is not true, false or the name of a set, which begins with a letter and \
                 has at most {NAME_BYTES_MAX} letters, digits, dots, dashes and underscores"
            ));
        }
        Ok(Self::Named(text.to_owned()))
    }
}

impl fmt::Display for Members {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Replicas => f.write_str("true"),
            Self::Named(name) => f.write_str(name),
        }
    }
}

/// Why a running service may join a set although its tasks could have anonymous volumes. The leader
/// cannot see those volumes, so it refuses a spec that gives no reason.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum AnonymousVolumes {
    /// A deploy has inspected the tasks, and has given their anonymous volumes names.
    Checked,
    /// The user accepts that the members start without the data in those volumes.
    AllowLoss,
}

impl AnonymousVolumes {
    /// Returns the value of the label.
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Checked => "checked",
            Self::AllowLoss => "allow-loss",
        }
    }
}

impl FromStr for AnonymousVolumes {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let known = [Self::Checked, Self::AllowLoss].into_iter().find(|v| v.as_str() == text);
        known.ok_or_else(|| format!("the only value that you can set is allow-loss, not {text:?}"))
    }
}

/// Identifies a set in the cluster. A set never spans stacks, so a deployer cannot join that of
/// another stack.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct SetId<'a> {
    /// The stack of its services.
    pub stack: Option<&'a str>,
    /// The name that its services give, or else the short name of its only service.
    pub name: &'a str,
}

impl<'a> SetId<'a> {
    /// Returns the set that a spec declares.
    pub fn of(spec: &'a ServiceSpec) -> Option<Self> {
        let name = match spec.options.members.as_ref()? {
            Members::Replicas => short_name(spec),
            Members::Named(name) => name,
        };
        Some(Self { stack: stack_of(spec), name })
    }
}

/// Returns whether the replicas of a spec are members of a set.
pub fn is_member(spec: &ServiceSpec) -> bool {
    spec.options.members.is_some()
}

/// Returns the slots of the members that a spec declares, whether they run or not.
pub fn slots(spec: &ServiceSpec) -> RangeInclusive<u64> {
    let count = match spec.mode {
        ServiceMode::Replicated { replicas } => replicas.min(MEMBERS_MAX),
        _ => 0,
    };
    1..=count
}

/// Returns the name of a member: `db-2` for a replica, and `etcd2` for the only replica of a
/// service in a named set.
pub fn member_name(spec: &ServiceSpec, slot: u64) -> String {
    let service = short_name(spec);
    match &spec.options.members {
        Some(Members::Named(_)) if slot == 1 && *slots(spec).end() <= 1 => service.to_owned(),
        _ => format!("{service}-{slot}"),
    }
}

/// Returns the stack that a service belongs to.
pub fn stack_of(spec: &ServiceSpec) -> Option<&str> {
    spec.annotations.labels.get(STACK_LABEL).map(String::as_str)
}

/// Returns the name that a service has in its compose file.
fn short_name(spec: &ServiceSpec) -> &str {
    let name = spec.annotations.name.as_str();
    let in_stack = stack_of(spec).and_then(|stack| name.strip_prefix(stack)?.strip_prefix('_'));
    in_stack.unwrap_or(name)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn booleans_are_not_names_in_any_spelling() {
        assert_eq!(Members::parse_setting("Yes"), Ok(Some(Members::Replicas)));
        assert_eq!(Members::parse_setting("FALSE"), Ok(None));
        for text in ["", "3", "a b", "a,b", "é", &"a".repeat(64)] {
            assert!(Members::parse_setting(text).is_err(), "{text:?}");
        }
    }

    #[test]
    fn every_accepted_value_round_trips() {
        let pieces = ["", "true", "Off", "etcd", "1", "-", " ", "é", "."];
        for number in 0..pieces.len().pow(3) {
            let piece = |place| pieces[number / pieces.len().pow(place) % pieces.len()];
            let text: String = (0..3).map(piece).collect();
            if let Ok(Some(members)) = Members::parse_setting(&text) {
                assert_eq!(Members::parse_setting(&members.to_string()), Ok(Some(members)));
            }
        }
    }
}
