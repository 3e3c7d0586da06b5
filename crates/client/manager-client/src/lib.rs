//! What all commands of `swarmctl` share.
//!
//! - [`client`], [`ssh`]: the way to a manager; [`error`]: what can go wrong, with exit codes.
//! - [`resolve`]: one object by name or id; [`list`]: many of them.
//! - [`check`]: trying changes; [`wait`]: following a change until it has happened.
//! - [`input`], [`out`]: files that users name, standard output and standard error.
//! - [`payload`]: secrets and configs, as one kind of thing.
//! - [`leave`]: taking this machine out of its cluster.
//! - [`registry`]: the user's credentials for images.

pub mod check;
pub mod client;
pub mod error;
pub mod input;
pub mod leave;
pub mod list;
pub mod out;
pub mod payload;
pub mod registry;
pub mod resolve;
pub mod root;
pub mod ssh;
pub mod wait;
