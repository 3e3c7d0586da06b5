//! The problems that one manager observes, and that the cluster state does not show.

use std::net::SocketAddr;

use autoscale::FailingRoute;
use cluster_state::State;
use ingress_routes::Cause;
use types::NodeId;
use wire::swarm::v1::Problem;

use super::problem::problem;

/// The kind of the problem of a manager that cannot open the port for users.
pub const USER_PORT: &str = "user-port-closed";

/// Describes a manager that cannot listen on the address of the cluster's setting.
pub fn user_port(state: &State, manager: NodeId, address: SocketAddr, why: &str) -> Problem {
    let name = state.node_name(manager);
    let text = format!(
        "manager {name} cannot serve users on {address}: {why}\n\
         hint: free the port on {name}, or choose a different one with --user-port"
    );
    problem(USER_PORT, false, ("node", &name), &text)
}

/// Describes a route that keeps failing, unless the route or the ingress is gone.
pub fn route(state: &State, failing: &FailingRoute) -> Option<Problem> {
    let FailingRoute { route, cause, .. } = failing;
    let owner = state.services().get(failing.service)?;
    if ingress_rules::maintenance::of_service(state, owner).is_some() {
        return None;
    }

    let spec = &owner.spec;
    let mut routes = spec.options.routes.values();
    if state.enabled_ingress().is_none() || !routes.any(|own| own.address() == *route) {
        return None;
    }

    // All users can read problems.
    let route = &ingress_routes::rule::hide_keys(route);
    let service = &spec.annotations.name;
    let why = Cause::from_code(cause).map_or("it answers with server errors", Cause::describe);
    let text = format!(
        "route {route} keeps failing: {} of {} requests to service {service} failed: {why}\n\
         hint: {}",
        failing.counts.errors,
        failing.counts.responses,
        control::hint::logs(service)
    );
    Some(problem("route-failing", true, ("route", route), &text))
}

/// Describes a manager whose wall clock has jumped by this many seconds.
pub fn clock_jump(state: &State, manager: NodeId, seconds: i64) -> Problem {
    let name = state.node_name(manager);
    let direction = if seconds < 0 { "back" } else { "forward" };
    let text = format!(
        "the clock of manager {name} has jumped {direction} by {} seconds\n\
         hint: check its time synchronization; schedules and certificates depend on it",
        seconds.unsigned_abs()
    );
    problem("clock-jumped", false, ("node", &name), &text)
}
