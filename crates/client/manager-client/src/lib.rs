//! What all commands of `swarmctl` share.
//!
//! - [`client`], [`ssh`]: the way to a manager; [`error`]: what can go wrong, with exit codes.
//! - [`resolve`]: one object by name or id; [`list`]: many of them.
//! - [`check`]: trying changes; [`wait`]: following a change until it has happened.
//! - [`input`], [`out`]: files that users name, standard output and standard error.
//! - [`registry`]: the user's credentials for images.

pub mod check;
pub mod client;
pub mod error;
pub mod input;
pub mod list;
pub mod out;
pub mod registry;
pub mod resolve;
pub mod root;
pub mod ssh;
pub mod wait;
