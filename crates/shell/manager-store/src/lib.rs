//! A manager's replicated cluster state. It knows nothing of gRPC services or controllers.
//!
//! - [`ledger`]: the committed and the speculative state, writes, and the feed of changes.
//! - [`machine`]: applies the entries and snapshots of the raft log to the ledger.
//! - [`quorum`]: the group of managers, as a trait; [`raft`] implements it over a replica.
//! - [`health`], [`report`], [`survey`], [`former`]: the condition of this manager and the others.
//! - [`clock`], [`entropy`], [`load`]: time, randomness and blocking work.

pub mod clock;
pub mod entropy;
pub mod former;
pub mod health;
pub mod ledger;
pub mod load;
pub mod machine;
pub mod quorum;
pub mod raft;
pub mod report;
pub mod survey;
