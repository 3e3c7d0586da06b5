//! Holds the requests of users to the policy table, and names them in the audit log.

use control::access::Principal;
use docker_api::route::Route;
use docker_api::{ApiError, Result};
use http::{Method, StatusCode};
use manager::clock;
use node::AUDIT_TARGET;
use policy::{CallerKind, Denied};
use store::State;
use transport::PeerInfo;
use types::access::{Login, Role};

use crate::body::Request;
use crate::server::Phase;

/// Most bytes of a path in the audit log.
const PATH_BYTES_MAX: usize = 256;

fn login_of(peer: &PeerInfo) -> Option<Login> {
    match peer {
        PeerInfo::User { login, .. } => Some(*login),
        _ => None,
    }
}

fn unknown() -> ApiError {
    ApiError::new(StatusCode::UNAUTHORIZED, Denied::UnknownUser)
}

/// On whose behalf a state is read.
pub(crate) fn principal(state: &State, peer: &PeerInfo) -> Result<Principal> {
    Principal::of(state, login_of(peer), clock::now()).map_err(|_| unknown())
}

/// The role of the peer, if it may use the route. Whoever can open a local socket is an admin.
pub(crate) fn admit(
    phase: &Phase,
    peer: &PeerInfo,
    route: &Route,
    request: &Request,
) -> Result<Role> {
    let PeerInfo::User { login, addr, .. } = peer else {
        return Ok(Role::Admin);
    };
    let Phase::Active(node) = phase else {
        return Err(unknown());
    };
    let state = node.manager().ok_or_else(unknown)?.ledger.state();
    let user = state.user_of(*login, clock::now()).ok_or_else(unknown)?;
    let (who, from) = (format!("user:{}", user.annotations.name), addr.to_string());
    let (method, path) = (request.method(), request.uri().path());
    let call = format!(
        "{method} {}",
        &path[..path.floor_char_boundary(PATH_BYTES_MAX)]
    );
    if user.role < policy::engine_role(route.name()) {
        let reason = format!("{} may not use {call}", CallerKind::User(user.role));
        let outcome = "PermissionDenied";
        tracing::warn!(target: AUDIT_TARGET, who, from, call, outcome, "refusal");
        return Err(ApiError::new(StatusCode::FORBIDDEN, reason));
    }
    // The gate records its own calls, with their outcomes.
    if ![Method::GET, Method::HEAD].contains(method) && !matches!(route, Route::Change(_)) {
        tracing::info!(target: AUDIT_TARGET, who, from, call, "request");
    }
    Ok(user.role)
}
