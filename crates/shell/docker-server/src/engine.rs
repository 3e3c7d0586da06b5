//! Forwards requests to the local Docker Engine, with one connection per request.

use std::fmt::Display;
use std::io;
use std::time::Duration;

use arc_swap::ArcSwap;
use docker_api::route::Version;
use docker_api::{ApiError, Result};
use executor_docker::EngineAddress;
use http::header::VIA;
use http::{HeaderMap, HeaderValue, StatusCode, Uri};
use http_body_util::BodyExt;
use hyper::upgrade::{self, OnUpgrade};
use hyper_util::rt::TokioIo;
use serde_json::Value;
use tokio::io::{AsyncRead, AsyncWrite, AsyncWriteExt};
use tokio::sync::watch;
use tokio::time::timeout;

use crate::body::{self, Body, Request, Response};
use crate::connection::copy_output;
use crate::phase::Phase;

/// Marks forwarded requests, to detect a daemon that is configured as its own engine.
pub(crate) const VIA_SWARMD: HeaderValue = HeaderValue::from_static("1.1 swarmd");

/// How long a ping waits for an engine that has answered one before. Commands about the cluster
/// begin with a ping, and must work while the engine hangs.
const PING_TIMEOUT: Duration = Duration::from_secs(1);

/// The timeout for the engine's part of a merged response.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(10);

pub(crate) struct Engine {
    address: EngineAddress,
    phase: watch::Receiver<Phase>,
    /// The headers of the last ping response.
    ping_headers: ArcSwap<HeaderMap>,
}

impl Engine {
    pub(crate) fn new(address: EngineAddress, phase: watch::Receiver<Phase>) -> Self {
        Self { address, phase, ping_headers: ArcSwap::default() }
    }

    /// Proxies a request. After a 101 response, relays bytes in both directions.
    pub(crate) async fn forward(&self, mut request: Request) -> Result<Response> {
        let client = upgrade::on(&mut request);
        request.headers_mut().append(VIA, VIA_SWARMD);
        let response = self.send(request).await;
        let mut response = response.map_err(|e| self.unavailable(e))?;
        if response.status() == StatusCode::SWITCHING_PROTOCOLS {
            tokio::spawn(tunnel(client, upgrade::on(&mut response)));
        }
        Ok(response)
    }

    /// Sends a request to the engine. In a cluster, the request passes through the executor's
    /// proxy, which handles attachable networks.
    async fn send(&self, request: Request) -> io::Result<Response> {
        let proxy = match &*self.phase.borrow() {
            Phase::Active(node) => node.engine_proxy(),
            _ => None,
        };
        match proxy {
            Some(proxy) => proxy.send(request).await,
            None => Ok(self.address.send(request).await?.map(body::incoming)),
        }
    }

    /// Sends a `GET` request, and fails on an error status.
    pub(crate) async fn get(&self, uri: Uri) -> Result<Response> {
        let mut request = Request::default();
        *request.uri_mut() = uri;
        let response = timeout(RESPONSE_TIMEOUT, self.forward(request)).await;
        self.error_for_status(response.map_err(|e| self.unavailable(e))??).await
    }

    pub(crate) async fn get_json(&self, uri: Uri) -> Result<Value> {
        self.json(self.get(uri).await?.into_body()).await
    }

    /// Converts an error response into an error.
    pub(crate) async fn error_for_status(&self, response: Response) -> Result<Response> {
        let status = response.status();
        if status.is_success() {
            return Ok(response);
        }
        let body = self.json(response.into_body()).await.unwrap_or_default();
        Err(ApiError::from_engine(status, &body))
    }

    pub(crate) async fn json(&self, body: Body) -> Result<Value> {
        let read =
            timeout(RESPONSE_TIMEOUT, body.collect()).await.map_err(|e| self.unavailable(e))?;
        let bytes = read.map_err(|e| self.unavailable(e))?.to_bytes();
        serde_json::from_slice(&bytes).map_err(|e| self.unavailable(e))
    }

    /// Pings the engine and returns the response headers, or the cached ones if the ping fails.
    pub(crate) async fn ping(&self) -> HeaderMap {
        let limit =
            if self.ping_headers.load().is_empty() { RESPONSE_TIMEOUT } else { PING_TIMEOUT };
        if let Ok(Ok(response)) = timeout(limit, self.get(Uri::from_static("/_ping"))).await {
            self.ping_headers.store(response.headers().clone().into());
        }
        HeaderMap::clone(&self.ping_headers.load())
    }

    fn unavailable(&self, why: impl Display) -> ApiError {
        ApiError::unavailable(format!(
            "the Docker Engine at {} does not answer: {why}",
            self.address
        ))
    }
}

/// The newest version that both an engine and this server have, so that nothing is translated.
pub(crate) fn common_version(of_engine: Option<&str>) -> Version {
    of_engine.and_then(Version::parse).map_or(Version::MAX, |v| v.min(Version::MAX))
}

/// Rejects a request that a daemon has already forwarded.
pub(crate) fn reject_loop(request: &Request) -> Result<()> {
    if request.headers().get_all(VIA).iter().any(|via| via == VIA_SWARMD) {
        let why = "swarmd's engine is a socket of swarmd; name dockerd's with --docker-host";
        return Err(ApiError::new(StatusCode::LOOP_DETECTED, why));
    }
    Ok(())
}

async fn tunnel(client: OnUpgrade, engine: OnUpgrade) {
    if let (Ok(client), Ok(engine)) = tokio::join!(client, engine)
        && let Err(error) = relay(TokioIo::new(client), TokioIo::new(engine)).await
    {
        tracing::debug!(%error, "an upgraded connection broke");
    }
}

/// Copies bytes in both directions. Either direction may end long before the other.
pub(crate) async fn relay(
    client: impl AsyncRead + AsyncWrite,
    engine: impl AsyncRead + AsyncWrite,
) -> io::Result<()> {
    let (mut from_client, to_client) = tokio::io::split(client);
    let (from_engine, mut to_engine) = tokio::io::split(engine);
    let input = async {
        let _refused = tokio::io::copy(&mut from_client, &mut to_engine).await;
        let _closed = to_engine.shutdown().await;
        Ok(())
    };
    tokio::try_join!(input, copy_output(from_engine, to_client)).map(drop)
}

#[cfg(test)]
mod tests {
    use tokio::io::AsyncReadExt;
    use tokio::net::UnixStream;

    use super::*;

    #[tokio::test]
    async fn a_relay_survives_a_half_close_and_ends_on_disconnect() {
        let (mut client, near) = UnixStream::pair().unwrap();
        let (far, mut engine) = UnixStream::pair().unwrap();
        let relayed = tokio::spawn(relay(near, far));
        client.write_all(b"in").await.unwrap();
        client.shutdown().await.unwrap();
        let mut input = Vec::new();
        engine.read_to_end(&mut input).await.unwrap();
        assert_eq!(input, b"in");
        engine.write_u8(7).await.unwrap();
        assert_eq!(client.read_u8().await.unwrap(), 7);
        drop(client);
        let ended = timeout(Duration::from_secs(60), relayed).await;
        assert!(ended.is_ok(), "the connection to a silent engine stays open");
    }
}
