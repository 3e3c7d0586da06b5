//! Connects a node to its managers and runs what they assign.
//!
//! [`Agent::start`] takes an executor, a connector to the managers and an optional database. It
//! spawns two tokio tasks: the event loop, which owns the [`task_lifecycle::Worker`], and the
//! session loop, which maintains a session with a manager. The node's supervisor watches
//! [`Agent::facts`] and [`Agent::state`].
//!
//! The worker decides about tasks, the executor runs them, and [`Connect`] opens connections.
//! Stopping the agent leaves tasks running. It has no global state, so one process can run many
//! agents (see [`Fleet`]). See `design/agent.md`.

mod agent;
mod clock;
mod commands;
mod connect;
mod convert;
mod copy_records;
mod data_age;
mod database;
mod departure;
mod description;
mod drain;
mod event_loop;
mod exec;
mod first_writes;
mod fleet;
mod ingress;
mod kept_files;
mod kept_logs;
mod last_writes;
mod limits;
mod logs;
mod network_mounts;
mod networks;
mod peers;
mod previous;
mod removals;
mod reopen;
mod session;
mod session_loop;
mod start_check;
mod stream_pool;
mod volume_inventory;

pub use agent::{Agent, Config, Processes, StartError};
pub use connect::{Connect, ConnectError, SessionFacts};
pub use database::DatabaseError;
pub use departure::Departure;
pub use exec::Examiner;
pub use fleet::Fleet;
pub use ingress::Traffic;
pub use kept_logs::RequestLog;
pub use networks::NetworkSink;
pub use peers::Peer;
pub use session::SessionError;
pub use session_loop::AgentState;
