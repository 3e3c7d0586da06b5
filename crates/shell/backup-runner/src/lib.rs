//! Backs up and restores the volumes of a node with restic, and moves them with rsync.
//!
//! [`run`] follows the operations that the leader assigns to this node, and reports each phase that
//! one reaches. It decides nothing: the rules are in the `backups` crate.
//!
//! An operation outlives sessions, and continues after a restart of the daemon. Whatever it has to
//! undo is in its journal before it is done.

mod backup;
mod copy;
mod disk;
mod engine;
mod error;
mod guard;
mod job;
mod journal;
mod moves;
mod restic;
mod restore;
mod runner;

pub use guard::GUARD_COMMAND;
pub use runner::{Config, Dial, run};
