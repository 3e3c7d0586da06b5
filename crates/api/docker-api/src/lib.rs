//! The logic of the Engine API: pure functions that map a request and the cluster state to a
//! response or a control API call.
//!
//! - [`route`], [`Query`], [`Filters`]: request parsing.
//! - [`objects`], [`networks`], [`system`]: responses from the cluster state.
//! - [`containers`], [`images`], [`volumes`]: the cluster view, which merges all nodes.
//! - [`standalone`]: the placement of `docker run` containers.
//! - [`change`]: create, update and remove requests.
//! - [`membership`]: creating, joining and leaving a cluster.
//! - [`events`], [`logs`]: the contents of streams.
//!
//! `docker-server` does all I/O and reads the clock. `control` validates specs, as it does for
//! every other client.

pub mod change;
pub mod containers;
mod error;
pub mod events;
mod filters;
mod find;
pub mod images;
mod log_attributes;
pub mod logs;
pub mod membership;
mod mesh_addresses;
pub mod networks;
pub mod objects;
pub mod phrases;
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
