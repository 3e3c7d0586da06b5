//! The rows of the Engine API: which routes are open to users below admins.

use types::access::Role;

/// The least role of each route that is not for admins only. Whatever reaches a node's engine is
/// root there, and so is missing here. Changes also pass the row of their RPC.
pub const ENGINE_TABLE: &[(&str, Role)] = &[
    ("Ping", Role::Viewer),
    ("Version", Role::Viewer),
    ("Info", Role::Viewer),
    ("Events", Role::Viewer),
    ("List", Role::Viewer),
    ("Inspect", Role::Viewer),
    ("ListNetworks", Role::Viewer),
    ("InspectNetwork", Role::Viewer),
    ("Logs", Role::Deployer),
    ("ChangeService", Role::Deployer),
    ("ChangeSecret", Role::Deployer),
    ("ChangeConfig", Role::Deployer),
    ("CreateNetwork", Role::Deployer),
    ("RemoveNetwork", Role::Deployer),
];

/// The least role that may use a route of the Engine API.
#[must_use]
pub fn engine_role(route: &str) -> Role {
    let row = ENGINE_TABLE.iter().find(|(name, _)| *name == route);
    row.map_or(Role::Admin, |(_, role)| *role)
}
