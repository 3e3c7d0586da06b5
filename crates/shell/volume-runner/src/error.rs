//! Error messages for the operator.

use std::fmt::Display;
use std::path::Path;

/// The error is a cause, optionally followed by a `hint:` line.
pub(crate) type Result<T> = std::result::Result<T, String>;

pub(crate) const CANCELED: &str = "it was canceled";

/// Adds what was attempted to an error.
pub(crate) trait Context<T> {
    fn cannot(self, attempt: &str) -> Result<T>;

    fn cannot_at(self, attempt: &str, path: &Path) -> Result<T>;
}

impl<T, E: Display> Context<T> for std::result::Result<T, E> {
    fn cannot(self, attempt: &str) -> Result<T> {
        self.map_err(|error| format!("cannot {attempt}: {error}"))
    }

    fn cannot_at(self, attempt: &str, path: &Path) -> Result<T> {
        self.map_err(|error| format!("cannot {attempt} {}: {error}", path.display()))
    }
}
