//! A manager's replicated cluster state.
//!
//! This is a separate crate so that it cannot depend on the gRPC services or the controllers.
//!
//! - [`ReplicatedStore`]: the committed state, the speculative head, writes and the change feed.
//! - [`state_machine`]: applies the entries and snapshots of the raft log to the store.
//! - [`quorum`]: the group of managers, as a trait. [`raft`] implements it with a raft node.
//! - [`health`], [`report`], [`peer_status`], [`former_managers`]: the health of this manager and
//!   its peers.
//! - [`compaction`]: frees memory after mass removals.
//! - [`clock`], [`entropy`], [`offload`]: time, randomness and blocking work.

pub mod clock;
pub mod compaction;
mod debug_log;
pub mod entropy;
pub mod former_managers;
pub mod health;
pub mod offload;
pub mod peer_status;
pub mod quorum;
pub mod raft;
mod replicated;
pub mod report;
pub mod state_machine;

pub use replicated::{
    Cursor, FeedItem, Head, Leadership, Log, Proposal, ProposeFailure, ReplicatedStore, WriteError,
};
