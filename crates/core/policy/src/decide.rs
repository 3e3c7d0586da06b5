//! Authorizes and routes one call.

use types::access::{Login, Role};
use types::{ClusterId, NodeId, NodeRole};

use crate::table::{CallerKind, Row, Serve, row};

/// A node as its verified certificate names it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Subject {
    /// The node's ID.
    pub node_id: NodeId,
    /// The role in the certificate.
    pub role: NodeRole,
    /// The cluster in the certificate.
    pub cluster_id: ClusterId,
}

/// The other end of the connection.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Peer {
    /// A peer without a certificate.
    Anonymous,
    /// A node whose certificate chains to a trusted root.
    Node(Subject),
    /// A client of the local socket, which has this node's identity.
    LocalSocket(Subject),
    /// A user who presented a token or a certificate.
    User(Login),
}

/// The original caller of a forwarded call, according to the peer.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Forwarded {
    /// A caller that showed no certificate.
    Anonymous,
    /// A node whose certificate the peer has verified.
    Node(Subject),
    /// A user who presented this credential to the peer.
    User(Login),
}

/// One call.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Call<'a> {
    /// Path of the method.
    pub method: &'a str,
    /// The other end of the connection.
    pub peer: Peer,
    /// The forwarded identity. It is ignored unless the peer is a manager.
    pub forwarded: Option<Forwarded>,
    /// How often the call has been forwarded. It is ignored unless the peer is a manager.
    pub hops: usize,
}

/// A node's membership in the cluster state, which may have changed since its certificate was
/// signed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum NodeMembership {
    /// The node never joined, or this state is behind or was restored from an older backup.
    Unknown,
    /// It was removed; its certificates no longer count.
    Removed,
    /// It is a node with this role.
    Known(NodeRole),
}

/// What the called manager knows of its cluster.
pub trait ClusterFacts {
    /// The cluster that callers must belong to.
    fn cluster_id(&self) -> ClusterId;

    /// Returns a node's membership in this manager's cluster state.
    fn membership(&self, node_id: NodeId) -> NodeMembership;

    /// Whether this manager is the leader.
    fn is_leader(&self) -> bool;

    /// Returns the role of the user who owns a credential, or `None` if the credential is invalid.
    fn role(&self, _login: Login) -> Option<Role> {
        None
    }
}

/// On whose behalf a call is answered.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Caller {
    /// How the caller is authenticated.
    pub kind: CallerKind,
    /// Which node it is; `None` without a certificate. On the local socket: this node.
    pub subject: Option<Subject>,
    /// The manager that forwarded the call.
    pub forwarded_by: Option<NodeId>,
}

/// Where a call is answered.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Route {
    /// By the called manager.
    Here,
    /// By the leader, which is another manager.
    Leader,
    /// By the called manager, once it is the leader. The forwarding manager learned of the election
    /// first, and a call is forwarded only once.
    HereOnceLeading,
}

/// An allowed call.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Decision {
    /// The authenticated caller.
    pub caller: Caller,
    /// Where the call is served.
    pub route: Route,
    /// The row that allowed it.
    pub row: &'static Row,
}

/// Why a call is refused.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Denied {
    /// The policy table has no row for the method.
    #[error("method {method} is not offered by this manager")]
    UnknownMethod {
        /// Path of the method.
        method: String,
    },
    /// The certificate belongs to a different cluster.
    #[error("node {node_id} belongs to cluster {theirs}, this is cluster {ours}")]
    OtherCluster {
        /// The calling node.
        node_id: NodeId,
        /// Cluster in its certificate.
        theirs: ClusterId,
        /// This cluster.
        ours: ClusterId,
    },
    /// The node was removed.
    #[error("node {node_id} was removed from the cluster; it has to join again with a token")]
    Removed {
        /// The calling node.
        node_id: NodeId,
    },
    /// The node is neither in the cluster state nor known to be removed. The error is temporary, so
    /// the node keeps its tasks: this manager may have lost leadership and have a stale state.
    #[error(
        "node {node_id} is newer than the cluster state of this manager; try again, and if it \
         stays so, the cluster was restored from a backup: let it in with `swarmctl node admit \
         {node_id}`"
    )]
    UnknownNode {
        /// The calling node.
        node_id: NodeId,
    },
    /// The node was demoted, although its certificate still names it a manager.
    #[error(
        "node {node_id} is not a manager any more and may not call {method}; use a manager, or \
         wait until the node has renewed its certificate"
    )]
    Demoted {
        /// The calling node.
        node_id: NodeId,
        /// Path of the method.
        method: &'static str,
    },
    /// The node that forwarded the call is no longer a manager.
    #[error("node {node_id} passed the call on and is not a manager any more; call another one")]
    InvalidForwarder {
        /// The forwarding node.
        node_id: NodeId,
    },
    /// No certificate where one is needed.
    #[error("method {method} needs a node certificate; join the cluster first")]
    NoCertificate {
        /// Path of the method.
        method: &'static str,
    },
    /// The credential belongs to no user.
    #[error("the token or certificate is not valid: it has expired, or it or its user was removed")]
    UnknownUser,
    /// The method does not allow this kind of caller.
    #[error("{}", refusal_for_role(*kind, method))]
    Role {
        /// How the caller is authenticated.
        kind: CallerKind,
        /// Path of the method.
        method: &'static str,
    },
    /// The call has a forwarded identity, but the method is never forwarded.
    #[error("method {method} is answered by the called manager and cannot be forwarded to another")]
    NotForwardable {
        /// Path of the method.
        method: &'static str,
    },
    /// The call has already been forwarded once.
    #[error(
        "this manager is not the leader, and the call was forwarded once already; leadership is \
         changing, try again"
    )]
    Loop,
}

/// Users know commands and roles. Only the log of a node needs the name of the method.
fn refusal_for_role(kind: CallerKind, method: &str) -> String {
    if !matches!(kind, CallerKind::User(_)) {
        return format!("{kind} may not call {method}");
    }

    let remedy = match row(method).and_then(Row::least_role) {
        Some(Role::Admin) => "it needs the role admin",
        Some(_) => "it needs the role deployer",
        None => "it is reserved for the machines of the cluster",
    };
    format!("{kind} may not do this; {remedy}")
}

/// Classes of refusal, one for each status code.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum DeniedKind {
    /// The caller has to show a certificate.
    Unauthenticated,
    /// The caller is authenticated, but not authorized.
    PermissionDenied,
    /// There is no such method.
    Unimplemented,
    /// The same call may succeed later.
    Unavailable,
}

// === impl Denied ===

impl Denied {
    /// The class of the refusal.
    #[must_use]
    pub fn kind(&self) -> DeniedKind {
        match self {
            Self::UnknownMethod { .. } => DeniedKind::Unimplemented,
            Self::NoCertificate { .. } | Self::UnknownUser => DeniedKind::Unauthenticated,
            // The caller is not at fault, and should try a different manager.
            Self::Loop | Self::InvalidForwarder { .. } | Self::UnknownNode { .. } => {
                DeniedKind::Unavailable
            }
            Self::OtherCluster { .. }
            | Self::Removed { .. }
            | Self::Demoted { .. }
            | Self::Role { .. }
            | Self::NotForwardable { .. } => DeniedKind::PermissionDenied,
        }
    }
}

// === impl Call ===

impl Call<'_> {
    /// The credential of the user on whose behalf the call is made, if it is a user's.
    #[must_use]
    pub fn login(&self) -> Option<Login> {
        match (self.peer, self.forwarded) {
            (Peer::User(login), _) => Some(login),
            (peer, Some(Forwarded::User(login))) if peer.may_forward() => Some(login),
            _ => None,
        }
    }
}

// === impl Peer ===

impl Peer {
    /// The node at the other end, if it is known.
    #[must_use]
    pub fn subject(&self) -> Option<&Subject> {
        match self {
            Self::Anonymous | Self::User(_) => None,
            Self::Node(subject) | Self::LocalSocket(subject) => Some(subject),
        }
    }

    /// Returns whether this peer is trusted to forward identities.
    #[must_use]
    pub fn may_forward(&self) -> bool {
        matches!(self, Self::Node(Subject { role: NodeRole::Manager, .. }))
    }
}

/// Decides one call: who it is from, whether it is allowed, where it is answered.
///
/// Call it again for open calls when a node's membership changes, since they may no longer be
/// allowed.
///
/// # Errors
/// [`Denied`] with one sentence for the caller.
pub fn decide(call: &Call<'_>, facts: &dyn ClusterFacts) -> Result<Decision, Denied> {
    let row =
        row(call.method).ok_or_else(|| Denied::UnknownMethod { method: call.method.to_owned() })?;
    let route = route(call, row, facts);
    let caller = caller(call, row, route, facts)?;
    if !row.allows(caller.kind) {
        return Err(refusal(&caller, row));
    }
    Ok(Decision { caller, route, row })
}

fn route(call: &Call<'_>, row: &Row, facts: &dyn ClusterFacts) -> Route {
    match row.serve {
        Serve::Leader | Serve::Read if facts.is_leader() => Route::Here,
        Serve::Leader | Serve::Read if call.peer.may_forward() && call.hops > 0 => {
            Route::HereOnceLeading
        }
        Serve::Leader | Serve::Read => Route::Leader,
        Serve::Local | Serve::Member => Route::Here,
    }
}

/// Returns the most specific reason why a row denies a caller.
fn refusal(caller: &Caller, row: &'static Row) -> Denied {
    let method = row.method;
    match (caller.kind, caller.subject) {
        (CallerKind::Anonymous, _) => Denied::NoCertificate { method },
        (CallerKind::Worker, Some(subject)) if subject.role == NodeRole::Manager => {
            let node_id = subject.node_id;
            Denied::Demoted { node_id, method }
        }
        (kind, _) => Denied::Role { kind, method },
    }
}

fn caller(
    call: &Call<'_>,
    row: &Row,
    route: Route,
    facts: &dyn ClusterFacts,
) -> Result<Caller, Denied> {
    let forwarded = match call.forwarded {
        Some(forwarded) if call.peer.may_forward() => forwarded,
        _ => return direct_caller(&call.peer, row, route, facts),
    };
    if !row.accepts_forwarded() {
        return Err(Denied::NotForwardable { method: row.method });
    }

    let forwarded_by = match &call.peer {
        Peer::Node(forwarder) => Some(check_forwarder(forwarder, route, facts)?),
        Peer::Anonymous | Peer::LocalSocket(_) | Peer::User(_) => None,
    };

    let (kind, subject) = match forwarded {
        Forwarded::Anonymous => (CallerKind::Anonymous, None),
        Forwarded::User(login) => (user(login, facts)?, None),
        Forwarded::Node(subject) => (kind_of(&subject, row, route, facts)?, Some(subject)),
    };
    Ok(Caller { kind, subject, forwarded_by })
}

fn direct_caller(
    peer: &Peer,
    row: &Row,
    route: Route,
    facts: &dyn ClusterFacts,
) -> Result<Caller, Denied> {
    let kind = match peer {
        Peer::Anonymous => CallerKind::Anonymous,
        Peer::Node(subject) => kind_of(subject, row, route, facts)?,
        Peer::LocalSocket(_) => CallerKind::LocalSocket,
        Peer::User(login) => user(*login, facts)?,
    };
    Ok(Caller { kind, subject: peer.subject().copied(), forwarded_by: None })
}

/// Looks up a user's role. Both the manager that forwards a call and the leader do this.
fn user(login: Login, facts: &dyn ClusterFacts) -> Result<CallerKind, Denied> {
    let role = facts.role(login).ok_or(Denied::UnknownUser)?;
    Ok(CallerKind::User(role))
}

/// Checks that the forwarding node is still a manager.
fn check_forwarder(
    forwarder: &Subject,
    route: Route,
    facts: &dyn ClusterFacts,
) -> Result<NodeId, Denied> {
    let node_id = forwarder.node_id;
    check_cluster(forwarder, facts)?;
    match (facts.membership(node_id), route) {
        (NodeMembership::Removed | NodeMembership::Known(NodeRole::Worker), _)
        | (NodeMembership::Unknown, Route::Here) => Err(Denied::InvalidForwarder { node_id }),
        _ => Ok(node_id),
    }
}

/// Returns the effective role of a node, in which a demotion overrides the certificate. A manager
/// that only forwards the call leaves that check to the leader, since its own state may be behind.
fn kind_of(
    subject: &Subject,
    row: &Row,
    route: Route,
    facts: &dyn ClusterFacts,
) -> Result<CallerKind, Denied> {
    check_cluster(subject, facts)?;
    let node_id = subject.node_id;
    let certified = match subject.role {
        NodeRole::Worker => CallerKind::Worker,
        NodeRole::Manager => CallerKind::Manager,
    };

    match (facts.membership(node_id), route, row.serve) {
        (NodeMembership::Removed, _, _) => Err(Denied::Removed { node_id }),
        // The leader has applied everything, so this node is not a member. It was not removed
        // either, because a removed node stays listed until its certificate expires.
        (NodeMembership::Unknown, Route::Here, Serve::Leader | Serve::Read) => {
            Err(Denied::UnknownNode { node_id })
        }
        (_, _, Serve::Member) | (_, Route::Leader, _) => Ok(certified),
        (NodeMembership::Known(NodeRole::Worker), _, _) => Ok(CallerKind::Worker),
        _ => Ok(certified),
    }
}

fn check_cluster(subject: &Subject, facts: &dyn ClusterFacts) -> Result<(), Denied> {
    let (node_id, theirs, ours) = (subject.node_id, subject.cluster_id, facts.cluster_id());
    if theirs == ours {
        return Ok(());
    }
    Err(Denied::OtherCluster { node_id, theirs, ours })
}
