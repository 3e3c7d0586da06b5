//! Limits concurrent TLS handshakes, so that stalled peers cannot lock others out.

use std::collections::VecDeque;
use std::net::IpAddr;
use std::time::Duration;

use tokio::task::{AbortHandle, JoinSet};
use tokio::time::{Instant, timeout_at};
use tracing::debug;

use crate::capacity::first_of_busiest;

/// The maximum number of concurrent handshakes. Each holds a socket and about 50 KiB. A thousand
/// nodes that reconnect at once are handled in a few rounds.
const HANDSHAKES_MAX: usize = 256;
/// The minimum age of a handshake before it can be evicted. Without it, a slow manager would keep
/// evicting handshakes and finish none. It is several times as long as `HANDSHAKES_MAX` handshakes
/// take on two busy cores, and shorter than the dialers' timeout of 3 s.
const EVICTION_GRACE_MS: u64 = 1_500;

/// The pending handshakes of a listener. Dropping it aborts them.
#[derive(Debug)]
pub(crate) struct Handshakes {
    max: usize,
    tasks: JoinSet<()>,
    /// The handshakes in progress, oldest first.
    pending: VecDeque<Handshake>,
}

#[derive(Debug)]
struct Handshake {
    from: IpAddr,
    since: Instant,
    task: AbortHandle,
}

impl Handshakes {
    /// Creates a set that uses at most `descriptors` file descriptors.
    pub(crate) fn new(descriptors: usize) -> Self {
        Self {
            max: descriptors.clamp(1, HANDSHAKES_MAX),
            tasks: JoinSet::new(),
            pending: VecDeque::new(),
        }
    }

    /// Begins the handshake of a peer, after [`Handshakes::wait_for_capacity`].
    pub(crate) fn begin(
        &mut self,
        from: IpAddr,
        handshake: impl Future<Output = ()> + Send + 'static,
    ) {
        let task = self.tasks.spawn(handshake);
        let since = Instant::now();
        self.pending.push_back(Handshake { from, since, task });
    }

    /// Waits until another handshake may begin, because one has finished or can be evicted.
    pub(crate) async fn wait_for_capacity(&mut self) {
        loop {
            while self.tasks.try_join_next().is_some() {}
            self.pending.retain(|one| !one.task.is_finished());
            if self.pending.len() < self.max {
                return;
            }
            let (next, due) = self.next_to_evict();
            if due > Instant::now() {
                drop(timeout_at(due, self.tasks.join_next()).await);
            } else if let Some(gone) = self.pending.remove(next) {
                gone.task.abort();
                debug!(peer = %gone.from, "TLS handshake ended to make room for another");
            }
        }
    }

    /// Returns the next handshake to evict, and the earliest time for that.
    fn next_to_evict(&self) -> (usize, Instant) {
        let next = first_of_busiest(self.pending.iter().map(|one| one.from)).unwrap_or_default();
        let grace = Duration::from_millis(EVICTION_GRACE_MS);
        (next, self.pending[next].since + grace)
    }
}

#[cfg(test)]
mod tests {
    use std::future::pending;
    use std::net::Ipv4Addr;
    use std::sync::Arc;
    use std::sync::atomic::{AtomicUsize, Ordering};

    use tokio::time::sleep;

    use super::*;

    fn address(number: usize) -> IpAddr {
        Ipv4Addr::from(u32::try_from(number).expect("small")).into()
    }

    #[tokio::test(start_paused = true)]
    async fn flood_from_one_address_evicts_no_other_peer() {
        let mut handshakes = Handshakes::new(usize::MAX);
        handshakes.begin(address(1), pending());
        for _ in 0..4 * HANDSHAKES_MAX {
            handshakes.wait_for_capacity().await;
            handshakes.begin(address(2), pending());
        }
        assert_eq!(handshakes.pending[0].from, address(1));
        assert_eq!(handshakes.pending.len(), HANDSHAKES_MAX);
    }

    #[tokio::test(start_paused = true)]
    async fn stalled_peers_delay_new_handshakes_only_briefly() {
        let start = Instant::now();
        let mut handshakes = Handshakes::new(usize::MAX);
        for number in 0..2 * HANDSHAKES_MAX {
            handshakes.wait_for_capacity().await;
            handshakes.begin(address(number), pending());
        }
        assert!(start.elapsed() < Duration::from_millis(2 * EVICTION_GRACE_MS));
    }

    #[tokio::test(start_paused = true)]
    async fn a_thousand_nodes_that_connect_at_once_all_finish() {
        let finished = Arc::new(AtomicUsize::new(0));
        let mut handshakes = Handshakes::new(usize::MAX);
        for number in 0..1_000 {
            handshakes.wait_for_capacity().await;
            let finished = finished.clone();
            handshakes.begin(address(number), async move {
                sleep(Duration::from_millis(EVICTION_GRACE_MS / 2)).await;
                finished.fetch_add(1, Ordering::Relaxed);
            });
        }
        while handshakes.tasks.join_next().await.is_some() {}
        assert_eq!(finished.load(Ordering::Relaxed), 1_000);
    }
}
