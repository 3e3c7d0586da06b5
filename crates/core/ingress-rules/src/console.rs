//! The web console as a route of the ingress. No service may share the console's host name, because
//! browsers would send the users' session cookies to that service too.

use std::net::IpAddr;

use cluster_state::{Action, Draft, State};
use control_base::crud;
use control_base::error::ControlError;
use types::access::User;
use types::ingress::{Console, Ingress};
use types::route::Route;
use types::{NodeId, NodeRole, NodeState};

use super::{Result, all_routes, invalid};
use crate::certificate_secrets::check_replacement;

/// The service name of the console in lists and metrics.
pub const NAME: &str = "console";

/// Returns where the console is published, even if the ingress is disabled.
pub fn published(state: &State) -> Option<&Console> {
    state.ingress()?.console.as_ref()
}

/// Returns the console's URL without a trailing slash.
pub fn url(state: &State) -> Option<String> {
    let host = &published(state)?.host;
    Some(match state.ingress()?.settings.https_port {
        443 => format!("https://{host}"),
        port => format!("https://{host}:{port}"),
    })
}

/// Returns the managers that serve the console.
pub fn servers(state: &State) -> impl Iterator<Item = NodeId> {
    state
        .proxies()
        .iter()
        .filter_map(|proxy| state.nodes().get(proxy.id))
        .filter(|node| node.role == NodeRole::Manager && node.status.state != NodeState::Down)
        .map(|node| node.id)
}

/// Publishes the console, or withdraws it. Returns its URL, which is empty if it has none.
pub fn publish(draft: &mut Draft, wanted: Option<Console>) -> Result<String> {
    let state = draft.state();
    let console = wanted.map(|wanted| validate_console(state, wanted)).transpose()?;
    let Some(old) = state.ingress().filter(|old| old.console != console).cloned() else {
        return Ok(url(state).unwrap_or_default());
    };

    // Revoke all logins when the host changes. Browsers would send their session cookies to any
    // service that later takes over the old host.
    if old.console.as_ref().map(|old| &old.host) != console.as_ref().map(|new| &new.host) {
        revoke_logins(draft)?;
    }

    let ingress = Ingress { console, ..Ingress::clone(&old) };
    crud::run(draft, Action::Update(ingress.into()))?;
    Ok(url(draft.state()).unwrap_or_default())
}

fn validate_console(state: &State, mut console: Console) -> Result<Console> {
    console.host.make_ascii_lowercase();
    let host = &console.host;
    // Validate the host with the parser of routes. The port is only a placeholder.
    let route = format!("host={host},port=1").parse::<Route>();
    if !route.is_ok_and(|route| route.host == *host) || host.starts_with('*') {
        return invalid(format!("{host:?} is not a host name"));
    }

    // Browsers send even secure cookies to every plain HTTP port of a loopback host.
    if host.parse::<IpAddr>().is_ok() || host.rsplit('.').next() == Some("localhost") {
        return invalid(format!(
            "a task that publishes a port on {host} could receive the logins of the console; \
             choose a name such as console.internal"
        ));
    }

    let refuse = |text: String| Err(ControlError::Precondition(text));
    if state.enabled_ingress().is_none() {
        return refuse("the console needs the ingress\nhint: run `swarmctl ingress enable`".into());
    }
    if let Some((service, _)) = all_routes(state).find(|(_, route)| route.host == *host) {
        return refuse(format!(
            "service {:?} has a route for {host}; the console needs a host of its own",
            service.spec.annotations.name
        ));
    }

    if let Some(name) = &console.certificate {
        check_replacement(state, name, host).or_else(invalid)?;
    }
    Ok(console)
}

/// Refuses a route of a service for the host of the console.
pub fn check_route(state: &State, route: &Route) -> Result<()> {
    if published(state).is_some_and(|console| console.host == route.host) {
        Err(ControlError::Precondition(format!("host {} belongs to the web console", route.host)))
    } else {
        Ok(())
    }
}

/// Rejects the removal of the secret that holds the console's certificate.
pub fn check_removal(state: &State, secret: &str) -> Result<()> {
    let certificate = published(state).and_then(|console| console.certificate.as_deref());
    if certificate.is_some_and(|name| name.eq_ignore_ascii_case(secret)) {
        return Err(ControlError::Precondition(format!(
            "secret {secret} holds the certificate of the web console; publish it with another \
             one first"
        )));
    }
    Ok(())
}

/// Revokes the links and sessions of all users.
fn revoke_logins(draft: &mut Draft) -> Result<()> {
    for old in draft.state().clone().users().iter() {
        let mut user = User::clone(old);
        user.credentials.retain(|known| !known.kind.is_for_console());
        if user != **old {
            crud::run(draft, Action::Update(user.into()))?;
        }
    }
    Ok(())
}
