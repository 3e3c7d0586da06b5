//! One raft member as a state machine of inputs and effects.
//!
//! The caller pushes [`Input`]s with [`Consensus::handle`] and then collects [`Effects`] with
//! [`Consensus::ready`] until there are none. Inputs that were pushed together share one log
//! append.
//!
//! # Responsibilities of the caller
//!
//! For every [`Effects`] that `ready` returns, in this order:
//!
//! 1. Give [`Effects::persist`] to the single log writer. Writes are done in the order of their
//!    numbers, and queued writes may be combined with [`Persist::merge`]. When a write is durable,
//!    pass [`Input::Persisted`]. A failed sync must stop the process. The steps below need not wait
//!    for the write: anything that depends on it comes in later effects.
//! 2. Send [`Effects::send`], in order for each receiver. Messages may be lost, delayed or
//!    duplicated. Report a failure to send with [`Input::Unreachable`]. For a
//!    [`MessageKind::Snapshot`], also send the snapshot file, keep it until the transfer ends, and
//!    then pass [`Input::SnapshotSent`].
//! 3. Apply [`Effects::apply`] in order, and pass [`Input::Applied`].
//! 4. Answer [`Effects::reads`], [`Effects::rejected`] and [`Effects::notify_removed`], log
//!    [`Effects::refused`], and act on [`Effects::status`] and [`Effects::want_snapshot`].
//!
//! This crate has no clock, randomness or I/O, and treats the data of entries as opaque. See
//! `design/consensus.md`.

mod chains;
mod codec;
mod config;
mod convert;
mod leader;
mod log;
mod logger;
mod member;
mod membership;
mod outbox;
mod patience;
mod removal;
mod requests;
mod stall;
mod start;
mod types;
mod validate;

pub use chains::Chains;
pub use config::{
    COMMIT_WRITE_TICKS, Config, ELECTION_TICKS, HEARTBEAT_TICKS, JOIN_TIMEOUT_TICKS,
    LEADERLESS_TICKS, Limits, LogLevel, LogSink, MEMBER_TEXT_BYTES_MAX, PROMOTE_LAG_ENTRIES_MAX,
    READS_WAITING_MAX, REMOVAL_PROBE_TICKS, TICK_MS,
};
pub use member::Consensus;
pub use patience::{QUIET_TICKS, REPEATED_ELECTION_TICKS};
pub use stall::STALL_TICKS;
pub use start::{ForceError, StartError, bootstrap, force_new_cluster, import};
pub use types::*;
