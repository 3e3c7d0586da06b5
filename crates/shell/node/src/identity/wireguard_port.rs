//! Checks that WireGuard's port is open, before this machine joins a cluster that encrypts.
//!
//! WireGuard answers no stranger, so the machine listens on the port and asks the manager for a
//! datagram. One open direction is enough for a tunnel. A machine behind NAT opens its tunnels
//! itself and is not checked, and neither is one whose tasks use another address.

use std::net::SocketAddr;
use std::time::Duration;

use rpc::api::ca_client::CaClient;
use tokio::net::UdpSocket;
use tokio::time::timeout;
use tonic::metadata::MetadataValue;
use transport::Dialer;
use types::data_path::{ENDPOINT_KEY, PROBE, PROBE_KEY};
use wire::api::GetRootCaCertificateRequest;

use crate::data_path::local_address;
use crate::error::NodeError;

/// How many datagrams must be lost for the port to count as closed.
const PROBES: usize = 6;

/// How long each datagram may take after the manager has answered.
const PROBE_TIMEOUT: Duration = Duration::from_millis(500);

const CHECK_TIMEOUT: Duration = Duration::from_secs(15);

/// Fails if the manager at `addr` cannot reach this machine on WireGuard's port. The join reports
/// every other fault.
pub(crate) async fn check(addr: &str, data_path_addr: Option<&str>) -> Result<(), NodeError> {
    match timeout(CHECK_TIMEOUT, closed_endpoint(addr, data_path_addr)).await {
        Ok(Some(endpoint)) => Err(NodeError::WireGuardPort { addr: addr.to_owned(), endpoint }),
        Ok(None) | Err(_) => Ok(()),
    }
}

/// Returns this machine's endpoint, if it is certain that the manager's datagrams do not arrive.
async fn closed_endpoint(addr: &str, data_path_addr: Option<&str>) -> Option<SocketAddr> {
    let dialer = Dialer::root_download().ok()?;
    let mut client = CaClient::new(dialer.connect(addr).await.ok()?);
    let reply = client.get_root_ca_certificate(GetRootCaCertificateRequest {}).await.ok()?;
    let endpoint: SocketAddr = reply.metadata().get(ENDPOINT_KEY)?.to_str().ok()?.parse().ok()?;

    let seen = endpoint.ip().to_string();
    let is_direct = local_address(data_path_addr.unwrap_or(&seen)) == Some(endpoint.ip());
    if !is_direct {
        return None;
    }

    let socket = UdpSocket::bind(endpoint).await.ok()?;
    for _ in 0..PROBES {
        let mut request = tonic::Request::new(GetRootCaCertificateRequest {});
        request.metadata_mut().insert(PROBE_KEY, MetadataValue::from_static("1"));
        client.get_root_ca_certificate(request).await.ok()?;

        // Any datagram shows that the port is open.
        let mut buffer = [0; PROBE.len()];
        if timeout(PROBE_TIMEOUT, socket.recv_from(&mut buffer)).await.is_ok() {
            return None;
        }
    }
    Some(endpoint)
}
