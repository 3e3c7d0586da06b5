//! Ends the connections to a floating address just before a planned move, which would break them.
//!
//! Slow requests finish first, while the holder still serves everybody. It then ignores connection
//! requests, lets the remaining requests finish, and reports the address as drained. Clients repeat
//! their connection requests, and reach the successor. See decision 0411.

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use tokio::process::Command;
use tokio::task::{JoinSet, spawn_blocking};
use tokio::time::{sleep, timeout};
use tokio_util::sync::CancellationToken;
use types::ingress::address::{AddressAssignment, Duty};

/// How long the requests may take that are open when a drain begins.
const SLOW_REQUESTS_TIMEOUT: Duration = Duration::from_secs(30);

/// How long requests may take while new connections wait. A client repeats its connection request
/// after 1, 3, 7 and 15 seconds, and many clients give up after 10.
const LAST_REQUESTS_TIMEOUT: Duration = Duration::from_secs(6);

/// The time for packets that the proxy does not see: a handshake, or the end of a response.
const IN_FLIGHT_TIME: Duration = Duration::from_secs(1);

/// New connections are accepted again after this time, even if the address has not moved.
const DELAY_MAX: Duration = Duration::from_secs(14);

/// How long visitors are then left alone, before the next attempt.
const RETRY_PAUSE: Duration = Duration::from_secs(20);

const POLL_PERIOD: Duration = Duration::from_millis(100);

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
            match (assignment.duty, self.by_address.get(&assignment.address)) {
                (Duty::Drain, None) if is_current => self.start(assignment.address),
                (Duty::Hold, Some(drain)) => drain.canceled.cancel(),
                // After the move, connections still arrive here until the successor is heard.
                _ => {}
            }
        }
    }

    /// Returns whether the address can move now.
    pub(super) fn is_drained(&self, address: IpAddr) -> bool {
        self.by_address.get(&address).is_some_and(|drain| drain.is_drained.load(Ordering::Relaxed))
    }

    fn start(&mut self, address: IpAddr) {
        let drain = Arc::new(Drain {
            address,
            proxy_dir: self.proxy_dir.clone(),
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
    is_drained: AtomicBool,
    canceled: CancellationToken,
}

impl Drain {
    async fn run(&self) {
        let slow_requests = timeout(SLOW_REQUESTS_TIMEOUT, self.close_connections());
        if self.canceled.run_until_cancelled(slow_requests).await.is_none() {
            return;
        }

        delay_connections(self.address).await;
        let delay = async { tokio::join!(sleep(DELAY_MAX), self.finish_last_requests()) };
        self.canceled.run_until_cancelled(delay).await;
        self.is_drained.store(false, Ordering::Relaxed);
        nft(&format!("delete table {}", table_of(self.address))).await;

        self.canceled.run_until_cancelled(sleep(RETRY_PAUSE)).await;
    }

    async fn finish_last_requests(&self) {
        let finished = async {
            // The second round closes the connections whose handshake was under way.
            tokio::join!(self.close_connections(), sleep(IN_FLIGHT_TIME));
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
        while self.ask_proxies(ingress_proxy::has_closing_connections).await == Some(true) {
            sleep(POLL_PERIOD).await;
        }
    }

    async fn ask_proxies<T: Send + 'static>(&self, call: fn(&Path, IpAddr) -> T) -> Option<T> {
        let dir = self.proxy_dir.clone();
        let address = self.address;
        spawn_blocking(move || call(&dir, address)).await.ok()
    }
}

/// Returns the family and the name of the nftables table that delays connections to an address.
fn table_of(address: IpAddr) -> String {
    let family = if address.is_ipv4() { "ip" } else { "ip6" };
    format!("{family} swarmd_drain_{}", address.to_string().replace(['.', ':'], "_"))
}

/// The kernel itself ends the delay, so the address also works again if the daemon dies.
async fn delay_connections(address: IpAddr) {
    let seconds = DELAY_MAX.as_secs();
    let (family, kind) = if address.is_ipv4() { ("ip", "ipv4_addr") } else { ("ip6", "ipv6_addr") };
    let table = table_of(address);

    // The first two commands remove a table that an earlier daemon may have left.
    nft(&format!(
        "add table {table}
         delete table {table}
         add table {table}
         add set {table} delayed {{ type {kind}; flags timeout; }}
         add element {table} delayed {{ {address} timeout {seconds}s }}
         add chain {table} arriving {{ type filter hook prerouting priority raw; }}
         add rule {table} arriving {family} daddr @delayed tcp flags & (syn | ack) == syn drop"
    ))
    .await;
}

/// A failure only means that the move breaks more connections.
async fn nft(commands: &str) {
    tracing::debug!(program = "nft", commands, "running a program");

    let error = match Command::new("nft").arg(commands).output().await {
        Ok(output) if output.status.success() => return,
        Ok(output) => String::from_utf8_lossy(&output.stderr).into_owned(),
        Err(error) => error.to_string(),
    };
    tracing::warn!(error, "cannot drain a floating address");
}
