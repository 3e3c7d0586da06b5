//! Ends the connections to a floating address just before a planned move, which would break them.
//!
//! Slow requests finish first, while the holder still serves everybody. It then ignores connection
//! requests, lets the remaining requests finish, and reports the address as drained. Clients repeat
//! their connection requests, and reach the successor. See decision 0411.

mod kernel;

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use ingress_proxy::CLOSING_TIMEOUT;
use tokio::task::{JoinSet, spawn_blocking};
use tokio::time::{sleep, timeout};
use tokio_util::sync::CancellationToken;
use types::ingress::address::{AddressAssignment, Duty};

/// How long requests may take while new connections wait. A client repeats its connection request
/// after 1, 3, 7 and 15 seconds, and many clients give up after 10.
const LAST_REQUESTS_TIMEOUT: Duration = Duration::from_secs(5);

/// The time for packets that the proxy does not see: a handshake, or the end of a response.
const IN_FLIGHT_TIME: Duration = Duration::from_secs(1);

/// New connections are accepted again after this time, even if the address has not moved.
const DELAY_MAX: Duration = Duration::from_secs(14);

/// How long visitors are then left alone, before the next attempt.
const RETRY_PAUSE: Duration = Duration::from_secs(20);

const POLL_PERIOD: Duration = Duration::from_millis(200);

/// The addresses that are being drained.
pub(super) struct Drains {
    proxy_dir: PathBuf,
    by_address: BTreeMap<IpAddr, Arc<Drain>>,
    /// Each task returns its address.
    running: JoinSet<IpAddr>,
}

impl Drains {
    pub(super) fn new(proxy_dir: &Path) -> Self {
        Self {
            proxy_dir: proxy_dir.to_owned(),
            by_address: BTreeMap::new(),
            running: JoinSet::new(),
        }
    }

    /// Starts and cancels drains. `is_current` says whether the leader is still connected.
    pub(super) fn follow(&mut self, assignments: &[AddressAssignment], is_current: bool) {
        while let Some(Ok(address)) = self.running.try_join_next() {
            self.by_address.remove(&address);
        }

        for assignment in assignments {
            let Some(drain) = self.by_address.get(&assignment.address) else {
                if assignment.duty == Duty::Drain && is_current {
                    self.start(assignment.address);
                }
                continue;
            };

            drain.has_leader.store(is_current, Ordering::Relaxed);
            // After the move, connections still arrive here until the successor is heard.
            let has_moved = assignment.duty != Duty::Drain && !kernel::is_configured(drain.address);
            if has_moved || assignment.duty == Duty::Hold {
                drain.canceled.cancel();
            }
        }
    }

    /// Returns whether a drain still needs calls of [`Self::follow`].
    pub(super) fn is_any_running(&self) -> bool {
        !self.by_address.is_empty()
    }

    /// Returns whether the address can move now.
    pub(super) fn is_drained(&self, address: IpAddr) -> bool {
        self.by_address.get(&address).is_some_and(|drain| drain.is_drained.load(Ordering::Relaxed))
    }

    fn start(&mut self, address: IpAddr) {
        let drain = Arc::new(Drain {
            address,
            proxy_dir: self.proxy_dir.clone(),
            has_leader: AtomicBool::new(true),
            is_drained: AtomicBool::new(false),
            canceled: CancellationToken::new(),
        });
        self.by_address.insert(address, drain.clone());
        self.running.spawn(async move {
            drain.run().await;
            address
        });
    }
}

/// One attempt to drain an address.
struct Drain {
    address: IpAddr,
    proxy_dir: PathBuf,
    /// Without a leader, the address cannot move, so visitors would wait in vain.
    has_leader: AtomicBool,
    is_drained: AtomicBool,
    canceled: CancellationToken,
}

impl Drain {
    async fn run(&self) {
        let slow_requests = timeout(CLOSING_TIMEOUT, self.close_connections());
        self.canceled.run_until_cancelled(slow_requests).await;
        if self.canceled.is_cancelled() || !self.has_leader.load(Ordering::Relaxed) {
            return;
        }

        kernel::delay_connections(self.address, DELAY_MAX).await;
        let delay = async { tokio::join!(sleep(DELAY_MAX), self.finish_last_requests()) };
        self.canceled.run_until_cancelled(delay).await;
        self.is_drained.store(false, Ordering::Relaxed);
        kernel::accept_connections(self.address).await;

        self.canceled.run_until_cancelled(sleep(RETRY_PAUSE)).await;
    }

    async fn finish_last_requests(&self) {
        let finished = async {
            // The second round closes the connections whose handshake was under way.
            self.ask_proxies(ingress_proxy::close_connections).await;
            sleep(IN_FLIGHT_TIME).await;
            self.close_connections().await;
            sleep(IN_FLIGHT_TIME).await;
        };
        if timeout(LAST_REQUESTS_TIMEOUT, finished).await.is_err() {
            tracing::warn!(address = %self.address, "a floating address moves with open requests");
        }
        self.is_drained.store(true, Ordering::Relaxed);
    }

    /// Tells the proxies to close their present connections, and waits until they have.
    async fn close_connections(&self) {
        self.ask_proxies(ingress_proxy::close_connections).await;
        while self.has_unfinished_responses().await {
            sleep(POLL_PERIOD).await;
        }
    }

    async fn has_unfinished_responses(&self) -> bool {
        self.ask_proxies(ingress_proxy::has_closing_connections).await == Some(true)
            || kernel::has_undelivered_data(self.address).await
    }

    async fn ask_proxies<T: Send + 'static>(&self, call: fn(&Path, IpAddr) -> T) -> Option<T> {
        let dir = self.proxy_dir.clone();
        let address = self.address;
        spawn_blocking(move || call(&dir, address)).await.ok()
    }
}
