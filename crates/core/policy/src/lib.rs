//! The authorization policy: a table with one row per RPC, and the function that applies it.
//!
//! A caller is identified by the certificate of its connection, a user's credential, or the local
//! socket. A follower forwards calls to the leader with the caller's identity, and the leader
//! authorizes them like direct calls. The cluster state overrides a certificate: a demoted manager
//! is a worker, whatever its certificate says.
//!
//! This crate does no I/O. An RPC without a row is denied. Finer checks, such as that a node
//! reports only its own tasks, are left to each service.

mod console;
mod decide;
mod engine;
mod table;

pub use console::{CONSOLE_TABLE, console_row};
pub use decide::{
    Call, Caller, ClusterFacts, Decision, Denied, DeniedKind, Forwarded, NodeMembership, Peer,
    Route, Subject, decide,
};
pub use engine::{ENGINE_TABLE, EngineCaller, EngineRow, Reach, decide_engine};
pub use table::{CallerKind, Row, Serve, TABLE, row};
