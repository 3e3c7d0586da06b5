//! The cluster's certificate authority (CA). The rules are in `pki` and `control`. This crate
//! signs, with the key in the cluster state or through an external CA, and stores the result.
//!
//! - [`Authority`] issues and renews certificates, and readmits nodes.
//! - [`Signing`] signs one certificate. It also works offline, from a manager's raft log.
//! - [`prepare_root_change`] obtains the signatures that a change of the root CA needs.
//! - [`replace_cluster_keys`] makes the keys of a removed manager useless.
//! - [`UnknownNodes`] tracks callers that are missing from the cluster state.

mod cfssl;
mod root_change;
mod service;
mod signing;
mod unknown_nodes;

pub use root_change::{prepare_root_change, replace_cluster_keys};
pub use service::{Authority, Host, Newcomer};
pub use signing::Signing;
pub use unknown_nodes::UnknownNodes;
