//! Authorizes every Engine API request, and records users' changes and refusals in the audit log.
//!
//! The policy table ([`decide_engine`]) says whether a caller may use a route, and with which
//! [`Reach`]: the cluster's objects only, or the Docker Engines too. A client of a Unix socket has
//! the permissions of that socket. A user on the TCP port has the permissions of their role.

use std::time::Duration;

use docker_api::route::Route;
use docker_api::{ApiError, Result};
use http::{Method, StatusCode};
use node::{AUDIT_TARGET, LocalManager};
use policy::{CallerKind, Denied, EngineCaller, Reach, decide_engine};
use rpc::v1::users_client::UsersClient;
use tonic::{Code, Status};
use transport::PeerInfo;
use types::access::{Login, Role};
use wire::swarm::v1::WhoAmIRequest;

use crate::body::Request;
use crate::phase::Phase;
use crate::socket::Access;

/// The maximum length of a path in the audit log.
const PATH_BYTES_MAX: usize = 256;

/// The timeout of [`confirm`]. It exceeds the time that the manager's authorization layer waits for
/// a leader.
const CONFIRMATION_TIMEOUT: Duration = Duration::from_secs(7);

/// The identity of the daemon's own requests.
pub(crate) const DAEMON: PeerInfo = PeerInfo::Local { uid: None };

const READ_ONLY: &str =
    "this socket is read-only: it shows nodes, services, tasks and networks, and nothing else";

const UNCONFIRMED: &str = "this manager cannot reach a leader to confirm your access; use another \
                           manager, or this one's local socket";

/// The permissions that the policy table has granted to a request.
#[derive(Clone, Copy)]
pub(crate) struct Grant {
    caller: EngineCaller,
    pub(crate) reach: Reach,
}

impl Grant {
    /// Returns whether the request came through a read-only socket.
    pub(crate) fn is_for_discovery(self) -> bool {
        matches!(self.caller, EngineCaller::ReadOnlySocket)
    }

    /// Returns whether the policy table also allows this request's caller to use `route`.
    pub(crate) fn includes(self, route: &Route) -> bool {
        decide_engine(route.name(), self.caller).is_some()
    }
}

fn login_of(peer: &PeerInfo) -> Option<Login> {
    match peer {
        PeerInfo::User { login, .. } => Some(*login),
        _ => None,
    }
}

pub(crate) fn unknown_user() -> ApiError {
    ApiError::new(StatusCode::UNAUTHORIZED, Denied::UnknownUser)
}

/// Asks the leader whether the peer is still a valid user. This manager's copy of the cluster state
/// may be stale, and may still contain a user who has been removed.
pub(crate) async fn confirm(manager: &LocalManager, peer: &PeerInfo) -> tonic::Result<()> {
    let mut users = UsersClient::new(manager.channel(peer.clone()));
    let asked = Box::pin(users.who_am_i(WhoAmIRequest {}));
    match tokio::time::timeout(CONFIRMATION_TIMEOUT, asked).await {
        Ok(Ok(user)) if !user.get_ref().name.is_empty() => Ok(()),
        Ok(Err(status)) if status.code() == Code::Unauthenticated => Err(status),
        _ => Err(Status::unavailable(UNCONFIRMED)),
    }
}

/// Authorizes a request, and returns its permissions. `request` is not modified: it is borrowed
/// mutably because its body is not `Sync`, so a shared borrow would make the future not `Send`.
pub(crate) async fn admit(
    phase: &Phase,
    (peer, access): (&PeerInfo, Access),
    route: &Route,
    request: &mut Request,
) -> Result<Grant> {
    if login_of(peer).is_none() {
        let caller = match access {
            Access::ReadOnly => EngineCaller::ReadOnlySocket,
            Access::Engine | Access::Cluster => EngineCaller::Socket,
        };
        let refusal = || ApiError::new(StatusCode::FORBIDDEN, READ_ONLY);
        let reach = decide_engine(route.name(), caller).ok_or_else(refusal)?;
        return Ok(Grant { caller, reach });
    }

    let Phase::Active(node) = phase else {
        return Err(unknown_user());
    };
    let manager = node.manager().ok_or_else(unknown_user)?;
    let grant = admit_user(&manager, peer, route, request)?;
    if grant.reach == Reach::Cluster {
        return Ok(grant);
    }

    // The user is an admin, whose request may go to a Docker Engine. The engine does no
    // authentication, so nothing later would stop an admin whose removal this manager has missed.
    // The leader must therefore confirm the user first. If the leader is unreachable, the user gets
    // only the permissions of a viewer.
    let caller = EngineCaller::User(Role::Viewer);
    let fallback = decide_engine(route.name(), caller).map(|reach| Grant { caller, reach });
    if let Some(fallback) = fallback
        && !manager.knows_leader()
    {
        return Ok(fallback);
    }
    match confirm(&manager, peer).await {
        Ok(()) => Ok(grant),
        Err(status) if status.code() == Code::Unauthenticated => Err(unknown_user()),
        Err(status) => fallback.ok_or_else(|| ApiError::unavailable(status.message())),
    }
}

/// Authorizes a user by the role in this manager's copy of the cluster state, and writes the audit
/// log.
fn admit_user(
    manager: &LocalManager,
    peer: &PeerInfo,
    route: &Route,
    request: &Request,
) -> Result<Grant> {
    let PeerInfo::User { login, addr, .. } = peer else {
        return Err(unknown_user());
    };
    let user = manager.authenticate(*login).ok_or_else(unknown_user)?;

    let who = format!("user:{}", user.annotations.name);
    let from = addr.to_string();
    let method = request.method();
    let path = request.uri().path();
    let call = format!("{method} {}", &path[..path.floor_char_boundary(PATH_BYTES_MAX)]);

    let caller = EngineCaller::User(user.role);
    let Some(reach) = decide_engine(route.name(), caller) else {
        let reason = format!("{} may not use {call}", CallerKind::User(user.role));
        let outcome = "PermissionDenied";
        tracing::warn!(target: AUDIT_TARGET, who, from, call, outcome, "refusal");
        return Err(ApiError::new(StatusCode::FORBIDDEN, reason));
    };

    // Log requests that may change something. A `Route::Change` is skipped, because it becomes a
    // control API call, which the manager's authorization layer logs with its outcome.
    if ![Method::GET, Method::HEAD].contains(method) && !matches!(route, Route::Change(_)) {
        tracing::info!(target: AUDIT_TARGET, who, from, call, "request");
    }
    Ok(Grant { caller, reach })
}
