//! Discovers which manager is at which address while no leader is known. Managers may have moved or
//! swapped addresses while the cluster had no quorum to record it.

use std::time::Duration;

use tokio::sync::watch;
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep_until};
use transport::{DialError, Dialer};
use types::NodeId;

/// The interval between rounds. A normal election finishes within it.
const PERIOD: Duration = Duration::from_secs(2);

/// A manager that answered a probe.
pub(crate) struct DiscoveredManager {
    pub node_id: String,
    pub addr: String,
}

/// Probes addresses in rounds. An unresponsive address delays neither the others nor the next
/// round.
pub(crate) struct Discovery {
    probes: JoinSet<Option<DiscoveredManager>>,
    next_round: Instant,
    other_root: watch::Sender<Option<String>>,
}

impl Discovery {
    /// Creates a discovery whose first round is due at once.
    pub(crate) fn new() -> Self {
        Self {
            probes: JoinSet::new(),
            next_round: Instant::now(),
            other_root: watch::Sender::new(None),
        }
    }

    /// Watches the address of a manager that had a different root CA at its last probe.
    pub(crate) fn other_root(&self) -> watch::Receiver<Option<String>> {
        self.other_root.subscribe()
    }

    /// Returns the next discovered manager, or `None` when a round is due.
    pub(crate) async fn next(&mut self) -> Option<DiscoveredManager> {
        loop {
            tokio::select! {
                Some(probed) = self.probes.join_next() => {
                    if let Ok(Some(found)) = probed {
                        return Some(found);
                    }
                }
                () = sleep_until(self.next_round) => {
                    self.next_round = Instant::now() + PERIOD;
                    return None;
                }
            }
        }
    }

    /// Probes an address, and identifies the manager there by its certificate.
    pub(crate) fn probe(&mut self, dialer: Dialer, local_node: NodeId, addr: String) {
        let other_root = self.other_root.clone();
        self.probes.spawn(async move {
            // Expect this node's own ID. Any other manager then causes an error that names it.
            let answer = dialer.connect_to(&addr, local_node).await;

            let is_other_root = match &answer {
                // The first handshake was aborted before the manager verified this node's
                // certificate, so dial again to learn whether the manager trusts it.
                Err(DialError::OtherNode { .. }) => {
                    dialer.connect(&addr).await.is_err_and(|error| error.is_other_root())
                }
                Err(error) => error.is_other_root(),
                Ok(_) => false,
            };
            other_root.send_modify(|noted| {
                if is_other_root {
                    *noted = Some(addr.clone());
                } else if noted.as_ref() == Some(&addr) {
                    *noted = None;
                }
            });

            match answer {
                Err(DialError::OtherNode { found, .. }) => {
                    Some(DiscoveredManager { node_id: found.to_string(), addr })
                }
                _ => None,
            }
        });
    }
}
