//! Tracks this node's network problems. Each is logged when it begins and ends, and is listed in
//! the node's description in between.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex, PoisonError};

use overlay::{Mesh, NodeNetworks};
use types::conditions::GatewayBridge;
use types::port_scope::Bind;
use types::service::Protocol;
use types::{NodeId, Subnet};

use crate::host::{self, is_local_resolver};

/// The maximum length of a message. Errors from `nft` quote whole scripts.
const TEXT_CHARS_MAX: usize = 400;

/// The area of a problem. Each area has at most one.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Topic {
    WireGuard,
    EncryptedPeers,
    ReplicationLink,
    BlockedMesh,
    Senders,
    Networks,
    Uplinks,
    Mesh,
    Firewall,
    Peers,
    Routes,
    Ports,
    LostConnections,
}

/// The current problems. Clones share them.
#[derive(Debug, Clone, Default)]
pub(crate) struct Problems(Arc<Mutex<BTreeMap<Topic, String>>>);

impl Problems {
    pub(crate) fn has(&self, topic: Topic) -> bool {
        self.get(topic).is_some()
    }

    pub(crate) fn get(&self, topic: Topic) -> Option<String> {
        let problems = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        problems.get(&topic).cloned()
    }

    /// Sets or clears the problem of a topic.
    pub(crate) fn set(&self, topic: Topic, text: Option<String>) {
        let mut problems = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        let previous = problems.remove(&topic);

        if let Some(full_text) = text {
            let text = format!("{full_text:.TEXT_CHARS_MAX$}");
            if previous.as_ref() != Some(&text) {
                tracing::warn!("{text}");
            }
            problems.insert(topic, text);
        } else if previous.is_some() {
            tracing::info!(?topic, "a network problem of this node is resolved");
        }
    }

    /// Joins all problems into one line.
    pub(crate) fn text(&self) -> Option<String> {
        let problems = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        let texts: Vec<_> = problems.values().map(String::as_str).collect();
        (!texts.is_empty()).then(|| texts.join("; also: "))
    }
}

/// Describes an overlay network that overlaps with a host route. Very wide routes, such as a VPN's
/// 10.0.0.0/8, are ignored, because they do not show where hosts are.
pub(crate) fn route_conflict(attached: &NodeNetworks) -> Option<String> {
    let routes = host::routes();
    let gateway = host::gateway_subnet(GatewayBridge::OPEN);
    attached.networks.values().find_map(|directory| {
        let subnet: Subnet = directory.network.subnet()?.subnet.parse().ok()?;
        let name = &directory.network.spec.annotations.name;
        if let Some(gateway) = gateway
            && gateway.overlaps(subnet)
            && !directory.network.spec.internal
        {
            return Some(format!(
                "network {name} ({subnet}) overlaps with docker_gwbridge ({gateway}), so its tasks \
                 cannot start here; drain the node, and remove that network from its engine"
            ));
        }

        let route =
            routes.iter().find(|route| route.prefix_len() >= 16 && route.overlaps(subnet))?;
        Some(format!(
            "network {name} ({subnet}) overlaps with the machine's route to {route}, so its tasks \
             cannot reach hosts that have such addresses; create it again with another --subnet"
        ))
    })
}

/// Describes a published port that shadows a listener on the host.
pub(crate) fn port_conflict(attached: &NodeNetworks) -> Option<String> {
    let mesh = attached.mesh.as_ref()?;
    let shadowed = |protocol| shadowed_port(mesh, attached.node, protocol);
    let port = shadowed(Protocol::Tcp).or_else(|| shadowed(Protocol::Udp))?;
    Some(format!(
        "published port {port} takes the connections of a program that listens there on the \
         machine; publish another port, or stop that program"
    ))
}

/// Names the lowest port that is published on all addresses, and at which a program listens.
fn shadowed_port(mesh: &Mesh, node: NodeId, protocol: Protocol) -> Option<String> {
    let published: BTreeSet<_> = mesh
        .backends
        .values()
        .flat_map(|backend| {
            backend.ports().filter(move |port| backend.bind(port, node) == Some(Bind::Any))
        })
        .filter(|port| port.protocol == protocol)
        .map(|port| port.published_port)
        .collect();
    if published.is_empty() {
        return None;
    }

    let port = host::listening(protocol)
        .into_iter()
        .filter(|(address, port)| published.contains(port) && !is_local_resolver(*address, *port))
        .map(|(_, port)| port)
        .min()?;
    Some(format!("{port}/{}", protocol.name()))
}
