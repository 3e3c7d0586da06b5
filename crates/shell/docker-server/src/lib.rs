//! Docker's Engine API on a node: sockets, streams, upgrades. `docker-api` decides.
//!
//! The cluster's objects are read from this manager's tables behind a read barrier, and changed
//! through its gate, as by a client of the control socket. A worker has neither, so its socket
//! gives no rights over the cluster. Everything else is passed to the node's engine as it is.
//! In the cluster view, what concerns a task's container goes to the engine that has it, and new
//! containers are placed by the scheduler.

mod barrier;
mod body;
mod changes;
mod connection;
mod containers;
mod context;
mod cut_execs;
mod engine;
mod engines;
mod events;
mod handler;
mod images;
mod lock;
mod log_end;
mod logs;
mod membership;
mod networks;
mod node_list;
mod objects;
mod phase;
mod remote;
mod rewrite;
mod rights;
mod serve;
mod server;
mod socket;
mod standalone;
mod system;
mod tls;
mod users;
mod volumes;

pub use context::Order;
pub use phase::Phase;
pub use server::Server;
pub use socket::{Socket, SocketError};
