//! The hop from an entry proxy to the proxy on a task's node. Both ends may be of any release.
//!
//! A request names its task in a header, and a failure is a response with another header. A body
//! that cannot be sent twice follows only after the other node has reserved the task for it.

use std::collections::HashMap;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, Mutex, Weak};
use std::time::Duration;

use http::header::UPGRADE;
use http::request::Parts;
use http::{HeaderMap, HeaderName, HeaderValue, Request, Response};
use hyper::body::Incoming;
use ingress_routes::retry::Failure;
use ingress_routes::{Cause, KeyedChain, Upstream};
use tokio::io::AsyncReadExt;
use tokio::net::TcpStream;
use tokio::time::{Instant, sleep, timeout};
use tokio_rustls::TlsConnector;
use tokio_rustls::client::TlsStream;
use tokio_util::sync::CancellationToken;
use tokio_util::task::AbortOnDropHandle;

use crate::body::{self, Payload};
use crate::h2_pool::{H2Pool, Server, StreamSlot};
use crate::limits::CONNECT_TIMEOUT;
use crate::local::Admission;
use crate::reachability::Reachability;
use crate::upstream::{self, Sender};
use crate::ways::{self, Way};
use crate::{headers, lock, tls};

/// The request header that names the destination, as `TASK PORT PROTOCOL`.
pub(crate) const TARGET: HeaderName = HeaderName::from_static("swarm-hop-target");

/// The request header that reserves a task. The response carries a [`TICKET`], which the actual
/// request then presents.
pub(crate) const RESERVE: &str = "swarm-hop-reserve";

pub(crate) const TICKET: &str = "swarm-hop-ticket";

/// The response header that reports a failure. The value `unsent` means that the request did not
/// reach the task. With any other value, the task may have received it.
pub(crate) const FAILURE: &str = "swarm-hop-failure";

/// The response header with the code of a failure's [`Cause`].
pub(crate) const CAUSE: &str = "swarm-hop-cause";

const RESERVATION_TIMEOUT: Duration = Duration::from_secs(5);

/// The interval at which a node is checked while it is silent or has open tunnels.
const MONITOR_PERIOD: Duration = Duration::from_secs(2);

/// A node counts as lost once every check has failed for this long. The tunnels must outlast a
/// pause of 20 s, even if the first check fails at once.
const MONITOR_PATIENCE: Duration = Duration::from_secs(25);

/// Returns the value of [`TARGET`] for a task.
pub(crate) fn target(task: &str, to: Upstream) -> HeaderValue {
    let protocol = match to {
        Upstream { h2c: true, .. } => "h2c",
        Upstream { tls: true, .. } => "https",
        _ => "http",
    };
    let value = HeaderValue::try_from(format!("{task} {} {protocol}", to.port));
    value.unwrap_or(HeaderValue::from_static(""))
}

/// Watches the link to a node for the tunnels to it, which cannot carry pings themselves.
pub(crate) struct LinkMonitor {
    failed: CancellationToken,
    _checks: AbortOnDropHandle<()>,
}

impl LinkMonitor {
    pub(crate) async fn failed(&self) {
        self.failed.cancelled().await;
    }
}

/// A client for another node's proxy.
pub(crate) struct HopClient {
    ways: Vec<Way>,
    /// The way of the last connection, which the next one tries first.
    last_way: Mutex<Option<Way>>,
    reachability: Mutex<Reachability>,
    fingerprint: String,
    identity: KeyedChain,
    shared: H2Pool,
    monitor: Mutex<Weak<LinkMonitor>>,
    is_silent: AtomicBool,
}

impl HopClient {
    pub(crate) fn new(peer: &ingress_routes::Peer, identity: &KeyedChain) -> Self {
        Self {
            ways: Way::all_to(peer),
            last_way: Mutex::default(),
            reachability: Mutex::default(),
            fingerprint: peer.fingerprint.clone(),
            identity: identity.clone(),
            shared: H2Pool::default(),
            monitor: Mutex::default(),
            is_silent: AtomicBool::new(false),
        }
    }

    pub(crate) fn leads_to(&self, peer: &ingress_routes::Peer) -> bool {
        self.ways == Way::all_to(peer) && self.fingerprint == peer.fingerprint
    }

    pub(crate) fn sweep(&self) {
        self.shared.shrink();
    }

    /// Starts a check of the other proxy if one is due, and returns whether it did.
    pub(crate) fn check_if_due(self: &Arc<Self>) -> bool {
        let is_due = lock(&self.reachability).begin_check(Instant::now());
        if is_due {
            tokio::spawn(self.clone().check());
        }
        is_due
    }

    /// Tries the ways in their own order, so that requests leave the tunnel for a direct way.
    async fn check(self: Arc<Self>) {
        let began_at = Instant::now();
        let found = ways::race(self.ways.clone(), |way| self.open_by(way, tls::H2)).await;
        lock(&self.reachability).record(found.is_some(), began_at, Instant::now());

        if let Some((way, _)) = found {
            let previous = lock(&self.last_way).replace(way);
            if matches!((previous, way), (Some(Way::Tunnel(_)), Way::Direct(_))) {
                self.shared.clear();
            }
        }
    }

    /// Forgets the failed checks, because the other proxy is not expected to answer.
    pub(crate) fn excuse(&self) {
        lock(&self.reachability).reset();
    }

    /// Returns whether the checks have been failing for long enough to report it.
    pub(crate) fn is_unreached(&self) -> bool {
        lock(&self.reachability).is_unreached()
    }

    /// Returns whether the node has accepted no connection since a request failed to reach it.
    pub(crate) fn is_silent(&self) -> bool {
        self.is_silent.load(Ordering::Relaxed)
    }

    /// Marks the node as silent, and tries to connect in the background until that succeeds. So no
    /// further request has to wait for a timeout to find out.
    pub(crate) fn avoid_until_it_answers(self: &Arc<Self>) {
        if self.is_silent.swap(true, Ordering::Relaxed) {
            return;
        }
        lock(&self.reachability).doubt();

        let link = Arc::downgrade(self);
        tokio::spawn(async move {
            loop {
                sleep(MONITOR_PERIOD).await;
                let Some(link) = link.upgrade() else { return };
                if Box::pin(link.open(tls::H2)).await.is_ok() {
                    link.is_silent.store(false, Ordering::Relaxed);
                    return;
                }
            }
        });
    }

    async fn open(&self, protocol: &[u8]) -> Result<TlsStream<TcpStream>, Cause> {
        let last_way = *lock(&self.last_way);
        let mut ways = self.ways.clone();
        ways.sort_by_key(|way| Some(*way) != last_way);

        let found = ways::race(ways, |way| self.open_by(way, protocol)).await;
        let (way, stream) = found.ok_or(Cause::NodeUnreachable)?;
        *lock(&self.last_way) = Some(way);
        Ok(stream)
    }

    /// Opens a connection on which both proxies have proven their keys.
    async fn open_by(&self, way: Way, protocol: &[u8]) -> Option<TlsStream<TcpStream>> {
        let open = async {
            let config = tls::hop_client(&self.identity, &self.fingerprint, protocol)?;
            let stream = way.connect().await?;
            let handshake = TlsConnector::from(config).connect(way.server_name()?, stream);
            let mut stream = timeout(CONNECT_TIMEOUT, handshake).await??;

            // Wait for the server's greeting byte. In TLS 1.3, a client learns only from the next
            // message whether its certificate was accepted. Without this wait, a rejection would
            // look like a failure of a request that was already sent.
            timeout(CONNECT_TIMEOUT, stream.read_u8()).await??;
            Ok::<_, body::BoxError>(stream)
        };
        open.await.ok()
    }

    async fn shared_stream(&self) -> Result<(Sender, StreamSlot), Cause> {
        let open = async { Box::pin(self.open(tls::H2)).await };
        self.shared.get(open, Server::Proxy).await
    }

    /// Returns the monitor of this link, which runs while somebody holds it.
    pub(crate) fn monitor(self: &Arc<Self>) -> Arc<LinkMonitor> {
        let mut current = lock(&self.monitor);
        if let Some(monitor) = current.upgrade().filter(|m| !m.failed.is_cancelled()) {
            return monitor;
        }

        let failed = CancellationToken::new();
        let checks = tokio::spawn(self.clone().check_until_lost(failed.clone()));
        let monitor = Arc::new(LinkMonitor { failed, _checks: AbortOnDropHandle::new(checks) });
        *current = Arc::downgrade(&monitor);
        monitor
    }

    /// Keeps a shared connection open. Its pings close it when the node is lost.
    async fn check_until_lost(self: Arc<Self>, failed: CancellationToken) {
        let mut answered_at = Instant::now();
        while answered_at.elapsed() < MONITOR_PATIENCE {
            sleep(MONITOR_PERIOD).await;
            if self.shared_stream().await.is_ok() {
                answered_at = Instant::now();
            }
        }
        failed.cancel();
    }

    /// Sends a request to a task of the other node. The slot must be kept until the response has
    /// ended.
    pub(crate) async fn send(
        &self,
        target: &HeaderValue,
        mut head: Box<Parts>,
        payload: &Payload,
    ) -> Result<(Response<Incoming>, Option<StreamSlot>), Cause> {
        head.headers.insert(TARGET, target.clone());

        // A tunnel needs an HTTP/1.1 connection of its own.
        if head.headers.contains_key(UPGRADE) {
            let connect = async { upstream::http1(self.open(tls::HTTP1).await?).await };
            let connected = Box::pin(timeout(CONNECT_TIMEOUT, connect)).await;
            let mut sender = connected.unwrap_or(Err(Cause::NodeUnreachable))?;
            return Ok((check_response(sender.send(head, payload.body()).await)?, None));
        }

        let (mut sender, slot) = self.shared_stream().await?;
        if matches!(payload, Payload::Stream { .. }) {
            let ticket = Box::pin(reserve(&mut sender, target)).await?;
            head.headers.insert(TICKET, ticket);
        }
        Ok((check_response(sender.send(head, payload.body()).await)?, Some(slot)))
    }
}

/// Reserves a task, and returns the ticket. The task has received nothing if this fails, so every
/// error allows a retry.
async fn reserve(sender: &mut Sender, target: &HeaderValue) -> Result<HeaderValue, Cause> {
    let (mut ask, ()) = Request::new(()).into_parts();
    for (name, value) in [("host", "proxy"), (RESERVE, "1")] {
        headers::set(&mut ask.headers, name, value);
    }
    ask.headers.insert(TARGET, target.clone());
    match check_response(sender.send(Box::new(ask), body::whole("")).await) {
        Ok(mut answer) => answer.headers_mut().remove(TICKET).ok_or(Cause::NotAccepting),
        Err(cause) if cause.failure() == Failure::Unsent => Err(cause),
        Err(_) => Err(Cause::NodeUnreachable),
    }
}

/// Turns the other proxy's report of a failure into an error.
fn check_response(sent: Result<Response<Incoming>, Cause>) -> Result<Response<Incoming>, Cause> {
    let response = sent.map_err(|cause| match cause {
        Cause::ConnectionClosed => Cause::NodeLost,
        other => other,
    })?;

    let general = match response.headers().get(FAILURE) {
        None => return Ok(response),
        Some(word) if word == "unsent" => Cause::NotAccepting,
        Some(_) => Cause::ConnectionClosed,
    };
    let code = response.headers().get(CAUSE);
    let stated = code.and_then(|code| Cause::from_code(code.to_str().ok()?));
    Err(stated.unwrap_or(general))
}

/// The reservations whose requests have not arrived yet, by ticket.
#[derive(Default)]
pub(crate) struct Reservations {
    last: AtomicU64,
    held: Mutex<HashMap<String, Reservation>>,
}

struct Reservation {
    admission: Admission,
    since: Instant,
}

impl Reservations {
    pub(crate) fn hold(&self, admission: Admission) -> String {
        let ticket = self.last.fetch_add(1, Ordering::Relaxed).to_string();
        lock(&self.held).insert(ticket.clone(), Reservation { admission, since: Instant::now() });
        ticket
    }

    pub(crate) fn redeem(&self, headers: &HeaderMap) -> Option<Admission> {
        let ticket = headers.get(TICKET)?.to_str().ok()?;
        lock(&self.held).remove(ticket).map(|reservation| reservation.admission)
    }

    pub(crate) fn sweep(&self) {
        lock(&self.held).retain(|_, reservation| reservation.since.elapsed() < RESERVATION_TIMEOUT);
    }
}

#[cfg(test)]
mod tests {
    use std::net::{Ipv4Addr, TcpListener};

    use bytes::Bytes;

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn all_ways_to_a_silent_node_share_the_timeout_of_a_websocket() {
        let silent = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).unwrap();
        let address = silent.local_addr().unwrap();
        let peer = ingress_routes::Peer {
            address,
            other_addresses: vec![address; 8],
            tunnel_address: None,
            public_address: None,
            fingerprint: String::new(),
            is_entry: false,
            is_expected: true,
        };
        let link = HopClient::new(&peer, &tls::generate_identity().unwrap());
        let (head, ()) =
            Request::get("/").header(UPGRADE, "websocket").body(()).unwrap().into_parts();
        let target = HeaderValue::from_static("task 80 http");

        let began_at = Instant::now();
        let sent = link.send(&target, Box::new(head), &Payload::Whole(Bytes::new())).await;

        assert!(matches!(sent, Err(Cause::NodeUnreachable)));
        assert_eq!(began_at.elapsed().as_secs(), CONNECT_TIMEOUT.as_secs());
    }
}
