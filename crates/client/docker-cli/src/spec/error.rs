//! Why flags make no spec.

/// Why flags make no spec.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum SpecError {
    /// The value of a flag cannot be read.
    #[error("invalid value \"{value}\" for --{flag}: {why}")]
    Flag {
        /// Name of the flag without dashes.
        flag: String,
        /// As it was given.
        value: String,
        /// What is wrong and what is expected.
        why: String,
    },
    /// The service does not run what the flags are about.
    #[error("{0}")]
    Failed(String),
}

/// A spec, or a part of it.
pub type Result<T, E = SpecError> = std::result::Result<T, E>;

impl SpecError {
    /// A flag's value that cannot be read.
    pub fn flag(flag: &str, value: &str, why: impl ToString) -> Self {
        Self::Flag {
            flag: flag.to_owned(),
            value: value.to_owned(),
            why: why.to_string(),
        }
    }
}
