//! Finds out which raft member is running at an address.

use std::time::Duration;

use wire::swarm::v1::raft_transport_client::RaftTransportClient;
use wire::swarm::v1::{RaftIdentifyRequest, RaftIdentity};

use super::Dial;

/// The probe timeout. It delays a member that has moved if its old address does not respond.
const PROBE_MAX: Duration = Duration::from_secs(2);

/// The result of a probe.
pub(super) enum Found {
    Member(RaftIdentity),
    /// No connection can be made.
    Nobody,
    /// The probe timed out, or the server does not support it.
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
