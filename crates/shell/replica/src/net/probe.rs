//! Asks an address which member answers there.

use std::time::Duration;

use wire::swarm::v1::raft_transport_client::RaftTransportClient;
use wire::swarm::v1::{RaftIdentifyRequest, RaftIdentity};

use super::Dial;

/// A member that has really moved is kept waiting for this long where its old address is silent.
const PROBE_MAX: Duration = Duration::from_secs(2);

/// What is at an address.
pub(super) enum Found {
    Member(RaftIdentity),
    /// No connection can be made.
    Nobody,
    /// Silence, or a program that does not say.
    Unknown,
}

pub(super) async fn probe(dial: &dyn Dial, addr: &str) -> Found {
    let ask = async {
        let Ok(channel) = dial.dial(addr).await else {
            return Found::Nobody;
        };
        let answer = RaftTransportClient::new(channel)
            .identify(RaftIdentifyRequest {})
            .await;
        answer.map_or(Found::Unknown, |answer| Found::Member(answer.into_inner()))
    };
    tokio::time::timeout(PROBE_MAX, ask)
        .await
        .unwrap_or(Found::Unknown)
}
