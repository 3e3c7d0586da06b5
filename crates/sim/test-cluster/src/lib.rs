//! An in-memory cluster for testing and measuring the leader's stages.
//!
//! A [`TestCluster`] has the real cluster state, simulated [`Agents`] and a manual clock. Its user
//! supplies a [`Leader`], which selects the stages to run. Every transaction commits immediately;
//! the `sim` crate covers raft, the network and the dispatcher.

mod agents;
mod cluster;
mod objects;

pub use agents::{Agents, Behaviour, Timing};
pub use cluster::{ClusterError, Leader, TestCluster};
pub use objects::{cluster_object, overlay_engine, ready_node, status_report};
