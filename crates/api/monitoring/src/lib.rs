//! Monitoring: the overview, events, resource usage, problems and webhooks.

mod causes;
mod census;
pub mod clock_jumps;
mod compat;
pub mod context;
pub mod counters;
mod crashes;
mod credentials;
mod deploys;
mod downgrades;
pub mod events;
pub mod filters;
pub mod history;
mod jobs;
mod member_sets;
pub mod mutes;
pub mod notifier;
pub mod observed;
pub mod overview;
mod problem;
pub mod problems;
pub mod replication;
mod shortfall;
mod sick_nodes;
mod stack_summaries;
pub mod usage;
pub mod webhook;
