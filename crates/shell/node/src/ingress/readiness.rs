//! The readiness probe of routed tasks.

use std::net::IpAddr;
use std::time::Duration;

use http::{Request, StatusCode};
use hyper::client::conn::{http1, http2};
use hyper_util::rt::{TokioExecutor, TokioIo};
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::net::TcpStream;
use tokio::time::timeout;
use tokio_util::task::AbortOnDropHandle;
use types::message::{WAITS_FOR_CHECK, WAITS_FOR_PORT};
use types::route::Route;

const PROBE_TIMEOUT: Duration = Duration::from_secs(5);

type BoxError = Box<dyn std::error::Error + Send + Sync>;

/// Connects to the route's port, and requests its check path if it has one. The error describes
/// what is not ready.
pub(super) async fn probe(address: IpAddr, route: &Route) -> Result<(), String> {
    let connected = timeout(PROBE_TIMEOUT, TcpStream::connect((address, route.port))).await;
    check_connection(connected.ok().and_then(Result::ok), route).await
}

/// Like [`probe`], for a container that its node cannot reach.
pub(super) async fn probe_from_inside(pid: i32, route: &Route) -> Result<(), String> {
    let stream = dataplane::connect_from_inside(pid, route.port, PROBE_TIMEOUT).await;
    check_connection(stream, route).await
}

async fn check_connection(stream: Option<TcpStream>, route: &Route) -> Result<(), String> {
    let port = route.port;
    let Some(stream) = stream else {
        return Err(format!("{WAITS_FOR_PORT}{port} to accept connections on all addresses"));
    };

    let Some(path) = &route.check else {
        return Ok(());
    };
    let check = async {
        if route.tls {
            fetch(ingress_proxy::connect_to_task(stream).await?, route, path).await
        } else {
            fetch(stream, route, path).await
        }
    };
    match timeout(PROBE_TIMEOUT, Box::pin(check)).await {
        Ok(Ok(status)) if status.is_success() || status.is_redirection() => Ok(()),
        Ok(Ok(status)) => Err(format!("{WAITS_FOR_CHECK}{path}, which answers {status}")),
        _ => Err(format!("{WAITS_FOR_CHECK}{path}, which does not answer")),
    }
}

async fn fetch(
    stream: impl AsyncRead + AsyncWrite + Send + Unpin + 'static,
    route: &Route,
    path: &str,
) -> Result<StatusCode, BoxError> {
    let io = TokioIo::new(stream);
    // A wildcard is not a valid host name, so substitute a label that matches it.
    let host = route.host.replace('*', "check");
    let request = Request::builder().header("x-forwarded-proto", "https");

    let response = if route.h2c {
        let (mut sender, connection) = http2::handshake(TokioExecutor::new(), io).await?;
        let _connection = AbortOnDropHandle::new(tokio::spawn(connection));
        let request = request.uri(format!("http://{host}{path}")).body(String::new())?;
        sender.send_request(request).await?
    } else {
        let (mut sender, connection) = http1::handshake(io).await?;
        let _connection = AbortOnDropHandle::new(tokio::spawn(connection));
        let request = request.uri(path).header("host", host).body(String::new())?;
        sender.send_request(request).await?
    };
    Ok(response.status())
}
