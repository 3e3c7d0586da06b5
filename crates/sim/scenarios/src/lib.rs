//! Scripted tests of the leader's pipeline, with the recorded output below each command.
//!
//! The real stages run on a `TestCluster`, whose nodes, images and time are simulated, so every run
//! of a script is identical. The `sim` crate covers the network, raft and the dispatcher.
//!
//! A `.swarm` file is a list of commands (`> service create web replicas=3`), each followed by its
//! output. `tests/scenarios/README.md` lists the commands.

mod command;
mod leader;
mod parse;
mod script;
mod show;
mod spec_builder;
mod volumes;

pub use command::run as command;
pub use leader::{ScriptLeader, World, new_world};
pub use script::{Mismatch, rewrite, run};
pub use spec_builder::SpecBuilder;
