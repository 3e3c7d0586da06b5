//! Forwards a request to the server of a route's URL.
//!
//! The entry node connects to the server itself. Each request has its own connection, and is never
//! repeated.

use std::sync::{Arc, LazyLock};

use http::{Response, StatusCode};
use ingress_routes::Cause;
use ingress_routes::middleware::ExternalServer;
use ingress_routes::server_url::{ClusterPorts, Url, is_link_local};
use rustls::ClientConfig;
use rustls::pki_types::ServerName;
use tokio::net::{TcpStream, lookup_host};
use tokio::time::{Instant, timeout};
use tokio_rustls::TlsConnector;

use crate::abandonment::Watch;
use crate::body::{Body, plain};
use crate::forward::{Exchange, head_for};
use crate::limits::{CONNECT_TIMEOUT, WAIT_TIMEOUT};
use crate::load_balancer::ServiceRoute;
use crate::relay::{StreamEnd, relay};
use crate::request_record::RequestRecord;
use crate::upstream::{self, Sender};
use crate::{headers, task_tls, tls};

/// Counts the routes to a URL that a request has passed. A router or a CDN may lead it back here.
const FORWARDS: &str = "x-swarmd-forwards";
const FORWARDS_MAX: u8 = 4;

/// The settings that trust the machine's root certificates.
static VERIFYING: LazyLock<Result<Arc<ClientConfig>, rustls::Error>> = LazyLock::new(|| {
    let builder = ClientConfig::builder_with_provider(tls::provider())
        .with_safe_default_protocol_versions()?
        .with_root_certificates(https_client::system_roots());
    Ok(Arc::new(builder.with_no_client_auth()))
});

pub(crate) async fn forward(
    server: &ExternalServer,
    cluster: &ClusterPorts,
    route: &ServiceRoute,
    exchange: &mut Exchange,
    record: &mut RequestRecord<'_>,
) -> Response<Body> {
    let (settings, pool) = route;
    let must_answer = !settings.owner.has_long_polls;
    let watch = must_answer.then_some(&mut record.unserved).map(|verdict| {
        Watch::begin(&pool.server_load, Instant::now(), exchange.payload.upload(), verdict)
    });
    let outcome = send(server, cluster, route, exchange).await;
    watch.into_iter().for_each(Watch::end);

    if let Ok(response) = &outcome {
        pool.server_load.record_response(response.status().is_server_error());
    }
    outcome.unwrap_or_else(|cause| {
        record.cause = Some(cause);
        plain(StatusCode::BAD_GATEWAY, "the server did not answer\n")
    })
}

async fn send(
    server: &ExternalServer,
    cluster: &ClusterPorts,
    (route, pool): &ServiceRoute,
    exchange: &mut Exchange,
) -> Result<Response<Body>, Cause> {
    let mut head = head_for(route, &exchange.head);
    if server.rewrites_host {
        headers::set(&mut head.headers, "host", &server.url.authority);
    }

    let counted = head.headers.get(FORWARDS).and_then(|count| count.to_str().ok()?.parse().ok());
    let forwards: u8 = counted.unwrap_or(0);
    if forwards >= FORWARDS_MAX {
        return Err(Cause::ServerForbidden);
    }
    headers::set(&mut head.headers, FORWARDS, &(forwards + 1).to_string());

    let open = pool.meter.open();
    let stream = timeout(WAIT_TIMEOUT, connect(&server.url, cluster))
        .await
        .map_err(|_| Cause::ServerUnreachable)??;
    let mut sender = Box::pin(handshake(server, stream)).await?;

    let response = sender.send(head, exchange.payload.body()).await.map_err(|cause| {
        if cause == Cause::RequestBody { cause } else { Cause::ServerUnreachable }
    })?;
    relay(response, exchange.upgrade.take(), StreamEnd::Never, open)
}

/// Connects to the first address of a server that accepts.
async fn connect(url: &Url, cluster: &ClusterPorts) -> Result<TcpStream, Cause> {
    let addresses = lookup_host((url.bare_host(), url.port)).await;
    for address in addresses.map_err(|_| Cause::ServerUnreachable)? {
        if cluster.contains(address) || is_link_local(address) {
            return Err(Cause::ServerForbidden);
        }
        let Ok(stream) = upstream::connect(address).await else {
            continue;
        };

        // This machine may have addresses that the leader does not know.
        let is_local = stream.local_addr().is_ok_and(|local| local.ip() == address.ip());
        if is_local && cluster.ports.contains(&address.port()) {
            return Err(Cause::ServerForbidden);
        }
        return Ok(stream);
    }
    Err(Cause::ServerUnreachable)
}

async fn handshake(server: &ExternalServer, stream: TcpStream) -> Result<Sender, Cause> {
    if !server.url.is_https {
        return upstream::http1(stream).await;
    }

    let config = if server.is_insecure { &task_tls::UNVERIFIED } else { &VERIFYING };
    let name = ServerName::try_from(server.url.bare_host().to_owned());
    let (Ok(config), Ok(name)) = (&**config, name) else {
        return Err(Cause::ServerUntrusted);
    };

    let connecting = TlsConnector::from(config.clone()).connect(name, stream);
    let stream = timeout(CONNECT_TIMEOUT, connecting)
        .await
        .map_err(|_| Cause::ServerUnreachable)?
        .map_err(|_| Cause::ServerUntrusted)?;
    upstream::http1(Box::new(stream)).await
}
