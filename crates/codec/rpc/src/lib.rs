//! The gRPC clients and servers, and the metadata of their calls.
//!
//! The messages are in `wire`, so that crates which need only messages can compile without tonic.

pub mod admission;
pub mod reason;
mod refusal;

pub use refusal::Refusal;

/// The services of SwarmKit's package `docker.swarmkit.v1`.
#[expect(
    clippy::allow_attributes,
    clippy::allow_attributes_without_reason,
    clippy::too_many_lines,
    reason = "generated code"
)]
pub mod api {
    use wire::api::*;

    include!("generated/docker.swarmkit.v1.rs");
}

/// The services of this project's package `swarm.v1`.
#[expect(
    clippy::allow_attributes,
    clippy::allow_attributes_without_reason,
    clippy::too_many_lines,
    reason = "generated code"
)]
pub mod v1 {
    use wire::swarm::v1::*;

    include!("generated/swarm.v1.rs");
}
