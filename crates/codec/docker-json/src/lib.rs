//! Docker's JSON formats and conventions, shared by `swarmctl` and the Engine API. No I/O.
//!
//! - [`show`]: renders control API messages with Docker's field names, using [`object`].
//! - [`read`]: parses specs from that JSON.
//! - [`names`]: resolves names and ID prefixes.
//! - [`lines`]: assembles log messages into lines.

mod container_spec;
pub mod lines;
pub mod names;
pub mod object;
pub mod order;
pub mod read;
pub mod show;
pub mod time;
