//! Checks the routes and the ports of a service, and warns of those that are probably mistakes.

use cluster_state::State;
use control_base::error::ControlError;
use ingress_routes::{Overlap, middleware};
use ingress_rules::auth_service::{Resolver, Scope};
use ingress_rules::certificate_secrets::check_certificate;
use ingress_rules::{all_routes, console, route_files, server_urls};
use types::ingress::IngressSettings;
use types::route::Route;
use types::service::{PortConfig, Protocol, PublishMode};
use types::{ServiceId, ServiceSpec};

use super::{Result, invalid, traefik};

/// Maximum number of routes of one service.
pub(super) const ROUTES_MAX: usize = 100;

/// Refuses a spec whose routes cannot work, or that publishes a port of the ingress.
pub fn check(state: &State, id: Option<ServiceId>, spec: &ServiceSpec) -> Result<()> {
    check_ports(state, spec)?;
    let own: Vec<_> = spec.options.routes.values().collect();
    if own.len() > ROUTES_MAX {
        return invalid(format!("a service can have {ROUTES_MAX} routes"));
    }
    for (at, route) in own.iter().enumerate() {
        let address = route.address();
        let is_same = |other: &&Route| other.collides_with(route) || other.address() == address;
        if own[..at].iter().any(is_same) {
            return invalid(format!("route {address} is given twice"));
        }
        check_route(state, id, spec, route)?;
        let checked = middleware::check(route);
        checked
            .and_then(|()| route_files::check(state, spec, route))
            .and_then(|()| check_certificate(state, id, spec, route))
            .or_else(|why| invalid(format!("route {address}: {why}")))?;
    }
    Ok(())
}

/// Refuses a route that its service cannot serve, or whose requests belong to another.
pub(super) fn check_route(
    state: &State,
    id: Option<ServiceId>,
    spec: &ServiceSpec,
    route: &Route,
) -> Result<()> {
    let is_internal = |target: &str| {
        let network = state.attached_network(target);
        network.is_some_and(|network| network.spec.internal && !network.spec.is_sealed())
    };
    let networks = spec.attachments();
    if !networks.is_empty() && networks.iter().all(|network| is_internal(&network.target)) {
        return invalid("a service with routes needs a network that is not internal".to_owned());
    }
    console::check_route(state, route)?;
    server_urls::check(state, route)?;

    let is_shared = |other: &Route| route.weight.is_some() && other.weight.is_some();
    // Every router has a priority, by which it would silently take all requests of a plain route.
    let is_shadowed = |other: &Route| {
        route.router.is_some() != other.router.is_some()
            && (&route.host, &route.path, &route.rule) == (&other.host, &other.path, &other.rule)
            && route.scheme.overlaps(other.scheme)
    };
    let mut others = all_routes(state).filter(|(service, _)| Some(service.id) != id);
    match others.find(|(_, o)| (o.collides_with(route) && !is_shared(o)) || is_shadowed(o)) {
        Some((service, _)) => Err(ControlError::Precondition(format!(
            "route {} belongs to service {:?}\nhint: to share it, give both routes a weight",
            route.address(),
            service.spec.annotations.name
        ))),
        None => Ok(()),
    }
}

/// Returns a port of a service that an entry node may need for its proxy. A port in host mode is
/// free if the constraints keep the service off all entry nodes.
pub fn contested_port(
    state: &State,
    settings: &IngressSettings,
    spec: &ServiceSpec,
) -> Option<u32> {
    let taken = [settings.http_port, settings.https_port].map(u32::from);
    let placement = spec.task.placement.as_ref();
    let constraints = placement.map_or(&[][..], |placement| &placement.constraints);
    let is_apart = || {
        let mut nodes = state.nodes().iter().filter(|node| !node.is_witness());
        !settings.constraints.is_empty()
            && !constraints.is_empty()
            && !nodes.any(|node| {
                constraint::check_all(&settings.constraints, node)
                    && constraint::check_all(constraints, node)
            })
    };
    let is_contested = |port: &&PortConfig| {
        port.protocol == Protocol::Tcp
            && taken.contains(&port.published_port)
            && !(port.publish_mode == PublishMode::Host && is_apart())
    };
    let mut ports = spec.endpoint.iter().flat_map(|endpoint| &endpoint.ports);
    ports.find(is_contested).map(|port| port.published_port)
}

fn check_ports(state: &State, spec: &ServiceSpec) -> Result<()> {
    let ingress = state.enabled_ingress();
    match ingress.and_then(|ingress| contested_port(state, &ingress.settings, spec)) {
        Some(port) => Err(ControlError::Precondition(format!(
            "port {port} belongs to the ingress\nhint: give the service a route instead, or \
             publish the port in host mode with a constraint that excludes the entry nodes"
        ))),
        None => Ok(()),
    }
}

/// Describes how an open route reaches the paths of a protected one under another address.
fn describe_overlap(overlap: Overlap, protected: &Route) -> String {
    let consequence = match overlap {
        Overlap::Served => "",
        Overlap::PartlyRefused => ", so its requests for the protected paths get status 400",
        Overlap::Refused => ", so its requests get status 400; give it a protection of its own",
    };
    format!("reaches the same port as {} without its protection{consequence}", protected.address())
}

/// Returns why a route is closed, if it only leads around the protection of another.
pub fn bypass_problem(spec: &ServiceSpec, route: &Route) -> Option<String> {
    let is_bypassed = |other: &&Route| Overlap::between(route, other) == Some(Overlap::Refused);
    let protected = spec.options.routes.values().find(is_bypassed)?;
    Some(format!("it {}", describe_overlap(Overlap::Refused, protected)))
}

/// Returns the warnings about a service's routes.
pub fn warnings(state: &State, id: Option<ServiceId>, spec: &ServiceSpec) -> Vec<String> {
    let (mut all, routes) = (traefik::warnings(state, id, spec), &spec.options.routes);
    if !routes.is_empty() && state.enabled_ingress().is_none() {
        all.push("routes have no effect until you run `swarmctl ingress enable`".to_owned());
    }
    for route in routes.values() {
        let address = route.address();
        let overlap = routes
            .values()
            .filter_map(|other| Some((Overlap::between(route, other)?, other)))
            .max_by_key(|(overlap, _)| *overlap);
        if let Some((overlap, protected)) = overlap {
            all.push(format!("route {address} {}", describe_overlap(overlap, protected)));
        }

        if middleware::has_false_denial(route) {
            all.push(format!(
                "route {address} refuses all requests, because deny in a label ignores its value"
            ));
        }

        let mut others = all_routes(state).filter(|(service, _)| Some(service.id) != id);
        let differs = |other: &Route| other.middlewares != route.middlewares;
        if let Some((other, _)) = others.find(|(_, o)| o.collides_with(route) && differs(o)) {
            all.push(format!(
                "service {:?} shares route {address} with other middleware; only one of the two \
                 lists is used",
                other.spec.annotations.name
            ));
        }
    }
    all
}

/// Returns what a service's routes lack at the moment, which a later service may still provide.
pub fn missing(state: &State, id: Option<ServiceId>, spec: &ServiceSpec) -> Vec<String> {
    let resolver = Resolver::new(state);
    let problems = spec.options.routes.values().filter_map(|route| {
        let problem = problem(&resolver, Scope { id, spec }, route)?;
        Some(format!("route {}: {problem}", route.address()))
    });
    problems.chain(resolver.warnings(Scope { id, spec })).collect()
}

/// Returns why a route refuses all requests, or may ask the wrong login service.
pub fn problem(resolver: &Resolver<'_>, user: Scope<'_>, route: &Route) -> Option<String> {
    ingress_traefik::refusal_of(route)
        .map(|refusal| refusal.to_string())
        .or_else(|| resolver.problem(user, route))
        .or_else(|| resolver.doubt(user, route))
}
