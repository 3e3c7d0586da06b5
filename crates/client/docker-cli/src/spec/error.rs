//! Errors from building a spec.

/// An error from applying flags to a spec.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum SpecError {
    /// The value of a flag cannot be read.
    #[error("invalid value \"{value}\" for --{flag}: {why}")]
    Flag {
        /// Name of the flag without dashes.
        flag: String,
        /// The value as it was given.
        value: String,
        /// What is wrong and what is expected.
        why: String,
    },
    /// The flags do not apply to the service's runtime.
    #[error("{0}")]
    Failed(String),
}

/// The result of building a spec or a part of it.
pub type Result<T, E = SpecError> = std::result::Result<T, E>;

impl SpecError {
    /// A flag's value that cannot be read.
    pub fn flag(flag: &str, value: &str, why: impl ToString) -> Self {
        Self::Flag { flag: flag.to_owned(), value: value.to_owned(), why: why.to_string() }
    }
}
