//! Fallbacks for older releases.

use types::route::{self, Route};
use types::service::LOCALHOST_PORT;
use types::settings::escaped::PREFIX as ESCAPE;
use types::{Labels, port_scope};

use crate::api;

/// Restores the routes of a request. `swarmctl` 0.2.0 mistakes a route for another tool's label,
/// and escapes it.
pub fn unescape_routes(labels: &mut Labels) {
    let is_escaped_route = |key: &String, value: &mut String| {
        key.strip_prefix(ESCAPE).is_some_and(|key| is_route(key, value))
    };
    for (key, value) in labels.extract_if(.., is_escaped_route).collect::<Vec<_>>() {
        labels.insert(key[ESCAPE.len()..].to_owned(), value);
    }
}

fn is_route(key: &str, value: &str) -> bool {
    key.starts_with(route::LABEL_PREFIX) && value.parse::<Route>().is_ok()
}

/// The ports that are not published on all addresses of all nodes.
#[derive(Default)]
pub(crate) struct RestrictedPorts {
    pub(crate) localhost: Vec<api::PortConfig>,
    pub(crate) scoped: Vec<api::PortConfig>,
}

/// Takes the restricted ports out of an endpoint, to send them in fields of their own. A node of an
/// older release does not know the restriction, and would publish them on all addresses.
pub(crate) fn take_restricted_ports(endpoint: &mut api::Endpoint) -> RestrictedPorts {
    let ports = &mut endpoint.ports;
    RestrictedPorts {
        localhost: ports.extract_if(.., |port| port.name == LOCALHOST_PORT).collect(),
        scoped: ports.extract_if(.., |port| port.name.starts_with(port_scope::PREFIX)).collect(),
    }
}
