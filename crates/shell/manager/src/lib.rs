//! Everything a manager does.
//!
//! A manager is a raft member with the tables in memory. Every manager serves reads and forwards
//! what only the leader may do; the leader runs the pipeline, the dispatcher, the certificate
//! authority and the role manager.
//!
//! - [`Manager`]: starts, serves and stops one.
//! - [`ledger`]: the tables, committed and speculative.
//! - [`pipeline`]: drives what the leader plans.
//! - [`leader`]: what begins and ends with leadership.
//! - [`control_api`], [`dispatch`], [`ca`], [`logs`], [`watch`], [`cluster_api`], [`membership`],
//!   [`networks`]: the services.

mod addresses;
pub mod alerts;
pub mod backup;
mod backups;
pub mod ca;
mod certificate_life;
pub mod clock;
pub mod cluster_api;
pub mod control_api;
pub mod dispatch;
pub mod entropy;
mod events;
pub mod exec;
pub mod force;
pub mod former;
pub mod health;
pub mod images;
mod ingress;
mod keys;
pub mod leader;
pub mod ledger;
mod level;
mod load;
pub mod logs;
pub mod machine;
pub mod membership;
pub mod networks;
pub mod offline;
mod overview;
pub mod pipeline;
pub mod quorum;
pub mod raft;
pub mod roles;
mod rotation;
pub mod scaling;
pub mod seed;
mod settings;
pub mod survey;
mod transfers;
pub mod usage;
mod users;
pub mod view;
mod volumes;
pub mod voter_progress;
pub mod watch;

mod manager;

pub use load::blocking;
pub use manager::{Ended, Environment, Manager, ManagerConfig, Origin, StartError};
pub use replica::{Failure, Handle as Replica, ThreadWork, Threads};
