//! Serves 0.7.0: what its leaders must be told about this agent.

use wire::swarm::v1::WatchNetworksRequest;

/// Returns the request for the node's networks. Without its flags, a leader of 0.7.0 would leave
/// out encrypted networks, and would stop tasks before this node has confirmed their removal.
pub(crate) fn watch_networks_request() -> WatchNetworksRequest {
    WatchNetworksRequest { knows_encryption: true, confirms: true }
}
