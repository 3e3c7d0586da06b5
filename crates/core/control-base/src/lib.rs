//! What the features of the control plane share: the error of a refused request, the edits of a
//! draft, and the lookups of objects.

pub mod crud;
pub mod error;
pub mod lookup;
pub mod project_settings;
pub mod registry_login;
pub mod release_record;
pub mod stacks;

pub use error::ControlError;

type Result<T> = std::result::Result<T, ControlError>;
