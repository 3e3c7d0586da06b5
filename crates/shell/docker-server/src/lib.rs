//! Serves Docker's Engine API on a node. This crate does the I/O, and `docker-api` has the logic.
//!
//! Cluster objects are read from this manager's state behind a read barrier. Writes go through its
//! authorization layer, like those from the control socket. A worker has neither, so its socket
//! grants no access to the cluster. All other requests are forwarded unchanged to the local engine.
//!
//! In the cluster view, requests for a task's container go to the engine that has it, and the
//! scheduler places new containers.

mod authorization;
mod autolock;
mod body;
mod changes;
mod cluster_view;
mod cluster_volumes;
mod connection;
mod context;
mod engine;
mod events;
mod handler;
mod image_tags;
mod interrupted_execs;
mod log_end;
mod logged_tasks;
mod logs;
mod membership;
mod networks;
mod node_list;
mod objects;
mod phase;
mod read_barrier;
mod replicated_volumes;
mod rewrite;
mod serve;
mod server;
mod socket;
mod system;
mod tls;
mod user_port;
mod user_port_setting;
mod volume_deletion;

pub use context::MembershipRequest;
pub use phase::Phase;
pub use server::Server;
pub use socket::{Socket, SocketError};
