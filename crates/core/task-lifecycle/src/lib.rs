//! The agent's task manager: one state machine per task, from assignment to removal.
//!
//! [`Worker`] takes assignments, executor results, the tasks found on the node and the stored
//! tasks. It returns executor commands, database writes and status reports. It makes every
//! lifecycle decision on the node:
//!
//! - Session loss, agent restarts and transient executor errors never stop a task.
//! - No task starts while a task of its slot, or one that writes to the same volume, is stopping.
//! - Each task has at most one command in flight. Results of older commands are ignored.
//! - Observed states only advance, even across a crash.
//! - An unassigned task is stopped, then removed, then deleted from the database.
//!
//! Nothing here reads a clock, does I/O or knows containers, connections or the wire format.
//! Secrets and configs are kept in memory only and never reach a database write. See
//! `design/agent.md`.

mod dependencies;
mod input;
mod interlock;
pub mod limits;
mod machine;
mod reports;
mod worker;

#[cfg(test)]
mod tests;

pub use input::{
    Assignments, Attempt, Change, Command, CommandOutcome, Effect, Ended, Failure, Input, Run,
    Started, StoredTask, Write,
};
pub use worker::Worker;
