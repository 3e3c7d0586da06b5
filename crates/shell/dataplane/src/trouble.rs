//! What is wrong with the networks of this node: logged when it begins and ends, and kept for the
//! node's description meanwhile.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex, PoisonError};

use overlay::{Attached, Backend};
use types::Subnet;
use types::service::{PortConfig, Protocol};

use crate::host;
use crate::mesh::is_local_resolver;

/// Most characters of one trouble: `nft` quotes whole scripts.
const TEXT_CHARS_MAX: usize = 400;

/// What a trouble is about; there is one of each at most.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Topic {
    WireGuard,
    EncryptedPeers,
    BlockedMesh,
    Networks,
    Uplinks,
    Mesh,
    Firewall,
    Peers,
    Routes,
    Ports,
}

/// The present troubles. Clones share them.
#[derive(Debug, Clone, Default)]
pub(crate) struct Troubles(Arc<Mutex<BTreeMap<Topic, String>>>);

impl Troubles {
    pub(crate) fn has(&self, topic: Topic) -> bool {
        let all = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        all.contains_key(&topic)
    }

    /// Notes what is wrong about a topic now, if anything.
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

    /// All of them in one line.
    pub(crate) fn text(&self) -> Option<String> {
        let all = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        let texts: Vec<_> = all.values().map(String::as_str).collect();
        (!texts.is_empty()).then(|| texts.join("; also: "))
    }
}

/// A network of the cluster that has addresses which the machine has a route to. Routes to much
/// more, such as a VPN's to 10.0.0.0/8, say too little about where hosts are.
pub(crate) fn hidden_route(attached: &Attached) -> Option<String> {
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

/// A published port that takes the clients of a program of the machine.
pub(crate) fn hidden_port(attached: &Attached) -> Option<String> {
    let backends = &attached.mesh.as_ref()?.backends;
    let hidden = |protocol: Protocol| {
        let ports = backends.values().flat_map(Backend::ports);
        let is_everywhere = |port: &PortConfig| !port.is_on_localhost() && !port.is_scoped();
        let ports = ports.filter(|port| port.protocol == protocol && is_everywhere(port));
        let ports: BTreeSet<_> = ports.map(|port| port.published_port).collect();
        ports.first()?;
        let listening = host::listening(protocol).into_iter();
        let taken = listening.filter(|(address, port)| !is_local_resolver(*address, *port));
        let port = taken
            .map(|(_, port)| port)
            .filter(|port| ports.contains(port));
        Some(format!("{}/{}", port.min()?, protocol.name()))
    };
    let port = hidden(Protocol::Tcp).or_else(|| hidden(Protocol::Udp))?;
    Some(format!(
        "published port {port} takes the connections of a program that listens there on the \
         machine; publish another port, or stop that program"
    ))
}
