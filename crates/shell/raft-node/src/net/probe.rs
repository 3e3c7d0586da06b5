//! Finds out which raft member is running at an address.

use std::time::Duration;

use rpc::v1::raft_transport_client::RaftTransportClient;
use wire::swarm::v1::{RaftIdentifyRequest, RaftIdentity};

use super::Dial;

/// The probe timeout. It delays a member that has moved if its old address does not respond.
const PROBE_TIMEOUT: Duration = Duration::from_secs(2);

/// The result of a probe.
pub(super) enum ProbeResult {
    Member(RaftIdentity),
    /// No connection can be made.
    Unreachable,
    /// The probe timed out, or the server does not support it.
    Unknown,
}

pub(super) async fn probe(dial: &dyn Dial, addr: &str) -> ProbeResult {
    let ask = async {
        let Ok(channel) = dial.dial(addr).await else {
            return ProbeResult::Unreachable;
        };
        let answer = RaftTransportClient::new(channel).identify(RaftIdentifyRequest {}).await;
        answer.map_or(ProbeResult::Unknown, |answer| ProbeResult::Member(answer.into_inner()))
    };
    tokio::time::timeout(PROBE_TIMEOUT, ask).await.unwrap_or(ProbeResult::Unknown)
}
