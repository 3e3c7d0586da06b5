//! A manager: gRPC services and leader controllers over the replicated cluster state.
//!
//! A manager is a raft member with the cluster state in memory, which [`raft_store`] holds.
//! Every manager serves reads, and forwards leader-only calls. Services and controllers are in one
//! crate because they share the log broker and the load statistics.
//!
//! - [`Manager`]: starts, serves and stops a manager.
//! - [`services`]: the gRPC services.
//! - [`leader`]: the pipeline and the controllers, which run only on the leader.
//! - `ingress`, `volumes`: the services and controllers of those two features.
//! - [`seed`], [`state_backup`], [`offline`], [`force_new_cluster`]: creating and recovering a
//!   cluster.

mod config;
mod controller;
mod external_url;
mod feature_level;
pub mod force_new_cluster;
mod history;
mod ingress;
pub mod leader;
mod log_retention;
mod manager;
pub mod offline;
mod only_manager;
mod previous;
pub mod seed;
pub mod services;
pub mod state_backup;
mod volumes;
pub mod voter_progress;

pub use config::{Environment, ManagerConfig, Origin, StartError};
pub use history::storage::{history_dir, reseal_history};
pub use leader::pipeline;
pub use manager::{ExitReason, Manager};
pub use raft_node::{Failure, Handle as RaftHandle, ThreadWork, Threads};
pub use raft_store::offload::blocking;
pub use raft_store::{
    Cursor, FeedItem, ReplicatedStore, clock, entropy, former_managers, health, peer_status,
    quorum, raft, report, state_machine,
};
pub use services::{
    alerts, ca, cluster_api, control_api, dispatch, exec, images, logs, membership, networks,
    observations, scaling, usage, view, watch,
};
