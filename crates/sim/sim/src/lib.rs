//! A whole cluster in simulated time, from one seed.
//!
//! The core crates run unchanged: real raft members with their logs, the pipeline's stages, the
//! dispatcher and the agents' workers. The world around them is scripted: network, disks, clocks,
//! containers, operators and faults. Every transaction is checked against the invariants when it is
//! first committed, every manager against the one true history, and every node against what it was
//! told. Then everything heals, and the cluster must come to be as desired, rest, take fresh writes
//! and still hold all it acknowledged.
//!
//! Nothing here reads a clock or draws a number that does not follow from the seed.

mod agent;
mod certificates;
mod clients;
mod clock;
mod damage;
mod expiry;
mod faults;
mod host;
mod identity;
mod intruder;
mod leader;
mod link;
mod locks;
mod look;
mod marks;
mod members;
mod node;
mod operations;
mod operator;
mod queue;
mod restores;
mod roots;
mod run;
mod scaling;
mod serving;
mod snapshot;
mod told;
mod traffic_keys;
mod upgrades;
mod world;

use sim_bugs as bugs;
use sim_oracle::show;

pub use bugs::{BUGS, Bug};
pub use look::{CONVERGED_WITHIN, QUIET};
pub use run::{Failure, Options, RunOutcome, run, run_scenario, run_with};
pub use sim_script::params::SEC;
pub use sim_script::{Act, Params, Scenario, Step};
pub use world::{Marks, Show};
