//! Tracks this node's network problems. Each is logged when it begins and ends, and is listed in
//! the node's description in between.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex, PoisonError};

use overlay::{Backend, NodeNetworks};
use types::Subnet;
use types::service::{PortConfig, Protocol};

use crate::host::{self, is_local_resolver};

/// The maximum length of a message. Errors from `nft` quote whole scripts.
const TEXT_CHARS_MAX: usize = 400;

/// The area of a problem. Each area has at most one.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Topic {
    WireGuard,
    EncryptedPeers,
    MirrorLink,
    BlockedMesh,
    Networks,
    Uplinks,
    Mesh,
    Firewall,
    Peers,
    Routes,
    Ports,
}

/// The current problems. Clones share them.
#[derive(Debug, Clone, Default)]
pub(crate) struct Problems(Arc<Mutex<BTreeMap<Topic, String>>>);

impl Problems {
    pub(crate) fn has(&self, topic: Topic) -> bool {
        self.get(topic).is_some()
    }

    pub(crate) fn get(&self, topic: Topic) -> Option<String> {
        let all = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        all.get(&topic).cloned()
    }

    /// Sets or clears the problem of a topic.
    pub(crate) fn set(&self, topic: Topic, text: Option<String>) {
        let mut all = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        let text = text.map(|text| format!("{text:.TEXT_CHARS_MAX$}"));
        match (all.remove(&topic), &text) {
            (was, Some(text)) if was.as_ref() != Some(text) => tracing::warn!("{text}"),
            (Some(_), None) => tracing::info!(?topic, "a network problem of this node is resolved"),
            _ => {}
        }
        all.extend(text.map(|text| (topic, text)));
    }

    /// Joins all problems into one line.
    pub(crate) fn text(&self) -> Option<String> {
        let all = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        let texts: Vec<_> = all.values().map(String::as_str).collect();
        (!texts.is_empty()).then(|| texts.join("; also: "))
    }
}

/// Describes an overlay network that overlaps with a host route. Very wide routes, such as a VPN's
/// 10.0.0.0/8, are ignored, because they do not show where hosts are.
pub(crate) fn route_conflict(attached: &NodeNetworks) -> Option<String> {
    let routes = host::routes();
    attached.networks.values().find_map(|directory| {
        let subnet: Subnet = directory.network.subnet()?.subnet.parse().ok()?;
        let mut routes = routes.iter().filter(|route| route.prefix_len() >= 16);
        let route = routes.find(|route| route.overlaps(subnet))?;
        let name = &directory.network.spec.annotations.name;
        Some(format!(
            "network {name} ({subnet}) overlaps with the machine's route to {route}, so its tasks \
             cannot reach hosts that have such addresses; create it again with another --subnet"
        ))
    })
}

/// Describes a published port that shadows a listener on the host.
pub(crate) fn port_conflict(attached: &NodeNetworks) -> Option<String> {
    let backends = &attached.mesh.as_ref()?.backends;
    let hidden = |protocol: Protocol| {
        let ports = backends.values().flat_map(Backend::ports);
        let is_everywhere = |port: &PortConfig| !port.is_on_localhost() && !port.is_scoped();
        let ports = ports.filter(|port| port.protocol == protocol && is_everywhere(port));
        let ports: BTreeSet<_> = ports.map(|port| port.published_port).collect();
        ports.first()?;
        let listening = host::listening(protocol).into_iter();
        let taken = listening.filter(|(address, port)| !is_local_resolver(*address, *port));
        let port = taken.map(|(_, port)| port).filter(|port| ports.contains(port));
        Some(format!("{}/{}", port.min()?, protocol.name()))
    };
    let port = hidden(Protocol::Tcp).or_else(|| hidden(Protocol::Udp))?;
    Some(format!(
        "published port {port} takes the connections of a program that listens there on the \
         machine; publish another port, or stop that program"
    ))
}
