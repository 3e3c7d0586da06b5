//! The cluster state that managers replicate, and the transactions that change it.
//!
//! A [`State`] is a persistent data structure: cloning is O(1), reads copy nothing, and only a
//! [`Transaction`] changes it. The leader applies a transaction before proposing it, and rejects it
//! on an error. The other managers apply it once it is committed; an error then means that they
//! have diverged, and the caller must stop. The crate reads no clock, because each transaction
//! carries its own timestamp.
//!
//! - [`State`], [`Table`], [`TaskTable`]: queries.
//! - [`Transaction`], [`Action`], [`Draft`]: writes.
//! - [`Commit`], [`Change`], [`History`]: the resumable change feed.
//! - [`Speculative`]: the leader's view of the committed state plus the transactions in flight.

mod access;
mod action;
mod apply;
mod change;
mod digest;
mod endpoints;
mod error;
mod ingress;
mod level;
mod members;
mod overcommit;
mod plan;
mod ports;
mod record;
mod releases;
mod replay;
mod snapshot;
mod speculative;
mod standby;
mod state;
mod table;
mod tasks;
mod volumes;

#[cfg(test)]
mod tests;

pub use action::{Action, Key, NewTask, Object, Transaction};
pub use change::{Change, Commit, Diff, History, Resume};
pub use digest::Digest;
pub use error::{ApplyError, Kind};
pub use plan::{Draft, Guard, Plan, Step, StepError};
pub use record::Record;
pub use snapshot::{LoadError, SnapshotItem, StateBuilder};
pub use speculative::{CommittedState, Speculative};
pub use state::{Revision, State};
pub use table::Table;
pub use tasks::TaskTable;
