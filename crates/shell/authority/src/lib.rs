//! The cluster's certificate authority (CA). The rules are in `pki` and `control`. This crate
//! signs, with the key in the cluster state or through an external CA, and stores the result.
//!
//! - [`Authority`] issues and renews certificates, and readmits nodes.
//! - [`Signing`] signs one certificate. It also works offline, from a manager's raft log.
//! - [`prepare`] obtains the signatures that a change of the root CA needs.
//! - [`Knocks`] tracks callers that are missing from the cluster state.

mod cfssl;
mod change;
mod knocks;
mod service;
mod signing;

pub use change::prepare;
pub use knocks::Knocks;
pub use service::{Authority, Host};
pub use signing::Signing;
