//! The errors of providers, with messages that tell the user what to check.

use std::time::Duration;

/// Longer texts from a provider are truncated, because the cluster stores them.
const DETAIL_CHARS_MAX: usize = 200;

pub(crate) type Result<T> = std::result::Result<T, Error>;

/// A call to a provider that failed.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Error {
    /// The cause.
    pub message: String,
    /// Whether calls for the other names of the zone may still work.
    pub concerns_one_name: bool,
    /// Whether a name server does not allow the key to make the change.
    pub is_denied: bool,
    /// How long the provider asked us to wait.
    pub retry_after: Option<Duration>,
}

impl Error {
    /// Creates an error that concerns all names of a zone.
    pub fn of_zone(message: impl ToString) -> Self {
        Self {
            message: message.to_string(),
            concerns_one_name: false,
            is_denied: false,
            retry_after: None,
        }
    }

    pub(crate) fn of_name(message: impl ToString) -> Self {
        Self { concerns_one_name: true, ..Self::of_zone(message) }
    }

    pub(crate) fn denied(self) -> Self {
        Self { is_denied: true, ..self }
    }

    pub(crate) fn widened(self) -> Self {
        Self { concerns_one_name: false, ..self }
    }
}

/// Makes a text from outside short, and keeps it on one line.
pub(crate) fn printable(text: &str) -> String {
    let kept = text.chars().take(DETAIL_CHARS_MAX);
    kept.map(|c| if c.is_control() { ' ' } else { c }).collect()
}
