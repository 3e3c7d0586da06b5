//! Lists, updates and removes nodes.

pub mod down_nodes;
pub mod witness;

use std::sync::Arc;

use cluster_state::{Action, Draft, Key, State};
use policy::NodeMembership;
use types::capacity;
use types::data_path::SOURCES_LABEL;
use types::node::{IssuanceState, Membership};
use types::task::message;
use types::{
    Availability, Node, NodeId, NodeRole, NodeSpec, NodeState, TaskState, TaskStatus, Timestamp,
};
use wire::api;

use crate::crud;
use crate::error::ControlError;
use crate::filter::{CommonFilters, any, has_labels};
use crate::member::{Member, has_quorum_without, member_of};

type Result<T> = std::result::Result<T, ControlError>;

/// A removed node's certificate is remembered this long after it expired, for nodes whose clock
/// is behind (SwarmKit: 7 days).
const BLACKLIST_MARGIN: std::time::Duration = std::time::Duration::from_secs(7 * 24 * 3600);

/// Maximum number of tasks that one transaction orphans, so that it fits into a log entry.
const ORPHANS_MAX: usize = 2_000;

/// Converts a node for API clients, with its raft status.
pub fn to_api(node: &Node, members: &[Member]) -> api::Node {
    let mut shown = api::Node::from(node);
    shown.manager_status = member_of(members, node.id).map(|member| api::ManagerStatus {
        raft_id: member.raft_id,
        addr: member.addr.clone(),
        leader: member.leader,
        reachability: if member.reachable {
            api::raft_member_status::Reachability::Reachable.into()
        } else {
            api::raft_member_status::Reachability::Unreachable.into()
        },
    });
    shown
}

/// Nodes that pass the filters.
pub fn list<'a>(
    state: &'a State,
    filters: &api::list_nodes_request::Filters,
) -> Vec<&'a Arc<Node>> {
    let common = CommonFilters {
        names: &filters.names,
        name_prefixes: &filters.name_prefixes,
        id_prefixes: &filters.id_prefixes,
        labels: None,
    };

    let passes = |node: &Node| {
        let engine_labels = node.description.as_ref().map(|description| &description.engine.labels);
        let node_labels = &node.spec.annotations.labels;
        (filters.labels.is_empty()
            || engine_labels.is_some_and(|labels| has_labels(labels, &filters.labels)))
            && has_labels(node_labels, &filters.node_labels)
            && any(&filters.roles, |r| *r == api::NodeRole::from(node.role) as i32)
            && any(&filters.memberships, |m| {
                *m == api::node_spec::Membership::from(node.spec.membership) as i32
            })
    };

    let mut nodes = common.select(state.nodes());
    nodes.retain(|node| passes(node));
    nodes
}

/// Replaces a node's spec.
pub fn update(
    draft: &mut Draft,
    id: &str,
    version: u64,
    spec: NodeSpec,
    members: &[Member],
) -> Result<Arc<Node>> {
    validate::node(&spec)?;
    let mut node = Node::clone(crud::find(draft.state().nodes(), id)?);
    validate::counts(&spec.annotations, Some(&node.spec.annotations))?;
    crate::ingress::address::check_label(&spec, &node.spec)?;
    check_slots(&node.spec, &spec)?;
    check_sources(&node.spec, &spec)?;
    witness::check_update(&node, &spec)?;

    if node.spec.desired_role != spec.desired_role {
        match spec.desired_role {
            NodeRole::Worker => check_demotion(draft.state(), &node, members)?,
            NodeRole::Manager => check_promotion(&node)?,
        }
    }
    if spec.availability == Availability::Drain && node.spec.availability != Availability::Drain {
        check_drain(draft.state(), &node)?;
    }

    // The node's own reports change its version too, but a client that missed them loses nothing.
    if !node.has_spec_of(version) {
        node.meta.version = version;
    }
    node.spec = spec;
    crud::update(draft, node, State::nodes)
}

/// Checks a changed limit on the node's tasks. An earlier release may have stored any value.
fn check_slots(old: &NodeSpec, new: &NodeSpec) -> Result<()> {
    let [old, new] = [old, new].map(|spec| spec.annotations.labels.get(capacity::SLOTS_LABEL));
    match new.filter(|_| new != old) {
        Some(text) => capacity::parse_slots(text).map(drop).map_err(ControlError::Argument),
        None => Ok(()),
    }
}

/// Checks a changed list of the addresses that the node sends from.
fn check_sources(old: &NodeSpec, new: &NodeSpec) -> Result<()> {
    let [old, new] = [old, new].map(|spec| spec.annotations.labels.get(SOURCES_LABEL));
    if let Some(text) = new
        && new != old
    {
        overlay::parse_sources(text).map_err(ControlError::Argument)?;
    }
    Ok(())
}

/// Refuses to drain the node with the only current copy of a replicated volume. A drain usually
/// precedes a reboot, which would take the volume away.
fn check_drain(state: &State, node: &Node) -> Result<()> {
    let degraded = state
        .replication_groups()
        .iter()
        .find(|group| group.spec.primary == node.id && group.spec.phase.is_degraded());
    let Some(volume) = degraded.and_then(|group| group.spec.volumes.keys().next()) else {
        return Ok(());
    };
    if state.is_node_lost(node.id) {
        return Ok(());
    }

    Err(ControlError::Precondition(format!(
        "the node has the only current copy of replicated volume {volume:?}\nhint: wait until \
         `swarmctl volume replication ls` shows two current copies"
    )))
}

/// Asks a node to renew its certificate. It is notified in its current or next session.
pub fn rotate_certificate(draft: &mut Draft, id: &str) -> Result<Arc<Node>> {
    let mut node = Node::clone(crud::find(draft.state().nodes(), id)?);
    node.certificate.state = IssuanceState::Rotate;
    crud::update(draft, node, State::nodes)
}

/// Applies a node's desired role, for the role manager. The node is also asked to renew its
/// certificate, which names the old role.
pub fn apply_role(draft: &mut Draft, id: NodeId, role: NodeRole) -> Result<()> {
    let Some(node) = draft.state().nodes().get(id) else {
        return Ok(());
    };
    if node.role == role || node.spec.desired_role != role {
        return Ok(());
    }

    let mut node = Node { role, ..Node::clone(node) };
    node.certificate.state = IssuanceState::Rotate;
    crud::update(draft, node, State::nodes).map(drop)
}

/// Returns whether a node was removed, which revokes its certificates.
pub fn is_removed(state: &State, id: NodeId) -> bool {
    let removed = state.cluster().map(|c| &c.blacklisted_certificates);
    removed.is_some_and(|r| !r.is_empty() && r.contains_key(&id.to_string()))
}

/// Returns a node's membership, for the authorization layer.
pub fn membership(state: &State, id: NodeId) -> NodeMembership {
    if state.cluster().is_none() {
        return NodeMembership::Unknown;
    }
    if is_removed(state, id) {
        return NodeMembership::Removed;
    }

    let node = state.nodes().get(id);
    node.map_or(NodeMembership::Unknown, |node| NodeMembership::Known(node.role))
}

/// Rejects the promotion of a stock Docker Engine, whose managers use a different protocol. Its
/// description lacks swarmd's marker.
fn check_promotion(node: &Node) -> Result<()> {
    if node.spec.membership != Membership::Accepted {
        let text = "the node is not accepted into the cluster yet; accept it first";
        return Err(ControlError::Precondition(text.into()));
    }

    let text = match &node.description {
        None => format!("node {} has not reported in yet; promote it when it is ready", node.id),
        Some(description) if description.runs_swarmd() => return Ok(()),
        Some(_) => format!(
            "node {} runs a stock Docker Engine, which can only be a worker here; run swarmd on \
             that machine and join it with the manager token",
            node.hostname()
        ),
    };
    Err(ControlError::Precondition(text))
}

fn check_demotion(state: &State, node: &Node, members: &[Member]) -> Result<()> {
    let managers = state.nodes().iter().filter(|n| n.spec.desired_role == NodeRole::Manager);
    if managers.count() <= 1 {
        let text = "attempting to demote the last manager of the swarm; promote another node first";
        return Err(ControlError::Precondition(text.into()));
    }
    witness::check_departure(state, node.id)?;
    check_quorum(node, members)
}

/// Rejects the removal of a raft member that the quorum needs.
fn check_quorum(node: &Node, members: &[Member]) -> Result<()> {
    if member_of(members, node.id).is_some() && !has_quorum_without(members, node.id) {
        let text = "can't remove member from the raft: this would result in a loss of quorum; \
                    bring more managers back first";
        return Err(ControlError::Precondition(text.into()));
    }
    Ok(())
}

/// Removes a node, revokes its certificate and orphans its tasks. Returns `false` if it has more
/// tasks than fit into one transaction; call it again then.
pub fn remove(
    draft: &mut Draft,
    id: &str,
    force: bool,
    members: &[Member],
    now: Timestamp,
) -> Result<bool> {
    let node = crud::find(draft.state().nodes(), id)?.clone();
    check_removal(draft.state(), &node, force, members)?;

    if !orphan_tasks(draft, &node, now)? {
        return Ok(false);
    }

    blacklist(draft, &node, now)?;
    crud::remove(draft, Key::Node(node.id))?;
    Ok(true)
}

fn check_removal(state: &State, node: &Node, force: bool, members: &[Member]) -> Result<()> {
    if node.spec.desired_role == NodeRole::Manager && member_of(members, node.id).is_some() {
        let text = format!(
            "node {} is a cluster manager and is a member of the raft cluster. {}",
            node.id,
            types::message::MUST_BE_DEMOTED
        );
        return Err(ControlError::Precondition(text));
    }

    if node.status.state == NodeState::Ready && !force {
        let text = format!(
            "node {} is not down and can't be removed; stop it or remove it by force",
            node.id
        );
        return Err(ControlError::Precondition(text));
    }
    if node.status.state == NodeState::Disconnected && !force {
        let text = format!(
            "node {} is not down and can't be removed: its daemon is stopped, but its tasks are \
             still running; make it leave the cluster, or remove it by force",
            node.id
        );
        return Err(ControlError::Precondition(text));
    }
    if !force {
        crate::volume::check_node_removal(state, node)?;
    }

    // A manager that is being demoted votes until it has left the raft group.
    check_quorum(node, members)
}

/// Revokes a node's certificates, and forgets revocations whose certificates have long expired.
fn blacklist(draft: &mut Draft, node: &Node, now: Timestamp) -> Result<()> {
    let Some(cluster) = draft.state().cluster().cloned() else {
        return Ok(());
    };
    let mut cluster = types::Cluster::clone(&cluster);

    // An earlier certificate may outlast the newest one if the lifetime was shortened in between.
    let lifetime = cluster.spec.ca.node_cert_expiry.unwrap_or_default();
    let longest = now.plus(lifetime.max(types::defaults::NODE_CERT_EXPIRY));
    let expiry = certified_identity(node).map_or(longest, |newest| newest.not_after.max(longest));

    cluster.blacklisted_certificates.retain(|_, e| e.plus(BLACKLIST_MARGIN) > now);
    cluster.blacklisted_certificates.insert(node.id.to_string(), expiry);
    crud::update(draft, cluster, State::clusters).map(drop)
}

/// Returns what the last certificate that a node was issued says about it.
fn certified_identity(node: &Node) -> Option<pki::Identity> {
    let pem = std::str::from_utf8(&node.certificate.certificate).ok()?;
    pki::NodeChain::parse(pem).ok()?.claimed_identity().ok()
}

/// Returns whether the disk of a node may still have the join tokens and the key of the root CA.
///
/// A manager deletes the cluster state when it leaves, or when it learns of its demotion. In the
/// second case it also fetches a worker's certificate.
pub fn keeps_cluster_keys(node: &Node) -> bool {
    let is_manager = node.role == NodeRole::Manager
        || certified_identity(node).is_some_and(|identity| identity.role == NodeRole::Manager);
    is_manager && node.status.message != types::message::HAS_LEFT
}

/// Orphans as many tasks as fit into one transaction. Returns whether that was all of them.
fn orphan_tasks(draft: &mut Draft, node: &Node, now: Timestamp) -> Result<bool> {
    let live: Vec<_> = draft
        .state()
        .tasks()
        .on_node(node.id)
        .filter(|task| task.status.state < TaskState::Complete)
        .map(|task| (task.id, task.status.clone()))
        .take(ORPHANS_MAX)
        .collect();
    let is_last_batch = live.len() < ORPHANS_MAX;

    for (task, status) in live {
        let status = Box::new(TaskStatus {
            timestamp: now,
            state: TaskState::Orphaned,
            message: message("task orphaned because its node was removed"),
            ..status
        });
        crud::run(draft, Action::Report { task, status })?;
    }
    Ok(is_last_batch)
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use cluster_state::Object;
    use types::{ClusterId, ClusterSpec};

    use super::*;
    use test_state::state_with;

    fn id(n: u128) -> NodeId {
        NodeId::from_u128(n).unwrap()
    }

    fn member(n: u128, reachable: bool) -> Member {
        Member {
            raft_id: n as u64,
            node_id: id(n),
            addr: String::new(),
            leader: n == 1,
            voter: true,
            reachable,
            match_index: 0,
        }
    }

    #[test]
    fn a_demoted_manager_that_still_votes_is_not_removed_while_the_others_need_its_vote() {
        let demoted = NodeSpec { desired_role: NodeRole::Worker, ..NodeSpec::default() };
        let node = Node { role: NodeRole::Manager, ..Node::new(id(2), demoted) };
        let now = Timestamp::from_secs(1);
        let state = state_with(now, [node.into()]);
        let removed = |members: &[Member]| {
            let mut draft = Draft::new(&state, now);
            remove(&mut draft, &id(2).to_string(), true, members, now)
        };
        let refused = removed(&[member(1, true), member(2, true), member(3, false)]);
        let text = refused.unwrap_err().to_string();
        assert!(text.contains("loss of quorum"), "{text}");
        assert!(removed(&[member(1, true), member(2, true), member(3, true)]).unwrap());
        assert!(removed(&[member(1, true), member(3, false)]).unwrap());
    }

    /// Reads a node, lets it report twice, and then sends two updates from that version.
    fn update_twice_after_reports() -> [bool; 2] {
        let now = Timestamp::from_secs(1);
        let cluster = test_cluster::cluster_object(ClusterId::MIN);
        let mut state =
            state_with(now, [cluster.into(), Node::new(id(2), NodeSpec::default()).into()]);
        let read = state.nodes().get(id(2)).unwrap().meta.version;

        for message in ["first", "second"] {
            let mut node = Node::clone(state.nodes().get(id(2)).unwrap());
            node.status.message = message.to_owned();
            let mut draft = Draft::new(&state, now);
            crud::update(&mut draft, node, State::nodes).unwrap();
            state = draft.state().clone();
        }

        ["ssd", "hdd"].map(|disk| {
            let mut spec = NodeSpec::default();
            spec.annotations.labels.insert("disk".into(), disk.into());
            let mut draft = Draft::new(&state, now);
            let updated = update(&mut draft, &id(2).to_string(), read, spec, &[]);
            state = draft.state().clone();
            updated.is_ok_and(|node| node.status.message == "second")
        })
    }

    #[test]
    fn only_a_change_of_the_spec_makes_an_update_out_of_sequence() {
        assert_eq!(update_twice_after_reports(), [true, false]);
    }

    /// A node whose newest certificate lives for an hour.
    fn renewed_hourly(n: u128, now: Timestamp) -> Node {
        let ca = pki::RootCa::generate(now, pki::Serial::new([1; 16])).unwrap();
        let (csr, _) = pki::Csr::generate().unwrap();
        let csr = pki::csr::CheckedCsr::parse(csr.pem().as_bytes()).unwrap();
        let order = pki::CertificateOrder {
            csr: &csr,
            node_id: id(n),
            role: NodeRole::Worker,
            cluster_id: ClusterId::MIN,
            now,
            validity: Duration::from_secs(3_600),
            serial: pki::Serial::new([2; 16]),
        };
        let mut node = Node::new(id(n), NodeSpec::default());
        node.certificate.certificate = pki::issue(&ca, &order).unwrap().into_bytes();
        node
    }

    #[test]
    fn removed_node_stays_blacklisted_while_an_older_certificate_may_be_valid() {
        let now = Timestamp::from_secs(1_700_000_000);
        let cluster = types::Cluster::new(ClusterId::MIN, ClusterSpec::default());
        let nodes = [2, 3].map(|n| Object::from(renewed_hourly(n, now)));
        let state = state_with(now, nodes.into_iter().chain([Object::from(cluster)]));
        let without = |state: &State, n: u128, at: Timestamp| {
            let mut draft = Draft::new(state, at);
            assert!(remove(&mut draft, &id(n).to_string(), true, &[], at).unwrap());
            draft.finish().2
        };
        let state = without(&state, 2, now);
        let later = now.plus(Duration::from_secs(8 * 24 * 3_600));
        assert!(is_removed(&without(&state, 3, later), id(2)));
    }
}
