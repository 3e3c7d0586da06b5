//! The routing table of the ingress proxy, and its routing rules. See `design/ingress.md`.
//!
//! The leader computes a [`Table`] for each node, and the node's daemon forwards it to its proxy.
//! Nothing here does I/O.

mod cause;
pub mod certificate;
pub mod console;
pub mod header_name;
mod matcher;
pub mod middleware;
pub mod network;
pub mod outlier;
pub mod path;
mod path_map;
mod pattern;
mod previous;
pub mod proxy_protocol;
mod readings;
mod request;
pub mod retry;
mod route_options;
pub mod rule;
pub mod server_url;
mod table;

pub use cause::Cause;
pub use matcher::{Matcher, Miss, Rank, wildcard_of};
pub use path_map::Overlap;
pub use pattern::{Pattern, TooLong};
pub use request::{Headers, Request};
pub use route_options::{AuthService, RouteOptions};
pub use table::{
    Backend, Entry, KeyedChain, LocalTask, Owner, Peer, Route, Table, Target, Upstream,
};
