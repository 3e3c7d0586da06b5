//! Errors for the operator, who reads them in the outcome of an operation.

use std::fmt;
use std::path::Path;

pub(crate) type Result<T> = std::result::Result<T, Error>;

/// The cause of [`Error::canceled`].
pub(crate) const CANCELED: &str = "it was canceled";

/// Why a step has failed, and what the operator can do about it.
///
/// It is not a [`std::error::Error`], so that [`Context`] can tell it from foreign errors.
#[derive(Clone, PartialEq, Eq)]
pub(crate) struct Error {
    cause: String,
    hint: Option<String>,
}

impl Error {
    pub(crate) fn new(cause: impl Into<String>) -> Self {
        Self { cause: cause.into(), hint: None }
    }

    pub(crate) fn canceled() -> Self {
        Self::new(CANCELED)
    }

    pub(crate) fn hint(self, hint: impl Into<String>) -> Self {
        Self { hint: Some(hint.into()), ..self }
    }

    /// Puts `context` before the cause, and keeps the hint.
    pub(crate) fn within(self, context: &str) -> Self {
        Self { cause: format!("{context}: {}", self.cause), ..self }
    }
}

impl fmt::Display for Error {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match &self.hint {
            Some(hint) => write!(f, "{}\nhint: {hint}", self.cause),
            None => f.write_str(&self.cause),
        }
    }
}

/// Quotes the message, so that it takes one line in the log.
impl fmt::Debug for Error {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:?}", self.to_string())
    }
}

/// Adds what was attempted to an error.
pub(crate) trait Context<T>: Sized {
    fn cannot(self, attempt: &str) -> Result<T>;

    fn cannot_at(self, attempt: &str, path: &Path) -> Result<T> {
        self.cannot(&format!("{attempt} {}", path.display()))
    }
}

impl<T> Context<T> for Result<T> {
    fn cannot(self, attempt: &str) -> Result<T> {
        self.map_err(|error| error.within(&format!("cannot {attempt}")))
    }
}

impl<T, E: std::error::Error> Context<T> for std::result::Result<T, E> {
    fn cannot(self, attempt: &str) -> Result<T> {
        self.map_err(|error| Error::new(error.to_string())).cannot(attempt)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_hint_stays_last_when_an_attempt_is_added() {
        let failed: Result<()> = Err(Error::new("it is locked").hint("try again"));

        let error = failed.cannot_at("open", Path::new("/a")).cannot("upload").unwrap_err();

        let expected = "cannot upload: cannot open /a: it is locked\nhint: try again";
        assert_eq!(error.to_string(), expected);
        assert_eq!(format!("{error:?}"), format!("{expected:?}"));
    }
}
