//! A manager's replicated cluster state. It knows nothing of gRPC services or controllers.
//!
//! - [`ledger`]: the committed and the speculative state, writes, and the feed of changes.
//! - [`machine`]: applies the entries and snapshots of the raft log to the store.
//! - [`quorum`]: the group of managers, as a trait. [`raft`] implements it with a raft node.
//! - [`health`], [`report`], [`survey`], [`former`]: the health of this manager and its peers.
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
