//! The data path addresses and WireGuard keys of nodes, and the encryption of all traffic.
//!
//! Enabling encryption and rotating keys take several steps. Nodes repeat their reports while they
//! wait for a step, so the leader takes each step when a report arrives. It decides from the report
//! and the cluster state alone, so a new leader can continue at any point.

pub mod by_default;
#[cfg(test)]
mod tests;

use std::collections::BTreeSet;
use std::net::Ipv4Addr;
use std::time::Duration;

use cluster_state::{Draft, Kind, State};
use overlay::{EncryptionSettings, Peer, TunnelUsers, data_path_port};
use types::data_path::{
    DataPath, DataPathReport, LINKS_MAX, Links, PublicKey, REQUIREMENTS, TrafficEncryption, Tunnel,
    TunnelReport, wireguard_port,
};
use types::port_scope::Bind;
use types::service::Protocol;
use types::{Cluster, Node, NodeId, NodeState, Timestamp};
use wire::swarm::v1 as pb;

use crate::ControlError;
use crate::crud;

type Result<T> = std::result::Result<T, ControlError>;

/// Keys are rotated at this age.
const KEY_AGE_MAX: Duration = Duration::from_secs(30 * 24 * 3600);

/// The minimum time between the key changes of two nodes. If both changed keys at once, their
/// handshakes would cross and be lost, and WireGuard retries only after five seconds.
const KEY_CHANGE_PAUSE: Duration = Duration::from_secs(1);

/// The first address inside WireGuard. The interface has a network namespace of its own, so these
/// addresses conflict with nothing.
const FIRST_ADDRESS: Ipv4Addr = Ipv4Addr::new(100, 64, 0, 1);

fn cluster(state: &State) -> Result<Cluster> {
    let cluster = state.cluster().map(|cluster| Cluster::clone(cluster));
    cluster.ok_or_else(|| ControlError::not_found(Kind::Cluster, "default"))
}

/// Returns the nodes that support overlay networks and are not down.
fn participants(state: &State) -> impl Iterator<Item = &Node> {
    let nodes = state.nodes().iter().map(|node| &**node);
    nodes.filter(|node| node.status.state != NodeState::Down && node.carries_networks())
}

fn tunnels(state: &State) -> impl Iterator<Item = &Tunnel> {
    let nodes = state.nodes().iter();
    nodes.filter_map(|node| node.data_path.tunnel.as_deref())
}

/// Whether encryption of all traffic is on, so that nodes must reject cleartext traffic.
pub fn must_encrypt(state: &State) -> bool {
    let cluster = state.cluster();
    cluster.is_some_and(|cluster| cluster.traffic_encryption == TrafficEncryption::On)
}

/// Whether encryption is on, but a node that is away may not know that yet.
pub fn may_send_cleartext(state: &State, node: &Node) -> bool {
    must_encrypt(state) && node.may_have_missed_encryption()
}

/// Whether a node with overlay networks has no session, and is not down yet. Encryption waits for
/// such a node.
pub fn is_disconnected(node: &Node) -> bool {
    node.carries_networks() && !matches!(node.status.state, NodeState::Ready | NodeState::Down)
}

/// Rejects `what`, a feature that needs WireGuard, if a service publishes WireGuard's port.
pub(crate) fn check_available(state: &State, what: &str) -> Result<()> {
    let port = u32::from(wireguard_port(data_path_port(state)));
    match state.services_publishing(Protocol::Udp, port..=port).next() {
        None => Ok(()),
        Some((_, service)) => Err(ControlError::Precondition(format!(
            "{what} needs port {port}/udp, which service {} publishes; publish another port",
            service.spec.annotations.name
        ))),
    }
}

/// Stores a node's data path report. Also turns encryption on once all nodes are ready for it, and
/// starts a key rotation if the node's key is too old.
///
/// # Errors
/// If the address or the key cannot be the node's.
pub fn report(
    draft: &mut Draft,
    node: NodeId,
    report: &DataPathReport,
    now: Timestamp,
) -> Result<()> {
    by_default::start(draft)?;

    let state = draft.state().clone();
    let known = state.nodes().get(node).ok_or_else(|| ControlError::not_found(Kind::Node, node))?;
    if let Some(addr) = report.addr.filter(|a| a.is_unspecified() || a.is_multicast()) {
        let why = format!("{addr} cannot be the data path address of a node");
        return Err(ControlError::Argument(why));
    }

    let tunnel =
        report.tunnel.as_ref().map(|reported| updated_tunnel(&state, known, reported, now));
    let data_path = DataPath {
        addr: report.addr,
        links: report.links.as_ref().map(bounded).map(Box::new),
        must_encrypt: must_encrypt(&state),
        tunnel: tunnel.transpose()?.map(Box::new),
    };

    let mut cluster = cluster(&state)?;
    let is_key_too_old = data_path.tunnel.as_ref().is_some_and(|tunnel| {
        tunnel.generation == cluster.traffic_key_generation
            && now.since(tunnel.key_since) >= KEY_AGE_MAX
    });

    if data_path != known.data_path {
        let node = Node { data_path, ..Node::clone(known) };
        crud::update(draft, node, State::nodes)?;
    }

    let is_ready = |node: &Node| node.data_path.tunnel.as_ref().is_some_and(|t| t.is_ready);
    if cluster.traffic_encryption == TrafficEncryption::Preparing
        && participants(draft.state()).all(is_ready)
    {
        return set_mode(draft, TrafficEncryption::On);
    }

    if is_key_too_old {
        cluster.traffic_key_generation += 1;
        crud::update(draft, cluster, State::clusters)?;
    }
    Ok(())
}

/// Drops invalid interface names from a node's report, and limits the length of both lists.
fn bounded(links: &Links) -> Links {
    let names = links.interfaces.iter().filter(|name| Bind::interface(name).is_ok());
    Links {
        interfaces: names.take(LINKS_MAX).cloned().collect(),
        addresses: links.addresses.iter().take(LINKS_MAX).copied().collect(),
    }
}

fn updated_tunnel(
    state: &State,
    node: &Node,
    report: &TunnelReport,
    now: Timestamp,
) -> Result<Tunnel> {
    let cluster = cluster(state)?;
    let stored = node.data_path.tunnel.as_deref();
    let key = published_key(state, stored, report, now);
    let kept = stored.filter(|stored| stored.key == key);
    if kept.is_none() && tunnels(state).any(|other| other.key == key) {
        let why = "another node has this WireGuard key".to_owned();
        return Err(ControlError::Forbidden(why));
    }

    // Only a proposed key, or a node's first key, is known to be newer than the last rotation. Any
    // other key may be an old one: a daemon that restarts before it uses its proposed key reports
    // its previous key again. Such a key gets the previous generation, so it is rotated.
    // A node that is admitted after a restore has no stored key either, and its key may be of any
    // age.
    let is_first = stored.is_none() && report.next_key.is_none() && state.recoveries() == 0;
    let is_new = is_first || report.next_key == Some(key);
    let current_generation = cluster.traffic_key_generation;
    let generation = if is_new { current_generation } else { current_generation.saturating_sub(1) };

    let answering: BTreeSet<_> = report.answering.iter().chain([&node.id]).collect();
    Ok(Tunnel {
        address: stored.map_or_else(|| free_address(state), |stored| stored.address),
        key,
        key_since: kept.map_or(now, |kept| kept.key_since),
        generation: kept.map_or(generation, |kept| kept.generation),
        is_userspace: report.is_userspace,
        is_ready: cluster.traffic_encryption == TrafficEncryption::Preparing
            && participants(state).all(|other| answering.contains(&other.id)),
    })
}

/// Returns the key that peers must accept from a node.
///
/// If the node has lost its stored key, the key that it now uses is published at once. A key that
/// it proposes for a rotation is published only while all participating nodes are ready. A node
/// whose daemon is stopped could not learn the new key, and its tasks would lose their connections.
fn published_key(
    state: &State,
    stored: Option<&Tunnel>,
    report: &TunnelReport,
    now: Timestamp,
) -> PublicKey {
    let (Some(stored), Some(next)) = (stored, report.next_key) else {
        return report.key;
    };

    let is_its_turn = || {
        let generation = state.cluster().map_or(0, |c| c.traffic_key_generation);
        let is_recent = |time: Timestamp| time <= now && now.since(time) < KEY_CHANGE_PAUSE;
        stored.generation < generation
            && participants(state).all(|node| node.status.state == NodeState::Ready)
            && !tunnels(state).any(|other| is_recent(other.key_since))
    };

    if stored.key == next || (stored.key == report.key && is_its_turn()) {
        next
    } else {
        report.key
    }
}

fn free_address(state: &State) -> Ipv4Addr {
    let taken: BTreeSet<_> = tunnels(state).map(|t| t.address.to_bits()).collect();
    let mut address = FIRST_ADDRESS.to_bits();
    while taken.contains(&address) {
        address += 1;
    }
    address.into()
}

/// Turns the encryption of all traffic on or off. Returns whether that is a change.
///
/// # Errors
/// If a node cannot encrypt, or the cluster cannot use WireGuard.
pub fn set_encryption(draft: &mut Draft, request: &pb::SetEncryptionRequest) -> Result<bool> {
    if !request.enabled {
        by_default::decline(draft)?;
    }

    let state = draft.state().clone();
    let current = cluster(&state)?.traffic_encryption;
    let wanted = if !request.enabled {
        TrafficEncryption::Off
    } else if request.force || current == TrafficEncryption::On {
        TrafficEncryption::On
    } else {
        TrafficEncryption::Preparing
    };
    if wanted == current {
        return Ok(false);
    }

    if request.enabled {
        check_available(&state, "encrypting traffic")?;
        check_nodes(&state, request.force)?;
    }
    set_mode(draft, wanted)?;
    Ok(true)
}

/// Rejects nodes that cannot encrypt. Force allows them only if none of their tasks would keep
/// sending cleartext.
fn check_nodes(state: &State, is_forced: bool) -> Result<()> {
    let is_used = |node: &Node| {
        let mut tasks = state.tasks().on_node(node.id);
        tasks.any(|task| task.is_active() && !task.networks.is_empty())
    };
    let mut unable = participants(state).filter(|node| !node.can_encrypt());
    let Some(node) = unable.find(|node| !is_forced || is_used(node)) else {
        return Ok(());
    };

    let otherwise = if is_forced {
        "drain the node"
    } else {
        "use --encrypt-traffic=force to exclude it from networks and the routing mesh"
    };
    Err(ControlError::Precondition(format!(
        "node {} cannot encrypt traffic\nhint: it needs {REQUIREMENTS}; or {otherwise}",
        state.node_name(node.id)
    )))
}

fn set_mode(draft: &mut Draft, mode: TrafficEncryption) -> Result<()> {
    let state = draft.state().clone();
    let cluster = Cluster { traffic_encryption: mode, ..cluster(&state)? };
    crud::update(draft, cluster, State::clusters)?;

    for known in state.nodes().iter() {
        let mut node = Node::clone(known);
        // A node that can encrypt sets this with its next report, which confirms the switch.
        node.data_path.must_encrypt = mode == TrafficEncryption::On && !node.can_encrypt();
        if let Some(tunnel) = &mut node.data_path.tunnel {
            tunnel.is_ready = false;
        }
        if node.data_path != known.data_path {
            crud::update(draft, node, State::nodes)?;
        }
    }
    Ok(())
}

/// Asks every node to rotate its key.
///
/// # Errors
/// If nothing is encrypted.
pub fn rotate_keys(draft: &mut Draft) -> Result<()> {
    if EncryptionSettings::of(draft.state()).is_none() {
        let why = "no traffic is encrypted, so the nodes have no WireGuard keys".to_owned();
        return Err(ControlError::Precondition(why));
    }

    let mut cluster = cluster(draft.state())?;
    cluster.traffic_key_generation += 1;
    crud::update(draft, cluster, State::clusters).map(drop)
}

/// Returns the encryption mode, and the key status of each node.
pub fn status(state: &State) -> pb::EncryptionStatus {
    let settings = EncryptionSettings::of(state);
    let shown = |node: &Node| pb::NodeEncryption {
        node_id: node.id.to_string(),
        hostname: state.node_name(node.id),
        is_down: node.status.state == NodeState::Down,
        can_encrypt: node.can_encrypt(),
        may_send_cleartext: may_send_cleartext(state, node),
        is_disconnected: is_disconnected(node),
        tunnel: node.data_path.tunnel.as_deref().map(Into::into),
        is_key_due: Peer::of(node, state).is_some_and(|peer| peer.is_key_due),
        data_path_addr: node.data_path_ip().map(|ip| ip.to_string()).unwrap_or_default(),
    };

    let nodes = state.nodes().iter().filter(|node| node.carries_networks());
    let mode = settings.map(|settings| settings.mode).unwrap_or_default();
    pb::EncryptionStatus {
        mode: pb::TrafficEncryption::from(mode).into(),
        is_in_use: TunnelUsers::of(state) == TunnelUsers::All,
        port: wireguard_port(data_path_port(state)).into(),
        nodes: nodes.map(|node| shown(node)).collect(),
    }
}
