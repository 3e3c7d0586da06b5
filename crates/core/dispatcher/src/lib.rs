//! The leader's side of every agent: sessions, heartbeats, assignments and status reports.
//!
//! [`Dispatcher`] is one value per leadership term. The shell feeds it [`Input`]s together with the
//! newest *committed* state, and carries out the [`Effect`]s it answers with. What agents are told
//! is therefore durable, and losing leadership is dropping the value.
//!
//! Nothing here reads a clock, draws random numbers, does I/O or knows the wire format. Nothing is
//! written unless something changed: an idle cluster leaves the log alone.

mod assignments;
mod batch;
mod dispatcher;
mod error;
mod input;
mod labels;
pub mod limits;
mod node;
mod session_id;

#[cfg(test)]
mod tests;

pub use dispatcher::{Dispatcher, LeaderInfo};
pub use error::{CallError, Code};
pub use input::{
    Absence, Answer, AssignmentChange, AssignmentKind, Assignments, BatchId, BatchOutcome, CallId,
    Effect, Input, Item, ItemId, Manager, OpenSession, SessionMessage, StreamId,
};
pub use session_id::SessionId;
