//! An HTTP client for the Docker Engine API, for requests that need no typed models.
//!
//! [`EngineAddress::send`] streams a request and its response, as a proxy needs.
//! [`EngineAddress::call`] sends JSON and buffers the response. Each request uses a new connection,
//! and is never retried. The caller chooses the API version and the timeout.
//!
//! `swarmctl` uses this crate, so it must not depend on anything that is specific to Linux.

mod address;
mod client;
mod long_query;

pub use address::{AddressError, EngineAddress};
pub use client::{CallError, error_message};
pub use long_query::{LongQuery, query_of};
