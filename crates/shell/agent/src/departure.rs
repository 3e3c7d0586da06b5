//! Tells the managers that this node is about to stop together with its tasks.

use std::sync::Arc;
use std::time::Duration;

use futures_util::StreamExt;
use futures_util::stream::FuturesUnordered;
use tokio::sync::watch;
use tokio::time::sleep;
use tokio_util::sync::CancellationToken;
use types::node::NodeDescription;

use crate::connect::{Connect, SessionFacts, connect_with_timeout};
use crate::description::amended;
use crate::peers::Peer;
use crate::session::{SessionError, report_unavailable};

/// The delay before a retry, by which time the manager may know a leader.
const RETRY_DELAY: Duration = Duration::from_millis(250);

/// The prefix of the leader's error message after it has marked the node as down. The status code
/// is not enough, because a manager without a leader returns the same one.
const NOTED: &str = "noted: ";

/// Takes a node out of service without waiting for missed heartbeats.
#[derive(Clone)]
pub struct Departure {
    pub(crate) connect: Arc<dyn Connect>,
    pub(crate) facts: watch::Receiver<Option<SessionFacts>>,
    /// Suspends the agent's sessions: a new one would make the node ready again.
    pub(crate) begun: CancellationToken,
}

impl std::fmt::Debug for Departure {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Departure").finish_non_exhaustive()
    }
}

impl Departure {
    /// Asks all managers to mark the node as down for `reason`, until one confirms it. Returns
    /// false if no manager is known. The agent never opens a session again.
    pub async fn announce(&self, reason: &str) -> bool {
        self.begun.cancel();

        let Some(facts) = self.facts.borrow().clone() else {
            return false;
        };
        let mut calls: FuturesUnordered<_> = facts
            .managers
            .iter()
            .map(|(peer, _)| self.notify_until_confirmed(peer, reason))
            .collect();
        calls.next().await.is_some()
    }

    async fn notify_until_confirmed(&self, peer: &Peer, reason: &str) {
        loop {
            if let Ok(channel) = connect_with_timeout(self.connect.as_ref(), peer).await {
                let description = amended(NodeDescription::default(), &|_| {});
                let answer =
                    report_unavailable(channel, description, self.connect.machine(), reason).await;
                if let SessionError::Refused { status, .. } = answer
                    && status.message().starts_with(NOTED)
                {
                    return;
                }
            }
            sleep(RETRY_DELAY).await;
        }
    }
}
