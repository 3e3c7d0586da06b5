//! Encrypts the traffic of a cluster without being asked, and keeps out machines that cannot.
//!
//! [`Cluster::wants_encryption`] decides when encryption starts:
//!
//! - `Some(true)`, in a new cluster: when every node can encrypt. Until then, no second node joins.
//! - `None`, in an upgraded cluster: when every node is also ready and has the kernel's WireGuard.
//! - `Some(false)`: when an admin turns it on.
//!
//! Only nodes with overlay networks count. The leader calls [`start`] for each data path report,
//! and [`check_join`] for each machine that joins.

use cluster_state::{Draft, State};
use types::data_path::{REQUIREMENTS, TrafficEncryption, wireguard_port};
use types::level::DEFAULT_ENCRYPTION;
use types::{Capability, Cluster, Node, NodeId, NodeState};

use super::{Result, check_available, cluster, must_encrypt, set_mode};
use crate::{ControlError, crud};

const OR_DO_WITHOUT: &str =
    "or do without encryption: run `swarmctl cluster update --encrypt-traffic=false` on a manager";

/// Returns the nodes with overlay networks, including those that are down.
fn carriers(state: &State) -> impl Iterator<Item = &Node> {
    state.nodes().iter().map(|node| &**node).filter(|node| node.sends_traffic())
}

/// Whether a new cluster has not begun to encrypt, because its nodes could not.
fn is_waiting(state: &State) -> bool {
    state.cluster().is_some_and(|cluster| {
        cluster.wants_encryption == Some(true)
            && cluster.traffic_encryption == TrafficEncryption::Off
    })
}

fn is_required(state: &State) -> bool {
    must_encrypt(state)
        || state.cluster().is_some_and(|cluster| cluster.wants_encryption == Some(true))
}

/// Whether nodes exchange cleartext, although the cluster was created to encrypt.
pub fn is_overdue(state: &State) -> bool {
    is_waiting(state) && carriers(state).count() > 1
}

/// Starts to encrypt if that is due.
pub(super) fn start(draft: &mut Draft) -> Result<()> {
    let state = draft.state().clone();
    let Some(cluster) = state.cluster() else {
        return Ok(());
    };
    if cluster.traffic_encryption != TrafficEncryption::Off
        || cluster.feature_level < DEFAULT_ENCRYPTION
    {
        return Ok(());
    }

    // `wireguard-go` would make the networks of an upgraded cluster many times slower, and a node
    // that is away would lose its connections.
    let is_upgraded = match cluster.wants_encryption {
        Some(false) => return Ok(()),
        Some(true) => false,
        None => true,
    };
    let is_able = |node: &Node| {
        let is_fast_and_up =
            node.has(Capability::KernelWireGuard) && node.status.state == NodeState::Ready;
        node.can_encrypt() && (is_fast_and_up || !is_upgraded)
    };
    if !carriers(&state).all(is_able) || check_available(&state, "encrypting traffic").is_err() {
        return Ok(());
    }

    // The only node of a new cluster switches at once, so that no later node sends cleartext.
    match carriers(&state).count() {
        0 => Ok(()),
        1 if !is_upgraded => set_mode(draft, TrafficEncryption::On),
        _ => set_mode(draft, TrafficEncryption::Preparing),
    }
}

/// Records that an admin has turned encryption off, so that it does not start again.
pub(super) fn decline(draft: &mut Draft) -> Result<()> {
    let old = cluster(draft.state())?;
    if old.feature_level < DEFAULT_ENCRYPTION || old.wants_encryption == Some(false) {
        return Ok(());
    }
    crud::update(draft, Cluster { wants_encryption: Some(false), ..old }, State::clusters).map(drop)
}

/// Checks a joining machine that has overlay networks, and starts to encrypt before it joins.
///
/// # Errors
/// If its traffic with the other nodes would not be encrypted.
pub fn check_join(draft: &mut Draft, can_encrypt: bool) -> Result<()> {
    start(draft)?;

    // The first such node exchanges traffic with nobody.
    let state = draft.state();
    if !is_required(state) || (is_waiting(state) && carriers(state).next().is_none()) {
        return Ok(());
    }

    let unable = if !can_encrypt {
        "this machine".to_owned()
    } else if !is_waiting(state) {
        return Ok(());
    } else if let Some(node) = carriers(state).find(|node| !node.can_encrypt()) {
        format!("node {}", state.node_name(node.id))
    } else {
        return check_available(state, "encrypting traffic");
    };
    Err(ControlError::Precondition(format!(
        "the cluster encrypts the traffic between its nodes, and {unable} cannot\n\
         hint: {unable} needs {REQUIREMENTS}; {OR_DO_WITHOUT}"
    )))
}

/// Returns the WireGuard port on which `manager` has to reach a joining machine, if there is one.
pub fn port_to_probe(state: &State, manager: NodeId) -> Option<u16> {
    let is_peer = state.nodes().get(manager)?.sends_traffic();
    (is_peer && is_required(state)).then(|| wireguard_port(overlay::data_path_port(state)))
}
