//! The certificate authority at work. `pki` and `control` decide; this crate gets the signatures,
//! with the key in the tables or from an external authority, and writes the outcome.
//!
//! - [`Authority`]: first certificates, renewals, and the ways back into a cluster.
//! - [`Signing`]: one signature; also for a manager that has only its log.
//! - [`prepare`]: the signatures that a change of the root needs before it is written.
//! - [`Knocks`]: nodes that the tables do not know.

mod cfssl;
mod change;
mod knocks;
mod service;
mod signing;

pub use change::prepare;
pub use knocks::Knocks;
pub use service::{Authority, Host};
pub use signing::Signing;
