//! The leader's side of every agent: sessions, heartbeats, assignments and status reports.
//!
//! There is one [`Dispatcher`] per leadership. The shell passes it [`Input`]s with the latest
//! *committed* state, and performs the returned [`Effect`]s. Everything that agents receive is
//! therefore durable. A leader that steps down drops the value.
//!
//! Nothing here reads a clock, draws random numbers, does I/O or knows the wire format. Nothing is
//! written unless something changed: an idle cluster leaves the log alone. See
//! `design/dispatcher.md`.

mod assignments;
mod batch;
mod copies;
mod dispatcher;
mod error;
mod failover;
mod first_start;
mod image_fallback;
mod image_volumes;
mod input;
mod labels;
pub mod limits;
mod listening;
mod node;
mod outages;
mod previous;
mod repairs;
mod session_id;
mod stock_engines;

#[cfg(test)]
mod tests;

pub use dispatcher::{Dispatcher, LeaderInfo};
pub use error::{CallError, Code};
pub use input::{
    Absence, Answer, AssignmentChange, AssignmentKind, Assignments, BatchId, BatchOutcome, CallId,
    Effect, Input, Item, ItemId, Manager, OpenSession, SessionMessage, StreamId,
};
pub use session_id::SessionId;
