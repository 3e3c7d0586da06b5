//! The names of overlay networks in a Docker Engine.

use types::{Network, NetworkId};

/// The length of a short ID, as Docker prints it.
pub const SHORT_ID_LEN: usize = 12;

/// Returns the engine's name for an overlay network, for a task of `service`. It includes the ID,
/// because the engine may have a local network of the same name.
///
/// The engine resolves the host names on its networks before it queries the cluster. A service that
/// sets a host name therefore gets a separate engine network.
pub fn engine_network_name(network: &Network, service: &str, has_hostname: bool) -> String {
    let name = &network.spec.annotations.name;
    let id = network.id.to_string();
    let shared = format!("{name}.{id:.SHORT_ID_LEN$}");
    if has_hostname { format!("{shared}.{service}") } else { shared }
}

/// The suffix of the names from [`attached_network_name`].
pub const ATTACHED_SUFFIX: &str = ".attached";

/// Returns the engine's name for an overlay network, for standalone containers. They get a separate
/// engine network, so that the engine does not resolve their names for tasks.
pub fn attached_network_name(network: &Network) -> String {
    let name = &network.spec.annotations.name;
    format!("{name}.{}{ATTACHED_SUFFIX}", network.id)
}

/// Parses a name from [`attached_network_name`] into the network's name and ID.
pub fn read_attached_network_name(of_engine: &str) -> Option<(&str, NetworkId)> {
    let (name, id) = of_engine.strip_suffix(ATTACHED_SUFFIX)?.rsplit_once('.')?;
    Some((name, id.parse().ok()?))
}
