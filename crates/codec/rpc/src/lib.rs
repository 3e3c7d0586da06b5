//! The gRPC clients and servers, and the metadata of their calls.
//!
//! The messages are in `wire`, so that crates which need only messages can compile without tonic.

pub mod admission;
pub mod plumbing;
pub mod reason;
mod refusal;

pub use refusal::Refusal;

/// The metadata key under which `swarmctl` and the console send their version with every call.
pub const CLIENT_VERSION_KEY: &str = "swarm-client-version";

/// The services of SwarmKit's package `docker.swarmkit.v1`.
#[expect(clippy::too_many_lines, reason = "generated code")]
pub mod api {
    include!("generated/docker.swarmkit.v1.rs");
}

/// The services of this project's package `swarm.v1`.
pub mod v1 {
    include!("generated/swarm.v1.rs");
}
