//! What the deployers of a stack may put into a spec. A spec with anything else is *privileged*.
//!
//! [`spec`] classifies each field. [`escalation`] keeps what deployers wrote out of privileged
//! services. The crate `access` applies these rules to requests. See `design/security.md`.

pub mod adoption;
pub mod escalation;
pub mod files;
pub mod hosts;
pub mod images;
pub mod shared_logins;
pub mod shared_network;
pub mod spec;
#[cfg(test)]
mod tests;
pub mod verdict;
pub mod volumes;

use control_base::ControlError;

type Result<T> = std::result::Result<T, ControlError>;
