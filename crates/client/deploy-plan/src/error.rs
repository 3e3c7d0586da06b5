//! Why there is no plan.

use compose::{ComposeError, Problem};
use docker_cli::spec::error::SpecError;

/// Why there is no plan. Nothing has been changed in either case.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// The files cannot be deployed to this cluster. The text may end with hints.
    #[error("{0}")]
    Refused(String),
    /// A question got no answer. This is the error of whoever was asked.
    #[error(transparent)]
    Unanswered(Box<dyn std::error::Error + Send + Sync>),
}

/// The result of planning, or of a part of it.
pub type Result<T, E = Error> = std::result::Result<T, E>;

impl From<SpecError> for Error {
    fn from(error: SpecError) -> Self {
        Self::Refused(error.to_string())
    }
}

impl From<ComposeError> for Error {
    fn from(error: ComposeError) -> Self {
        Self::Refused(match &error {
            ComposeError::Invalid(Problem { hint: Some(hint), .. }) => {
                format!("{error}\nhint: {hint}")
            }
            _ => error.to_string(),
        })
    }
}
