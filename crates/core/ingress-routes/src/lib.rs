//! The routing table of the ingress proxy, and its routing rules. See `design/ingress.md`.
//!
//! The leader computes a [`Table`] for each node, and the node's daemon forwards it to its proxy.
//! Nothing here does I/O.

mod cause;
pub mod certificate;
pub mod console;
mod matcher;
pub mod path;
pub mod proxy_protocol;
pub mod retry;
mod table;

pub use cause::Cause;
pub use matcher::{Matcher, wildcard_of};
pub use table::{
    Backend, Entry, KeyedChain, LocalTask, Owner, Peer, Route, Table, Target, Upstream,
};
