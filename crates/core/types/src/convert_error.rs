//! The error of a conversion from a message to its domain type. The conversions are in `wire`.

use std::convert::Infallible;
use std::fmt;

use crate::ParseIdError;

/// A message cannot be converted to its domain type.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ConvertError {
    path: String,
    problem: Problem,
}

/// What is wrong with a field.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum Problem {
    /// A required field or `oneof` is not set.
    #[error("is required and was not given")]
    Missing,
    /// The enum number is invalid, or comes from a newer version.
    #[error("has the unknown value {0}")]
    UnknownValue(i32),
    /// The text is not a valid ID.
    #[error("is not an id: {0}")]
    Id(#[from] ParseIdError),
    /// A negative duration, or one above 292 years, which Go programs cannot read.
    #[error("is a duration below zero or above 292 years")]
    Duration,
    /// The text is not a valid address.
    #[error("is not an address: {0:?}")]
    Address(String),
    /// The number is out of range.
    #[error("is out of range: {0}")]
    Range(i64),
    /// A label holds an invalid swarmd option.
    #[error("{0}")]
    Option(String),
}

impl ConvertError {
    /// Creates the error for one field of a message.
    pub fn new(field: &str, problem: impl Into<Problem>) -> Self {
        Self { path: field.to_owned(), problem: problem.into() }
    }

    /// Path of the field from the message that was converted, such as `spec.task.container.image`.
    pub fn path(&self) -> &str {
        &self.path
    }

    /// Returns the problem with the field.
    pub fn problem(&self) -> &Problem {
        &self.problem
    }

    /// Prepends `field` to the error's path.
    #[must_use]
    pub fn inside(mut self, field: &str) -> Self {
        self.path = format!("{field}.{}", self.path);
        self
    }
}

impl fmt::Display for ConvertError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}: {}", self.path, self.problem)
    }
}

impl std::error::Error for ConvertError {}

impl From<Infallible> for ConvertError {
    fn from(never: Infallible) -> Self {
        match never {}
    }
}
