//! A deterministic simulator of a whole cluster.
//!
//! The core crates run unchanged: raft, the pipeline's stages, the dispatcher and the agents' task
//! lifecycle. The network, disks, clocks, containers, operators and faults are simulated. Every
//! transaction is checked against the invariants, every manager against the oracle, and every node
//! against its assignments. After the faults end, the cluster must converge, become idle, accept
//! new writes and still hold every acknowledged write.
//!
//! `script` generates the input of a run, and `world` is the event loop. A run reads no real clock,
//! and all its random numbers follow from the seed.

mod agent;
mod bugs;
mod clients;
mod clock;
mod convergence;
mod coverage;
mod disk;
mod faults;
mod manager;
mod operator;
mod oracle;
mod queue;
mod releases;
mod run;
mod script;
mod security;
mod show;
mod survival;
mod world;

pub use bugs::{BUGS, Bug};
pub use convergence::{CONVERGED_WITHIN, QUIET};
pub use run::{Failure, Options, RunOutcome, run, run_scenario, run_with};
pub use script::params::{Params, SEC};
pub use script::scenario::{Mix, Scenario};
pub use script::schedule::{Act, Step};
pub use world::{Marks, Show};
