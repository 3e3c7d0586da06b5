//! What a leader decides. The manager's shell and the simulators run this same code; each brings
//! its own time, threads and log.
//!
//! - [`Proposer`]: the head of the tables, and how drafts and plans become log entries.
//! - [`Pipeline`], [`stages`]: what plans, in which order, and when it looks again.
//! - [`roles`], [`member`]: who is promoted, taken out of the log, demoted.
//! - [`level`]: when the feature level rises, and who may join at it.
//! - [`logs`]: which nodes a reader of logs waits for.

pub mod level;
pub mod logs;
pub mod member;
mod pipeline;
mod proposer;
pub mod roles;
pub mod stages;

pub use pipeline::Pipeline;
pub use proposer::{
    Accepted, Encode, HISTORY_CHANGES_MAX, IN_FLIGHT_BYTES_MAX, IN_FLIGHT_MAX, Limits, Proposer,
    TRANSACTION_BYTES_MAX, TooLarge,
};
