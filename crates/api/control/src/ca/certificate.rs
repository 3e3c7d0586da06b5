//! Node certificates: authorizes signing requests, and stores the results.

use std::collections::VecDeque;
use std::sync::Arc;
use std::time::Duration;

use cluster_state::{Draft, State};
use pki::expired_renewal::{self, Proof};
use pki::rotation::{Signer, has_same_signer};
use pki::{NodeChain, RootBundle};
use types::node::{Availability, Certificate, IssuanceState, Membership};
use types::{Annotations, Cluster, Node, NodeId, NodeRole, NodeSpec, Timestamp, defaults};

use crate::ca::rotation::authorities;
use crate::crud;
use crate::error::ControlError;

type Result<T> = std::result::Result<T, ControlError>;

/// The role that the next certificate of a node names.
pub fn next_role(state: &State, id: NodeId) -> Result<NodeRole> {
    let node = state.nodes().get(id);
    pki::renewal_role(node.map(AsRef::as_ref), crate::node::is_removed(state, id))
        .map_err(|e| ControlError::Forbidden(e.to_string()))
}

/// Authenticates a node by its expired certificate. Returns its ID and its current role.
pub fn authenticate_expired(
    state: &State,
    cluster: &Cluster,
    chain: &str,
    csr: &str,
    now: Timestamp,
) -> Result<(NodeId, NodeRole)> {
    fn refused(why: impl ToString) -> ControlError {
        ControlError::Forbidden(why.to_string())
    }

    let roots = RootBundle::parse(&cluster.root_ca.ca_cert).map_err(refused)?;
    let chain = NodeChain::parse(chain).map_err(refused)?;
    let proof = Proof::check(&roots, &chain, csr.as_bytes()).map_err(refused)?;
    if proof.identity.cluster_id != cluster.id {
        return Err(refused("the certificate is of another cluster"));
    }

    let id = proof.identity.node_id;
    let role = next_role(state, id)?;
    let node = crud::find(state.nodes(), &id.to_string())?;

    let grace = expired_renewal::grace(&cluster.spec.annotations.labels).unwrap_or_default();
    match proof.admits(node, grace, now) {
        Ok(()) => Ok((id, role)),
        Err(why @ expired_renewal::ExpiredRenewalError::Undecided) => {
            Err(ControlError::Unavailable(why.to_string()))
        }
        Err(why) => Err(refused(why)),
    }
}

/// The status message of a node that has returned after the grace period for its certificate.
pub const REFUSED_AS_EXPIRED: &str =
    "it was refused, because its certificate has been expired for longer than --cert-grace allows";

/// Returns the record of a node with [`REFUSED_AS_EXPIRED`], if that is why
/// [`authenticate_expired`] has failed and the record does not say so yet.
pub fn refused_as_expired(state: &State, chain: &str, csr: &str, now: Timestamp) -> Option<Node> {
    let cluster = state.cluster()?;
    let roots = RootBundle::parse(&cluster.root_ca.ca_cert).ok()?;
    let proof = Proof::check(&roots, &NodeChain::parse(chain).ok()?, csr.as_bytes()).ok()?;
    let mut node = Node::clone(state.nodes().get(proof.identity.node_id)?);

    let grace = expired_renewal::grace(&cluster.spec.annotations.labels).unwrap_or_default();
    let is_too_late = matches!(
        proof.admits(&node, grace, now),
        Err(expired_renewal::ExpiredRenewalError::TooLate { .. })
    );
    let is_news = node.status.message != REFUSED_AS_EXPIRED;
    if !is_too_late || !is_news || node.status.state != types::NodeState::Down {
        return None;
    }

    REFUSED_AS_EXPIRED.clone_into(&mut node.status.message);
    Some(node)
}

/// Rejects a certificate that was signed before the latest step of a root rotation.
pub fn check_signer(state: &State, signed_in: &Cluster) -> Result<()> {
    let old_root = &signed_in.root_ca;
    match state.cluster().map(|cluster| &cluster.root_ca) {
        Some(root) if has_same_signer(old_root, root) => Ok(()),
        _ => Err(ControlError::Unavailable(
            "the cluster's root changed while the certificate was signed; try again".into(),
        )),
    }
}

/// A node object for a machine that joins.
pub fn new_node(
    id: NodeId,
    role: NodeRole,
    availability: Availability,
    certificate: Certificate,
    vxlan_udp_port: u32,
) -> Node {
    let spec = NodeSpec {
        annotations: Annotations::default(),
        desired_role: role,
        membership: Membership::Accepted,
        availability,
    };
    Node { certificate, vxlan_udp_port, ..Node::new(id, spec) }
}

/// Adds nodes that the cluster state lacks, such as after a restore, as workers. `named` has the
/// IDs that an operator gave, and `waiting` the nodes that are waiting for admission. Each new node
/// is asked to renew its certificate, because its record has none yet.
pub fn admit(draft: &mut Draft, named: &[String], waiting: &[NodeId]) -> Result<Vec<NodeId>> {
    let mut ids = waiting.to_vec();
    ids.retain(|id| !crate::node::is_removed(draft.state(), *id));
    for name in named {
        let refused = |why| ControlError::Argument(format!("{name:?} {why}"));
        let id = name.parse().map_err(|_| refused("is not the whole id of a node"))?;
        if crate::node::is_removed(draft.state(), id) {
            return Err(refused("was removed from the cluster; it has to join again with a token"));
        }
        ids.push(id);
    }

    let port = draft.state().cluster().map_or(0, |cluster| cluster.vxlan_udp_port);
    let mut admitted = Vec::new();
    for id in ids {
        if draft.state().nodes().get(id).is_none() {
            let wanted = Certificate {
                state: IssuanceState::Rotate,
                ..issued(id, NodeRole::Worker, Vec::new(), Vec::new())
            };
            let mut node = new_node(id, NodeRole::Worker, Availability::Active, wanted, port);
            node.data_path.must_encrypt = crate::network::data_path::must_encrypt(draft.state());
            admitted.push(crud::create(draft, node, State::nodes)?.id);
        }
    }
    Ok(admitted)
}

/// Rejects a stock Docker Engine that joins as a manager. Its managers use a different protocol, so
/// it would become a raft member that never responds.
pub fn check_role_supported(role: NodeRole, runs_swarmd: bool) -> Result<()> {
    if runs_swarmd || role == NodeRole::Worker {
        return Ok(());
    }
    let text = "a Docker Engine can only be a worker here: join it with the token that `swarmctl \
                join-token worker` prints, or join swarmd on that machine to have a manager there";
    Err(ControlError::Precondition(text.into()))
}

/// Returns the record of an issued certificate.
pub fn issued(id: NodeId, role: NodeRole, csr: Vec<u8>, chain: Vec<u8>) -> Certificate {
    Certificate {
        role,
        csr,
        state: IssuanceState::Issued,
        err: String::new(),
        certificate: chain,
        cn: id.to_string(),
        previous_key: Vec::new(),
    }
}

/// Stores a node's new certificate.
pub fn store(draft: &mut Draft, id: NodeId, certificate: Certificate) -> Result<Arc<Node>> {
    let found = draft
        .state()
        .nodes()
        .get(id)
        .ok_or_else(|| ControlError::not_found(cluster_state::Kind::Node, id))?;
    let node = Node { certificate, ..Node::clone(found) };
    crud::update(draft, node, State::nodes)
}

/// Stores a node's certificate for a new key. Also records the node's previous key, because the
/// node keeps using that key until it receives the response.
pub fn renew(
    draft: &mut Draft,
    id: NodeId,
    mut certificate: Certificate,
    now: Timestamp,
) -> Result<Arc<Node>> {
    if let Some(node) = draft.state().nodes().get(id) {
        certificate.previous_key = expired_renewal::held_key(&node.certificate, now);
    }
    store(draft, id, certificate)
}

/// Adds a joining node. A repeated request returns the node of the first attempt, so a lost
/// response leaves no unused record.
pub fn register_node(draft: &mut Draft, mut node: Node) -> Result<Arc<Node>> {
    node.data_path.must_encrypt = crate::network::data_path::must_encrypt(draft.state());

    let is_same = |known: &&Arc<Node>| {
        known.description.is_none()
            && known.role == node.role
            && known.certificate.csr == node.certificate.csr
    };
    let earlier = draft.state().nodes().iter().find(is_same).cloned();
    match earlier {
        // Rewrite the record, so that the response waits until the first attempt is committed too.
        Some(earlier) => crud::update(draft, Node::clone(&earlier), State::nodes),
        None => crud::create(draft, node, State::nodes),
    }
}

/// The tolerance when comparing lifetimes, because certificates store only whole seconds.
const ROUNDING: Duration = Duration::from_secs(2);

/// Returns the maximum lifetime of new certificates. It is unbounded with an external CA, which
/// sets its own.
pub fn life(state: &State) -> Duration {
    let is_external = |cluster: &Arc<Cluster>| {
        !authorities(&cluster.spec.ca, Signer::of(&cluster.root_ca).certificate).is_empty()
    };
    if state.cluster().is_some_and(is_external) {
        return Duration::MAX;
    }

    let configured = state.cluster().and_then(|cluster| cluster.spec.ca.node_cert_expiry);
    configured.unwrap_or(defaults::NODE_CERT_EXPIRY)
}

/// Returns whether the total lifetime of a node's issued certificate exceeds `life`. The result
/// does not depend on the current time.
pub fn outlives(node: &Node, life: Duration) -> bool {
    let chain = NodeChain::parse(&String::from_utf8_lossy(&node.certificate.certificate));
    let identity = chain.ok().and_then(|chain| chain.claimed_identity().ok());
    let longest = life.saturating_add(defaults::CERT_BACKDATE + ROUNDING);
    node.certificate.state == IssuanceState::Issued
        && identity.is_some_and(|identity| identity.not_after.since(identity.not_before) > longest)
}

/// The nodes that a leader still has to check after the certificate lifetime was shortened.
#[derive(Debug, Default)]
pub struct LifetimeSweep {
    /// The configured certificate lifetime when it was last read.
    known: Option<Duration>,
    queue: VecDeque<NodeId>,
}

impl LifetimeSweep {
    /// The next node to look at, and whether to [`shorten`] its certificate. The node stays the
    /// next one until [`Self::advance`] is called.
    pub fn peek(&mut self, state: &State) -> Option<(NodeId, bool)> {
        let life = life(state);
        // A round checks every node once. The configured lifetime is recorded only between rounds,
        // so shortening it during a round starts another round afterwards.
        if self.queue.is_empty() && self.known.replace(life).is_none_or(|known| known > life) {
            self.queue.extend(state.nodes().iter().map(|node| node.id));
        }

        let id = *self.queue.front()?;
        let limit = self.known.unwrap_or(life);
        let node = state.nodes().get(id);
        Some((id, node.is_some_and(|node| outlives(node, limit))))
    }

    /// Continues with the next node.
    pub fn advance(&mut self) {
        self.queue.pop_front();
    }
}

/// Asks a node to renew its certificate if the certificate exceeds the configured lifetime.
pub fn shorten(draft: &mut Draft, id: NodeId) -> Result<()> {
    let Some(node) = draft.state().nodes().get(id) else {
        return Ok(());
    };
    if !outlives(node, life(draft.state())) {
        return Ok(());
    }

    let certificate = Certificate { state: IssuanceState::Rotate, ..node.certificate.clone() };
    store(draft, id, certificate).map(drop)
}
