//! The routes of the web console.
//!
//! The console makes RPCs on behalf of the logged-in user, so the policy table for RPCs decides
//! what is allowed. This table maps each route to its RPC, so that the console can hide what the
//! user may not do.

use crate::table::{Row, row};

const READ: &str = "/swarm.v1.Overview/Get";
const EVENTS: &str = "/swarm.v1.Events/Watch";
const LOGS: &str = "/docker.swarmkit.v1.Logs/SubscribeLogs";
const SERVICE: &str = "/docker.swarmkit.v1.Control/UpdateService";
const NODE: &str = "/docker.swarmkit.v1.Control/UpdateNode";

/// Every route that needs a login, with the RPC that it exists for.
pub const CONSOLE_TABLE: &[(&str, &str)] = &[
    ("/", READ),
    ("/overview", READ),
    ("/stacks", READ),
    ("/stack", READ),
    ("/services", READ),
    ("/service", READ),
    ("/task", READ),
    ("/nodes", READ),
    ("/node", READ),
    ("/networks", "/docker.swarmkit.v1.Control/ListNetworks"),
    ("/volumes", "/swarm.v1.Volumes/List"),
    ("/routes", "/swarm.v1.Ingress/ListRoutes"),
    ("/events", EVENTS),
    ("/changes", EVENTS),
    ("/logs/service", LOGS),
    ("/logs/task", LOGS),
    ("/service/scale", SERVICE),
    ("/service/restart", SERVICE),
    ("/service/rollback", SERVICE),
    ("/service/promote", "/swarm.v1.Scaling/Promote"),
    ("/volume/backup", "/swarm.v1.Backups/Start"),
    ("/node/drain", NODE),
    ("/node/activate", NODE),
];

/// Returns the policy row of a route's RPC. The console does not serve a route that has no row.
#[must_use]
pub fn console_row(path: &str) -> Option<&'static Row> {
    let (_, method) = CONSOLE_TABLE.iter().find(|(known, _)| *known == path)?;
    row(method)
}
