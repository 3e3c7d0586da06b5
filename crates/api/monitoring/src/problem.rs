//! Builds and identifies a single problem.

use std::fmt;

use types::Refusal;
use wire::swarm::v1::Problem;

/// What identifies a problem even if its message changes. Receivers and mutes store it as text.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Key<'a> {
    kind: &'a str,
    object_kind: &'a str,
    /// Empty for the cluster. Only this part may contain spaces.
    object_name: &'a str,
}

impl<'a> Key<'a> {
    pub(crate) fn of(problem: &'a Problem) -> Self {
        Self {
            kind: &problem.kind,
            object_kind: &problem.object_kind,
            object_name: &problem.object_name,
        }
    }

    /// Reads the text that [`key`] returns.
    pub(crate) fn parse(text: &'a str) -> Option<Self> {
        let (kind, object) = text.split_once(' ')?;
        let (object_kind, object_name) = object.split_once(' ')?;
        Some(Self { kind, object_kind, object_name })
    }

    /// Returns whether a user means this problem by `name`, which may omit the kind of its object.
    pub(crate) fn is_named(self, name: &str) -> bool {
        let short_form = format!("{} {}", self.kind, self.object_name);
        [self.to_string(), short_form].iter().any(|form| form.trim() == name.trim())
    }

    /// Names the problem in words, for when its message is not known.
    pub(crate) fn describe(self) -> String {
        match self.object_name {
            "" => format!("the {}'s problem {}", self.object_kind, self.kind),
            name => format!("the problem {} of {} {name}", self.kind, self.object_kind),
        }
    }
}

impl fmt::Display for Key<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} {} {}", self.kind, self.object_kind, self.object_name)
    }
}

/// Returns the key that identifies a problem even if its message changes.
pub fn key(problem: &Problem) -> String {
    Key::of(problem).to_string()
}

/// Builds a problem from a text that may end in a hint.
pub(super) fn problem(
    kind: &str,
    critical: bool,
    (object_kind, name): (&str, &str),
    text: &str,
) -> Problem {
    let Refusal { cause: message, hint } = Refusal::from_message(text);
    Problem {
        kind: kind.to_owned(),
        critical,
        object_kind: object_kind.to_owned(),
        object_name: name.to_owned(),
        message,
        hint,
        cause: String::new(),
    }
}
