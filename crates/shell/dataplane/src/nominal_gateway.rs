//! Removes the default route that a container gets only so that its engine forwards DNS queries.
//!
//! Some engines forward no query of a container without a gateway, not even to the cluster's DNS
//! server. A task that has only internal networks therefore names a *nominal gateway*
//! ([`crate::GATEWAY_OPTION`]): its network's own, from which no route leads on. The engine adds a
//! route with it, and never looks at that route again. See `design/networks.md`.

use std::net::Ipv4Addr;

use crate::namespace::{CommandError, Namespace, Tool};

/// Removes the route through a nominal gateway from the container of a process, if it has one.
/// Until then, [`crate::address_of`] would take the container for reachable from the node.
///
/// # Errors
/// If the container still runs, and may still have the route.
pub async fn remove_nominal_gateway(pid: i32, gateway: Ipv4Addr) -> Result<(), CommandError> {
    let remove = move || {
        Tool::Ip.run(&["-4", "route", "flush", "exact", "0.0.0.0/0", "via", &gateway.to_string()])
    };
    Namespace::in_container(pid, remove).await.map(drop)
}
