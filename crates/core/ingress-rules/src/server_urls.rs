//! Keeps routes to a URL away from the cluster's own ports.

use cluster_state::State;
use ingress_entry::eligibility::public_addresses;
use ingress_routes::server_url::{ClusterPorts, Url, is_link_local};
use types::defaults::LISTEN_PORT;
use types::route::Route;
use types::user_port::UserPort;

use super::{Result, invalid};

/// The usual ports of the Docker Engine API, without and with TLS.
const ENGINE_PORTS: [u16; 2] = [2375, 2376];

/// Returns where the cluster listens.
pub(super) fn cluster_ports(state: &State) -> ClusterPorts {
    let mut cluster = ClusterPorts::default();
    for node in state.nodes().iter() {
        cluster.addresses.extend(node.status.ip().map(|ip| ip.to_canonical()));
        cluster.addresses.extend(public_addresses(node));
    }

    // A proxy listens on the port after its daemon's.
    cluster.ports.extend([LISTEN_PORT, LISTEN_PORT + 1]);
    for proxy in state.proxies().iter() {
        cluster.ports.extend([proxy.address.port().saturating_sub(1), proxy.address.port()]);
    }
    cluster.ports.extend(ENGINE_PORTS);
    let user_port =
        state.cluster().and_then(|row| UserPort::of(&row.spec.annotations.labels)?.address());
    cluster.ports.extend(user_port.map(|address| address.port()));

    if let Some(ingress) = state.ingress() {
        cluster.addresses.extend(ingress.addresses.iter().map(|floating| floating.address));
        cluster.ports.extend([ingress.settings.http_port, ingress.settings.https_port]);
    }
    cluster
}

/// Refuses a URL that is known to be forbidden without asking DNS. The proxies check the others.
pub fn check(state: &State, route: &Route) -> Result<()> {
    let Some(url) = route.url().and_then(Url::parse) else {
        return Ok(());
    };

    let defect = match url.address() {
        Some(address) if is_link_local(address) => "a link-local address",
        Some(address) if cluster_ports(state).contains(address) => "a port of the cluster itself",
        _ => return Ok(()),
    };
    invalid(format!(
        "route {}: its URL leads to {}:{}, which is {defect}",
        route.address(),
        url.host,
        url.port
    ))
}
