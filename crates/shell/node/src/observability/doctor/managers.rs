//! Whether this node reaches the port of each manager, and how their clocks compare.

use manager::clock;
use rpc::api::ca_client::CaClient;
use tokio::task::JoinSet;
use tokio::time::timeout;
use transport::{Detours, Dialer};
use types::Timestamp;
use wire::api::GetRootCaCertificateRequest;
use wire::swarm::v1::ManagerProbe;

use super::{MEASUREMENT_TIME_MAX, too_slow};
use crate::identity::clock_skew::Clocks;

pub(super) async fn probe(addrs: &[String], detours: &Detours) -> Vec<ManagerProbe> {
    let ways = addrs.iter().map(|addr| (addr.clone(), detours.around(addr)));
    let probes = ways.map(|(addr, detour)| async move {
        let around = async { measure(&detour?.1).await.ok() };
        let (direct, around) = tokio::join!(measure(&addr), around);
        let answer = direct.or_else(|error| around.ok_or(error));
        ManagerProbe {
            addr,
            clock_ahead_ms: answer.as_ref().copied().unwrap_or_default(),
            error: answer.err().unwrap_or_default(),
        }
    });

    let mut probes = probes.collect::<JoinSet<_>>().join_all().await;
    probes.sort_by(|a, b| a.addr.cmp(&b.addr));
    probes
}

async fn measure(addr: &str) -> Result<i64, String> {
    let compared = timeout(MEASUREMENT_TIME_MAX, Box::pin(compare_clocks(addr))).await;
    compared.unwrap_or_else(|elapsed| Err(too_slow(elapsed)))
}

/// Returns how many milliseconds the local clock is ahead of a manager's. The manager's certificate
/// is not verified, since a wrong clock would make that fail. Only the time is used.
async fn compare_clocks(addr: &str) -> Result<i64, String> {
    let dialer = Dialer::root_download().map_err(|why| why.to_string())?;
    let channel = dialer.connect(addr).await.map_err(|why| why.to_string())?;
    let mut client = CaClient::new(channel);

    let sent_at = clock::now();
    let reply = client
        .get_root_ca_certificate(GetRootCaCertificateRequest {})
        .await
        .map_err(|status| status.message().to_owned())?;
    Ok(Clocks::of(reply.metadata()).map_or(0, |clocks| ahead_ms(sent_at, clocks)))
}

/// Returns how far the local clock is ahead, or a negative value if it is behind. The manager read
/// its clock between the request (`sent_at`) and the response, so any time in that interval counts
/// as zero skew.
fn ahead_ms(sent_at: Timestamp, clocks: Clocks) -> i64 {
    let millis = |later: Timestamp, earlier| {
        i64::try_from(later.since(earlier).as_millis()).unwrap_or(i64::MAX)
    };
    // `since` saturates at zero: the first term is the lead, and the second is the lag.
    millis(sent_at, clocks.other) - millis(clocks.other, clocks.own)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_duration_of_the_call_does_not_count_as_skew() {
        for (other, expected) in [(90, 10_000), (100, 0), (103, 0), (105, 0), (107, -2_000)] {
            let [sent_at, own, other] = [100, 105, other].map(Timestamp::from_secs);
            assert_eq!(ahead_ms(sent_at, Clocks { own, other }), expected);
        }
    }
}
