//! Output formatting.

pub mod escape;
pub mod human;
pub mod listing;
pub mod pretty;
pub mod table;
pub mod template;

pub use docker_json::object;

/// An invalid `--format`: a syntax error or an unknown field.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("--format: {0}")]
pub struct FormatError(pub String);
