//! What a leader decides. The manager's shell and the simulators run this same code; each brings
//! its own time, threads and log.
//!
//! - [`LeaderLifecycle`]: when a leadership begins and ends.
//! - [`Leading`]: its time, the head of the tables, and how drafts and plans become log entries.
//! - [`FeedReader`]: how the committed feed is followed.
//! - [`Pipeline`], [`stages`]: what plans, in which order, and when it looks again.
//! - [`roles`], [`member`]: who is promoted, let into the log, taken out, demoted.
//! - [`level`]: when the feature level rises, and who may join at it.
//! - [`logs`]: which nodes a reader of logs waits for.

mod feed;
mod leading;
pub mod level;
mod lifecycle;
pub mod logs;
pub mod member;
mod pipeline;
pub mod roles;
pub mod stages;

pub use feed::FeedReader;
pub use leading::{
    Accepted, Basis, CLOCK_PERIOD, Encode, HISTORY_CHANGES_MAX, IN_FLIGHT_BYTES_MAX, IN_FLIGHT_MAX,
    Leading, Limits, TRANSACTION_BYTES_MAX, TooLarge,
};
pub use lifecycle::{End, LEADERSHIP_PAUSE, LeaderLifecycle, Leadership, LogStatus};
pub use pipeline::Pipeline;
