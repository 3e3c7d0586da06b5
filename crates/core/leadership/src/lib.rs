//! The leader's decisions, without I/O. The manager and the simulators run this same code, each
//! with its own clock, threads and log.
//!
//! - [`LeaderLifecycle`]: when a leadership starts and ends.
//! - [`LeaderState`]: the speculative head, and how drafts and plans become log entries.
//! - [`FeedReader`]: reads committed changes.
//! - [`Pipeline`], [`stages`]: which stages plan, in which order, and when.
//! - [`roles`], [`member`]: promotion, demotion and raft membership.
//! - [`clock_lead`]: how far cluster time is ahead of the wall clock.
//! - [`level`]: the feature level.
//! - [`logs`]: which nodes a log subscription waits for.

pub mod clock_lead;
mod feed;
mod leader_state;
pub mod level;
mod lifecycle;
pub mod logs;
pub mod member;
mod pipeline;
pub mod roles;
pub mod stages;
pub mod witness;

pub use feed::FeedReader;
pub use leader_state::{
    Accepted, Basis, CLOCK_PERIOD, Encode, HISTORY_CHANGES_MAX, IN_FLIGHT_BYTES_MAX, IN_FLIGHT_MAX,
    LeaderState, Limits, TRANSACTION_BYTES_MAX, TooLarge,
};
pub use lifecycle::{EndReason, LEADERSHIP_PAUSE, LeaderLifecycle, Leadership, LogStatus};
pub use pipeline::Pipeline;
