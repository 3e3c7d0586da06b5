//! The routes of a service.

use std::collections::BTreeMap;

pub use docker_json::order::starts_first_by_default;
use types::route::Route;
use wire::api::ServiceSpec;

use super::error::{Result, SpecError};
use crate::flags::lists::{Edits, List};
use crate::flags::policy::{Policies, Policy};

/// Removes and adds routes. A new route replaces one with the same host and path.
pub(super) fn edit(routes: &mut BTreeMap<String, Route>, edits: &Edits) -> Result<()> {
    // The leader derives these from Traefik's labels again.
    routes.retain(|_, route| route.router.is_none());
    for text in edits.removed(List::Route) {
        // `route ls` shows the scheme and the rule of a route in a form that is not a route.
        if routes.values().any(|route| route.address() == *text) {
            routes.retain(|_, route| route.address() != *text);
            continue;
        }
        // A removal needs no port, but the parser does, so retry with a placeholder.
        let given = text.parse::<Route>().or_else(|_| format!("{text}:1").parse());
        let address = given.map_err(|why| SpecError::flag("route-rm", text, why))?.address();
        routes.retain(|_, route| route.address() != address);
    }
    let mut added = Vec::new();
    for text in edits.added(List::Route) {
        let invalid = |why: String| SpecError::flag(&edits.flag(List::Route), text, why);
        let mut route = ingress_routes::middleware::read_route(text).map_err(invalid)?;
        // A route that is copied from `service inspect` becomes the user's own.
        route.router = None;
        let address = route.address();
        if added.contains(&address) {
            return Err(invalid(format!("the route {address} is given twice")));
        }
        let is_replaced = |other: &Route| {
            other.address() == address
                || (other.collides_with(&route) && !added.contains(&other.address()))
        };
        routes.retain(|_, other| !is_replaced(other));
        routes.insert(address.clone(), route);
        added.push(address);
    }
    Ok(())
}

/// Makes a new service with routes update start-first, unless an order was given, or two of its
/// tasks may be unable to run side by side.
pub fn default_order(spec: &mut ServiceSpec, policies: &Policies) {
    if policies.update.order.is_some() || !starts_first_by_default(spec) {
        return;
    }
    let start_first = Policy { order: Some("start-first".to_owned()), ..Policy::default() };
    start_first.apply(&mut spec.update);
    if policies.rollback.order.is_none() {
        start_first.apply(&mut spec.rollback);
    }
}
