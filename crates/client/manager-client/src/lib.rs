//! What all commands of `swarmctl` share.
//!
//! - [`client`], [`ssh`]: the way to a manager; [`error`]: what can go wrong, with exit codes.
//! - [`resolve`]: one object by name or id; [`list`]: many of them.
//! - [`check`]: trying changes; [`wait`]: following a change until it has happened.
//! - [`input`], [`out`]: files that users name, standard output and standard error.
//! - [`payload`]: secrets and configs, as one kind of thing.
//! - [`service`], [`network`]: creating and removing them; [`pin`]: tags resolved to digests.
//! - [`leave`]: taking this machine out of its cluster.
//! - [`registry`]: the user's credentials for images.

pub mod check;
pub mod client;
pub mod error;
pub mod https;
pub mod input;
pub mod leave;
mod level;
pub mod link;
pub mod list;
pub mod network;
pub mod out;
pub mod payload;
pub mod pin;
pub mod registry;
pub mod resolve;
pub mod root;
pub mod service;
pub mod ssh;
mod unknown_tag;
pub mod wait;
