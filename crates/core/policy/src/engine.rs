//! The authorization policy of the Docker Engine API: who may use each route, and whether the
//! request may be forwarded to a node's engine.

use types::access::Role;

/// Who sends a request to the Engine API.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum EngineCaller {
    /// Whoever can open a local socket that is not read-only.
    Socket,
    /// Whoever can open a read-only socket, such as a proxy that discovers services.
    ReadOnlySocket,
    /// A user with a certificate.
    User(Role),
}

/// What an allowed request may access.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Reach {
    /// The cluster state alone.
    Cluster,
    /// The cluster state and the engines of nodes. Access to an engine equals root on its node.
    Engines,
}

/// One route.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct EngineRow {
    /// Its name, as `docker_api::route::Route::name` gives it.
    pub route: &'static str,
    /// The weakest role that may use it.
    pub least_role: Role,
    /// Whether a read-only socket serves it.
    pub is_for_discovery: bool,
}

macro_rules! rows {
    ($($role:ident $is_for_discovery:literal: $($route:ident)+;)+) => {
        &[$($(
            EngineRow {
                route: stringify!($route),
                least_role: Role::$role,
                is_for_discovery: $is_for_discovery,
            },
        )+)+]
    };
}

/// Every route of the Engine API. A request that changes objects or reads logs is also checked
/// against the policy of the RPC that it results in.
pub const ENGINE_TABLE: &[EngineRow] = rows! {
    Viewer true: Ping Version Info Events ReadNodes ReadServices ReadTasks ReadNetworks;
    Viewer false: ReadSecrets ReadConfigs;
    Deployer false: Logs ChangeService ChangeSecret ChangeConfig CreateNetwork RemoveNetwork;
    Admin false:
        ChangeNode ChangeCluster ReadCluster UnlockKey Unlock Init Join Leave
        PruneNetworks ConnectNetwork CreateContainer ListContainers Container Exec Engine;
};

/// Authorizes one request. Returns `None` if the caller is denied or the route is not in the table.
#[must_use]
pub fn decide_engine(route: &str, caller: EngineCaller) -> Option<Reach> {
    let row = ENGINE_TABLE.iter().find(|row| row.route == route)?;
    match caller {
        EngineCaller::Socket | EngineCaller::User(Role::Admin) => Some(Reach::Engines),
        EngineCaller::ReadOnlySocket => row.is_for_discovery.then_some(Reach::Cluster),
        EngineCaller::User(role) => (row.least_role <= role).then_some(Reach::Cluster),
    }
}
