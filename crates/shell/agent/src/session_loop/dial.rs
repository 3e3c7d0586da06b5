//! Dials all known managers in one round, so that a node finds the only survivor as quickly as it
//! finds one of many.

use std::time::Duration;

use futures_util::StreamExt;
use futures_util::stream::FuturesUnordered;
use tokio::time::sleep;
use tonic::transport::Channel;

use crate::connect::{Connect, connect_with_timeout};
use crate::peers::Peer;
use crate::session::SessionError;

/// How long to wait for one manager before also dialing the next. A running manager responds
/// sooner, so each node opens only one connection in a healthy cluster.
const HEAD_START: Duration = Duration::from_millis(500);

/// Returns the first of `peers` that accepts a connection. Calls `on_failure` for each that fails.
///
/// # Errors
/// If all fail. A root CA mismatch is the most informative error; otherwise the last one is
/// returned.
pub(super) async fn any(
    connect: &dyn Connect,
    peers: Vec<Peer>,
    mut on_failure: impl FnMut(&str),
) -> Result<(Peer, Channel), SessionError> {
    let attempt = |peer: Peer| async move { (connect_with_timeout(connect, &peer).await, peer) };
    let mut untried = peers.into_iter();
    let mut attempts = FuturesUnordered::new();
    let mut error = SessionError::NoManager;

    loop {
        // Each pass dials one more manager, after a failure or after the head start.
        attempts.extend(untried.next().map(attempt));
        let ended = tokio::select! {
            ended = attempts.next() => ended,
            () = sleep(HEAD_START), if untried.len() > 0 => continue,
        };

        match ended {
            None => return Err(error),
            Some((Ok(channel), peer)) => return Ok((peer, channel)),
            Some((Err(source), Peer { addr, .. })) => {
                on_failure(&addr);
                if error.root_ca_mismatch().is_none() {
                    error = SessionError::Connect { addr, source };
                }
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use executor::BoxFuture;
    use tokio::time::Instant;
    use transport::DialError;

    use super::*;
    use crate::connect::ConnectError;

    /// Fake managers whose address selects their behaviour.
    struct FakeManagers;

    impl Connect for FakeManagers {
        fn local(&self) -> Option<Channel> {
            None
        }

        fn machine(&self) -> Option<u64> {
            None
        }

        fn connect<'a>(&'a self, peer: &'a Peer) -> BoxFuture<'a, Result<Channel, ConnectError>> {
            let addr = peer.addr.clone();
            Box::pin(async move {
                match addr.as_str() {
                    "up" => Ok(Channel::from_static("http://127.0.0.1:1").connect_lazy()),
                    "refuses" => Err(DialError::Refused { addr }.into()),
                    "foreign" => Err(DialError::OtherCluster { addr }.into()),
                    _ => std::future::pending().await,
                }
            })
        }
    }

    /// Returns the manager that was reached, and the elapsed milliseconds.
    async fn round(addrs: &[&str]) -> (Result<String, SessionError>, u128) {
        let peer = |addr: &&str| Peer { node: None, addr: (*addr).to_owned() };
        let start = Instant::now();
        let reached = any(&FakeManagers, addrs.iter().map(peer).collect(), |_| {}).await;
        let took = start.elapsed().as_millis();
        (reached.map(|(peer, _)| peer.addr), took)
    }

    #[tokio::test(start_paused = true)]
    async fn the_only_survivor_is_reached_in_one_round_without_waiting_for_the_dead() {
        for (addrs, expected) in [
            (&["up", "off", "off"][..], 0),
            (&["refuses", "foreign", "up"], 0),
            (&["off", "off", "refuses", "off", "up"], 1_500),
        ] {
            let (reached, took) = round(addrs).await;
            assert_eq!((reached.unwrap().as_str(), took), ("up", expected));
        }
    }

    #[tokio::test(start_paused = true)]
    async fn prefers_a_root_ca_mismatch_to_a_timeout() {
        let (reached, _) = round(&["refuses", "foreign", "off"]).await;
        assert_eq!(reached.unwrap_err().root_ca_mismatch(), Some("foreign"));
        let (reached, _) = round(&["off", "refuses"]).await;
        assert_eq!(reached.unwrap_err().root_ca_mismatch(), None);
        assert!(matches!(round(&[]).await.0, Err(SessionError::NoManager)));
    }
}
