//! Finds out which manager is at which address, for one that knows no leader: the others may have
//! moved, or swapped their addresses, while nobody could record that.

use std::time::Duration;

use tokio::task::JoinSet;
use tokio::time::{Instant, sleep_until};
use transport::{DialError, Dialer};
use types::NodeId;

/// Pause between two rounds; an ordinary election is over by then.
const PERIOD: Duration = Duration::from_secs(2);

/// Asks addresses in rounds. One that is silent holds up neither the others nor the next round.
pub(crate) struct Discovery {
    asking: JoinSet<Option<(String, String)>>,
    next_round: Instant,
}

impl Discovery {
    /// The first round is due at once.
    pub(crate) fn new() -> Self {
        Self {
            asking: JoinSet::new(),
            next_round: Instant::now(),
        }
    }

    /// The next manager that was found, as node id and address; `None` when a round is due.
    pub(crate) async fn next(&mut self) -> Option<(String, String)> {
        loop {
            tokio::select! {
                Some(asked) = self.asking.join_next() => {
                    if let Ok(Some(found)) = asked {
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

    /// Asks who other than this node is at an address. The certificate there tells.
    pub(crate) fn ask(&mut self, dialer: Dialer, own: NodeId, addr: String) {
        self.asking.spawn(async move {
            match dialer.connect_to(&addr, own).await {
                Err(DialError::OtherNode { found, .. }) => Some((found.to_string(), addr)),
                _ => None,
            }
        });
    }
}
