//! The hop from an entry proxy to the proxy on a task's node. Both ends may be of any release.
//!
//! A request names its task in a header, and a failure is a response with another header. A body
//! that cannot be sent twice follows only after the other node has reserved the task for it.

use std::collections::HashMap;
use std::net::SocketAddr;
use std::sync::Mutex;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use http::header::UPGRADE;
use http::request::Parts;
use http::{HeaderMap, Request, Response};
use hyper::body::Incoming;
use ingress_routes::KeyedChain;
use ingress_routes::retry::Failure;
use rustls::pki_types::ServerName;
use tokio::net::TcpStream;
use tokio::time::{Instant, timeout};
use tokio_rustls::TlsConnector;
use tokio_rustls::client::TlsStream;

use crate::body::{self, Payload};
use crate::limits::CONNECT_TIMEOUT;
use crate::local::Admission;
use crate::upstream::{self, Sender, SharedConnection};
use crate::{headers, lock, tls};

/// The request header that names the destination, as `TASK PORT PROTOCOL`.
pub(crate) const TARGET: &str = "swarm-hop-target";

/// The request header that reserves a task. The response carries a [`TICKET`], which the actual
/// request then presents.
pub(crate) const RESERVE: &str = "swarm-hop-reserve";

pub(crate) const TICKET: &str = "swarm-hop-ticket";

/// The response header that reports a failure. The value `unsent` means that the request did not
/// reach the task. With any other value, the task may have received it.
pub(crate) const FAILURE: &str = "swarm-hop-failure";

const RESERVATION_TIMEOUT: Duration = Duration::from_secs(5);

/// A port of a task.
#[derive(Clone, Copy)]
pub(crate) struct Destination<'a> {
    pub(crate) task: &'a str,
    pub(crate) port: u16,
    pub(crate) h2c: bool,
}

/// A client for another node's proxy.
pub(crate) struct HopClient {
    address: SocketAddr,
    fingerprint: String,
    identity: KeyedChain,
    shared: SharedConnection,
}

impl HopClient {
    pub(crate) fn new(peer: &ingress_routes::Peer, identity: &KeyedChain) -> Self {
        Self {
            address: peer.address,
            fingerprint: peer.fingerprint.clone(),
            identity: identity.clone(),
            shared: SharedConnection::default(),
        }
    }

    pub(crate) fn leads_to(&self, peer: &ingress_routes::Peer) -> bool {
        self.address == peer.address && self.fingerprint == peer.fingerprint
    }

    async fn open(&self, protocol: &[u8]) -> Result<TlsStream<TcpStream>, Failure> {
        let config = tls::hop_client(&self.identity, &self.fingerprint, protocol);
        let connector = TlsConnector::from(config.map_err(|_| Failure::Unsent)?);
        let stream = upstream::connect(self.address).await?;
        let handshake = connector.connect(ServerName::from(self.address.ip()), stream);
        let done = timeout(CONNECT_TIMEOUT, handshake).await;
        let mut stream = done.ok().and_then(Result::ok).ok_or(Failure::Unsent)?;
        // Wait for the server's greeting byte. In TLS 1.3, a client learns only from the next
        // message whether its certificate was accepted. Without this wait, a rejection would look
        // like a failure of a request that was already sent.
        let mut greeting = [0];
        let greeted = tokio::io::AsyncReadExt::read_exact(&mut stream, &mut greeting);
        let greeted = timeout(CONNECT_TIMEOUT, greeted).await;
        greeted.ok().and_then(Result::ok).ok_or(Failure::Unsent)?;
        Ok(stream)
    }

    /// Sends a request to a task of the other node.
    pub(crate) async fn send(
        &self,
        to: Destination<'_>,
        mut head: Parts,
        payload: &Payload,
    ) -> Result<Response<Incoming>, Failure> {
        let protocol = if to.h2c { "h2c" } else { "http" };
        let target = format!("{} {} {protocol}", to.task, to.port);
        headers::set(&mut head.headers, TARGET, &target);
        if head.headers.contains_key(UPGRADE) {
            let mut sender = upstream::http1(Box::pin(self.open(tls::HTTP1)).await?).await?;
            return checked(sender.send(head, payload.body()).await?);
        }
        let open = async { Box::pin(self.open(tls::H2)).await };
        let mut sender = Sender::Http2(self.shared.get(open, true).await?);
        if matches!(payload, Payload::Stream { .. }) {
            let (mut ask, ()) = Request::new(()).into_parts();
            for (name, value) in [("host", "proxy"), (TARGET, target.as_str()), (RESERVE, "1")] {
                headers::set(&mut ask.headers, name, value);
            }
            let answer = sender.send(ask, body::whole("")).await.ok();
            let ticket = answer.and_then(|mut answer| answer.headers_mut().remove(TICKET));
            head.headers.insert(TICKET, ticket.ok_or(Failure::Unsent)?);
        }
        checked(sender.send(head, payload.body()).await?)
    }
}

fn checked(response: Response<Incoming>) -> Result<Response<Incoming>, Failure> {
    match response.headers().get(FAILURE) {
        None => Ok(response),
        Some(word) if word == "unsent" => Err(Failure::Unsent),
        Some(_) => Err(Failure::Broken),
    }
}

/// The reservations whose requests have not arrived yet, by ticket.
#[derive(Default)]
pub(crate) struct Reservations {
    last: AtomicU64,
    held: Mutex<HashMap<String, (Admission, Instant)>>,
}

impl Reservations {
    pub(crate) fn hold(&self, admission: Admission) -> String {
        let ticket = self.last.fetch_add(1, Ordering::Relaxed).to_string();
        lock(&self.held).insert(ticket.clone(), (admission, Instant::now()));
        ticket
    }

    pub(crate) fn redeem(&self, headers: &HeaderMap) -> Option<Admission> {
        let ticket = headers.get(TICKET)?.to_str().ok()?;
        lock(&self.held).remove(ticket).map(|(held, _)| held)
    }

    pub(crate) fn sweep(&self) {
        lock(&self.held).retain(|_, (_, since)| since.elapsed() < RESERVATION_TIMEOUT);
    }
}
