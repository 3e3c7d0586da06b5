//! Runs one raft member, with its log, its peers and its state machine.
//!
//! ```text
//!            proposals, reads, messages, reports
//!                          │
//!                    ┌─────▼─────┐  messages   ┌───────┐
//!                    │   raft    ├────────────►│ peers │
//!                    └┬────▲────┬┘             └───────┘
//!              writes │    │    │ committed entries
//!                ┌────▼──┐ │ ┌──▼────┐
//!                │  log  ├─┴─┤ apply ├──► state machine ──► snapshot files
//!                └───────┘   └───────┘
//! ```
//!
//! Each of the three threads owns its data, so none takes a lock. Writes that queue up during a
//! sync share the next one. [`Handle`] is the interface for the rest of the manager, and [`net`] is
//! the transport between raft nodes.
//!
//! This crate treats entries as opaque and never retries a failed sync. It acknowledges a write
//! only once it is durable on a quorum and applied locally.

mod api;
mod apply_thread;
mod driver;
mod events;
mod handle;
mod log_thread;
pub mod net;
mod peers;
mod requests;
mod snapshotter;
mod start;
mod threads;
mod ticker;

pub use api::{
    Applied, ChangeError, Config, Disk, Failure, ProposeError, ReadError, RestoreError, Retention,
    SnapshotSource, StateMachine, Status, Stopped,
};
pub use handle::{Closed, Handle, PeerReports};
pub use peers::Peers;
pub use start::{RaftNode, StartError, Storage};
pub use threads::{SystemThreads, ThreadWork, Threads};
