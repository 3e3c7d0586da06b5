//! Determines the data path address, and reports it to the managers with the node's WireGuard key.
//!
//! The *data path* carries the traffic between the tasks of different nodes. Its address defaults
//! to the configured advertise address. See `design/networks.md`.

use std::collections::BTreeSet;
use std::net::{IpAddr, SocketAddr, ToSocketAddrs};
use std::sync::Arc;
use std::time::Duration;

use dataplane::{ChangeWatch, LazyPlane, Plane};
use overlay::NodeNetworks;
use rpc::v1::networks_client::NetworksClient;
use tokio::sync::watch;
use tokio::time::{sleep, timeout};
use tonic::transport::Channel;
use tonic::{Code, Status};
use types::data_path::Links;
use wire::swarm::v1::ReportDataPathRequest;

use crate::addresses::Addresses;
use crate::config::{NodeConfig, Start};
use crate::error::NodeError;
use crate::ingress::floating::fixed_addresses;
use crate::saved_state::SavedState;
use crate::session::with_each_session;

/// How often a report is repeated while the node waits for its effect.
const PENDING_PERIOD: Duration = Duration::from_secs(1);

/// How often a report is repeated when no change is pending. Each report makes the leader check
/// whether the node's key is due for rotation.
const IDLE_PERIOD: Duration = Duration::from_secs(60);

/// How often the node looks for a change of its addresses. Other nodes drop its packets from a new
/// one until it has reported that.
const LINKS_PERIOD: Duration = Duration::from_secs(2);

/// The polling interval until the data plane has received its networks.
const START_PERIOD: Duration = Duration::from_millis(200);

/// Resolves an IP address or interface name to a local address, preferring IPv4.
pub(crate) fn local_address(given: &str) -> Option<IpAddr> {
    fixed_addresses()
        .into_iter()
        .filter(|interface| interface.ip().is_ipv4() || !interface.is_link_local())
        .filter(|interface| interface.name == given || given.parse() == Ok(interface.ip()))
        .map(|interface| interface.ip())
        .min_by_key(IpAddr::is_ipv6)
}

/// The machine's own interfaces that have an address, and those addresses.
fn links() -> Links {
    let mut interfaces = fixed_addresses();
    interfaces.retain(|interface| {
        dataplane::is_own_interface(&interface.name) && !interface.is_link_local()
    });

    let names: BTreeSet<_> = interfaces.iter().map(|interface| interface.name.clone()).collect();
    let addresses: BTreeSet<_> = interfaces
        .iter()
        .filter(|interface| !interface.is_loopback())
        .map(if_addrs::Interface::ip)
        .collect();
    Links { interfaces: names.into_iter().collect(), addresses: addresses.into_iter().collect() }
}

/// Returns a public address of one of the machine's interfaces.
pub(crate) fn public_address() -> Option<IpAddr> {
    links().addresses.into_iter().find(|address| ingress_entry::eligibility::is_public(*address))
}

/// Returns the MTU of the link that carries the traffic of tasks. `addr` is the data path address
/// or its interface, if the node has one.
pub(crate) fn link_mtu(addr: Option<&str>, addresses: &Addresses) -> Option<u16> {
    let ip = match addr {
        Some(addr) => local_address(addr),
        None => ip_of(&addresses.advertise),
    };

    if_addrs::get_if_addrs()
        .ok()?
        .into_iter()
        .find(|interface| Some(interface.ip()) == ip && !interface.is_loopback())
        // The name of an address may have a label, as in `eth0:1`.
        .and_then(|interface| dataplane::interface_mtu(interface.name.split(':').next()?))
        .or_else(dataplane::outbound_mtu)
}

/// Returns the IP address of `IP:PORT`, or `None` for a host name or an interface.
fn ip_of(addr: &str) -> Option<IpAddr> {
    addr.parse().ok().map(|addr: SocketAddr| addr.ip())
}

/// The advertised address, if the operator chose it and VXLAN can use it.
pub(crate) fn advertised(addresses: &Addresses) -> Option<IpAddr> {
    if addresses.is_detected {
        return None;
    }
    ip_of(&addresses.advertise).filter(|ip| !ip.is_loopback())
}

/// Returns the other addresses that the node could advertise, if its address was detected.
pub(crate) fn alternatives(addresses: &Addresses) -> Vec<String> {
    let had_choice = addresses.is_detected && addresses.listen.ip().is_unspecified();
    let chosen = ip_of(&addresses.advertise);
    let is_alternative = |interface: &if_addrs::Interface| {
        let is_container_bridge =
            ["docker", "br-"].iter().any(|prefix| interface.name.starts_with(prefix));
        let is_usable =
            interface.ip().is_ipv4() && !interface.is_loopback() && !interface.is_link_local();
        had_choice && is_usable && !is_container_bridge && Some(interface.ip()) != chosen
    };

    fixed_addresses()
        .into_iter()
        .filter(is_alternative)
        .map(|interface| format!("{} ({})", interface.ip(), interface.name))
        .collect()
}

/// Updates the saved data path address. An existing node keeps its address unless its flags change
/// it. The saved state must still be that of the previous start.
///
/// # Errors
/// If the given address is not one of this machine's.
pub(crate) fn resolve(
    config: &NodeConfig,
    addresses: &Addresses,
    saved: &mut SavedState,
) -> Result<(), NodeError> {
    match config.data_path.addr.as_deref() {
        Some("") => saved.data_path_addr = None,
        // The saved value is not validated again, because an interface may get its address after
        // this node has started.
        Some(given) if saved.data_path_addr.as_deref() == Some(given) => {}
        Some(given) if local_address(given).is_some() => {
            saved.data_path_addr = Some(given.to_owned());
        }
        Some(given) => {
            return Err(NodeError::Address {
                flag: "--data-path-addr",
                value: given.to_owned(),
                why: "it is not an address of this machine or an interface that has one".to_owned(),
            });
        }
        None if matches!(config.start, Start::Run { .. }) && !has_moved(addresses, saved) => {}
        None => saved.data_path_addr = default_address(addresses),
    }
    Ok(())
}

/// Whether the data path address was the advertised one, and the node now advertises another.
fn has_moved(addresses: &Addresses, saved: &SavedState) -> bool {
    if addresses.advertise == saved.advertise_addr {
        return false;
    }

    let data_path = saved.data_path_addr.as_deref();
    let is_data_path = |addr: &str| match ip_of(addr) {
        Some(ip) => data_path == Some(ip.to_string().as_str()),
        None => data_path == addr.split(':').next(),
    };
    is_data_path(&saved.advertise_addr)
        || saved.advertise_interface.as_deref().is_some_and(is_data_path)
}

/// Returns the default data path address: the configured advertise address or its interface, if the
/// address is local and not loopback. An address that is not local belongs to NAT or a proxy, which
/// may forward only the manager's port.
fn default_address(addresses: &Addresses) -> Option<String> {
    if addresses.is_detected {
        return None;
    }

    let resolved = addresses.advertise.to_socket_addrs().ok()?;
    let ip = resolved
        .filter_map(|addr| local_address(&addr.ip().to_string()))
        .min_by_key(IpAddr::is_ipv6)
        .filter(|ip| !ip.is_loopback())?;

    let interface = addresses.interface.as_deref().and_then(|named| named.split(':').next());
    Some(interface.map_or_else(|| ip.to_string(), str::to_owned))
}

/// Forwards the agent's network updates to the data plane.
pub(crate) struct PlaneSink(pub(crate) Arc<LazyPlane>);

impl agent::NetworkSink for PlaneSink {
    fn state(&self) -> Option<&watch::Sender<Option<NodeNetworks>>> {
        self.0.get().map(Plane::desired)
    }

    fn applied(&self) -> Option<watch::Receiver<u64>> {
        self.0.get().map(Plane::applied)
    }
}

/// Reports the data path to the managers until the future is dropped.
pub(crate) async fn report(
    plane: Arc<LazyPlane>,
    addr: Option<String>,
    session: watch::Receiver<Option<Channel>>,
) -> ! {
    with_each_session(session, |channel| send_reports(channel, &plane, addr.as_deref())).await
}

async fn send_reports(
    channel: Channel,
    plane: &LazyPlane,
    addr: Option<&str>,
) -> Result<(), Status> {
    let Some(plane) = plane.get() else {
        return std::future::pending().await;
    };
    // The tunnel's status is available only once the data plane has received its networks.
    let mut tunnel = loop {
        match plane.tunnel() {
            Some(tunnel) => break tunnel,
            None => sleep(START_PERIOD).await,
        }
    };

    let mut client = NetworksClient::new(channel);
    let mut changes = ChangeWatch::interfaces();
    loop {
        let report = tunnel.borrow_and_update().clone();
        let ip = addr.and_then(|addr| addr.parse().ok().or_else(|| local_address(addr)));
        let links = links();
        let request = ReportDataPathRequest {
            addr: ip.map(|ip| ip.to_string()).unwrap_or_default(),
            tunnel: report.as_ref().map(Into::into),
            links: Some((&links).into()),
        };

        match client.report_data_path(request).await {
            Ok(_) => {}
            Err(status) if status.code() == Code::FailedPrecondition => {
                tracing::warn!(reason = status.message(), "the data path address is not in use");
            }
            Err(status) => return Err(status),
        }

        let is_pending = report.is_some_and(|report| report.is_pending);
        let period = if is_pending { PENDING_PERIOD } else { IDLE_PERIOD };
        tokio::select! {
            changed = timeout(period, tunnel.changed()) => if let Ok(Err(_ended)) = changed {
                return Ok(());
            },
            () = links_changed(&links, &mut changes) => {}
        }
    }
}

/// Completes when the machine's interfaces or addresses differ from the reported ones.
async fn links_changed(reported: &Links, changes: &mut ChangeWatch) {
    loop {
        sleep(LINKS_PERIOD).await;
        if changes.is_check_due() && links() != *reported {
            return;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn data_path_address_follows_the_advertise_address_only_if_they_were_equal() {
        let moves = |addr: Option<&str>, now: &str| {
            let saved = SavedState {
                advertise_addr: "192.0.2.1:2377".to_owned(),
                data_path_addr: addr.map(str::to_owned),
                ..SavedState::default()
            };
            let addresses = Addresses {
                listen: ([0; 4], 2377).into(),
                advertise: format!("{now}:2377"),
                is_detected: false,
                interface: None,
            };
            has_moved(&addresses, &saved)
        };
        assert!(moves(Some("192.0.2.1"), "192.0.2.2"));
        assert!(!moves(Some("192.0.2.1"), "192.0.2.1"));
        assert!(!moves(Some("192.0.2.9"), "192.0.2.2"));
        assert!(!moves(None, "192.0.2.2"));
    }
}
