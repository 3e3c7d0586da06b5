//! What the Engine API decides: functions from a request and the tables to an answer or a call.
//!
//! - [`route`], [`Query`], [`Filters`]: what is asked, and what a read-only socket allows.
//! - [`objects`], [`networks`], [`system`]: answers from the tables.
//! - [`containers`], [`images`], [`volumes`]: those of all nodes, for the cluster view.
//! - [`standalone`]: what a container of `docker run` asks of its node.
//! - [`change`]: the call of the control API that a request stands for.
//! - [`membership`]: founding, joining and leaving a cluster.
//! - [`events`], [`logs`]: what streams carry.
//!
//! Nothing here reads a clock or waits; `docker-server` does. Whether a spec is sound is for
//! `control` to say, as for every other client.

pub mod change;
pub mod containers;
mod error;
pub mod events;
mod filters;
mod find;
pub mod images;
pub mod logs;
pub mod membership;
pub mod networks;
pub mod objects;
mod query;
pub mod route;
pub mod standalone;
pub mod system;
#[cfg(test)]
mod tests;
pub mod volumes;

pub use error::{ApiError, Result};
pub use filters::Filters;
pub use query::Query;
