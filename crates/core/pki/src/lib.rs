//! Identity of nodes: join tokens, the cluster's certificate authority, node certificates.
//!
//! The time, serial numbers, token secrets and jitter are arguments. The only exception is the
//! randomness of private keys and ECDSA signatures, which callers must not choose: `rcgen` takes it
//! from the operating system through `aws-lc-rs`.
//!
//! The crate does no I/O and retains no private keys. A node's identity comes only from its
//! certificate.
//!
//! | Module | Purpose |
//! |---|---|
//! | [`token`] | Join tokens |
//! | [`root`] | Creating, loading and cross-signing the root CA |
//! | [`rotation`] | Root CA rotation |
//! | [`external`] | Validating an operator's root and an external CA's certificates |
//! | [`csr`] | Certificate signing requests |
//! | [`issuance`] | Who gets a certificate, and for which role |
//! | [`node_cert`] | Signing node certificates |
//! | [`identity`] | Parsing a node's identity |
//! | [`chain`] | Verifying certificate chains |
//! | [`renewal`] | Renewal times, retries and clock errors |
//! | [`expired_renewal`] | Renewing an expired certificate |
//! | [`files`] | The files in a node's certificate directory |
//! | [`users`] | The user CA, client certificates and user tokens |

pub mod chain;
pub mod csr;
pub mod expired_renewal;
pub mod external;
pub mod files;
pub mod identity;
pub mod issuance;
pub mod node_cert;
pub mod renewal;
pub mod root;
pub mod rotation;
pub mod token;
pub mod users;

mod base36;
mod key_types;
mod pem;
mod time;

pub use chain::{ChainError, NodeChain, RootBundle, RootBundleError, Usage};
pub use csr::{Csr, CsrError, PrivateKeyPem};
pub use identity::{Identity, IdentityError};
pub use issuance::{RenewalRefused, renewal_role, token_role};
pub use key_types::can_sign_for;
pub use node_cert::{CertificateOrder, IssueError, Serial, issue};
pub use renewal::{ClockProblem, renew_at, retry_delay, validity_problem};
pub use root::{RootCa, RootError};
pub use token::{JoinToken, JoinTokens, TokenError, TokenMismatch, TokenVersion};

/// Organisational unit of a manager's certificate, and the server name clients expect.
pub const MANAGER_OU: &str = "swarm-manager";
/// Organisational unit of a worker's certificate.
pub const WORKER_OU: &str = "swarm-worker";
/// Common name of the root and the server name a node expects before it has a certificate.
pub const CA_NAME: &str = "swarm-ca";

/// Returns the organisational unit of a role, as used in certificates and forwarding metadata.
#[must_use]
pub fn ou_of(role: types::NodeRole) -> &'static str {
    match role {
        types::NodeRole::Manager => MANAGER_OU,
        types::NodeRole::Worker => WORKER_OU,
    }
}

/// Returns the role of an organisational unit, if it has one.
#[must_use]
pub fn role_of(ou: &str) -> Option<types::NodeRole> {
    match ou {
        MANAGER_OU => Some(types::NodeRole::Manager),
        WORKER_OU => Some(types::NodeRole::Worker),
        _ => None,
    }
}
