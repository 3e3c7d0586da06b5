//! Messages that cross a process boundary, and their conversions to domain types.
//!
//! - [`api`] is SwarmKit's package `docker.swarmkit.v1`: what stock Docker Engines and tools speak.
//! - [`swarm::v1`] is ours: the replicated log, snapshots, and calls that SwarmKit lacks.
//!
//! The gRPC clients and servers are in `rpc`.
//!
//! Core crates never use the generated types. They work on the domain types of `types`.

pub mod convert;
pub mod kit;
pub mod labels;
pub mod log;
mod log_cursor;
mod member;
pub mod reason;
mod record;
mod route_interval;
pub mod snapshot;
mod spec_size;
pub mod state_backup;
#[cfg(test)]
pub mod testgen;

#[cfg(test)]
mod tests;

pub use spec_size::encoded_bytes;

pub use docker::swarmkit::v1 as api;
pub use log_cursor::LogCursor;
pub use record::RecordError;
pub use record::volumes::{generation, operation, replication};

/// Packages with SwarmKit's names and numbers.
pub mod docker {
    /// SwarmKit's packages.
    pub mod swarmkit {
        /// SwarmKit's only version.
        #[expect(missing_docs, clippy::all, reason = "generated code")]
        pub mod v1 {
            include!("generated/docker.swarmkit.v1.rs");
        }
    }
}

/// Packages of this project.
pub mod swarm {
    /// First version.
    #[expect(missing_docs, clippy::all, reason = "generated code")]
    pub mod v1 {
        include!("generated/swarm.v1.rs");
    }
}
