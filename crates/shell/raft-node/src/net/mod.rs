//! Raft traffic over gRPC: one ordered stream to each peer, snapshot files with resume, and the
//! server side of both.
//!
//! The caller dials and accepts connections, and is responsible for TLS.

mod address_book;
pub mod convert;
mod link;
mod metadata;
mod peers;
mod probe;
mod reconnect;
mod server;
mod snapshot_sender;

use std::future::Future;
use std::pin::Pin;

pub use address_book::Addresses;
pub use peers::{GrpcPeers, Identity};
pub use server::{Forks, NodeOf, RaftService};

/// The error of a failed connection attempt.
pub type DialError = Box<dyn std::error::Error + Send + Sync>;

/// Connects to other managers. The implementation owns TLS and its certificates.
pub trait Dial: Send + Sync + 'static {
    /// Connects to `addr` (host and port). Must give up within a few seconds.
    fn dial(
        &self,
        addr: &str,
    ) -> Pin<Box<dyn Future<Output = Result<tonic::transport::Channel, DialError>> + Send>>;
}

/// Applies the settings for connections between managers. Without keep-alive, a connection stays
/// dead for minutes after a partition heals.
pub fn endpoint_settings(endpoint: tonic::transport::Endpoint) -> tonic::transport::Endpoint {
    use std::time::Duration;
    endpoint
        .connect_timeout(Duration::from_secs(2))
        .http2_keep_alive_interval(Duration::from_millis(500))
        .keep_alive_timeout(Duration::from_secs(1))
        .keep_alive_while_idle(true)
        .tcp_nodelay(true)
}
