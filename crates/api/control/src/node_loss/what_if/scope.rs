//! The services that a project needs, also those of other projects.

use std::collections::BTreeSet;

use cluster_state::State;
use control_base::stacks::stack_label;
use ingress_rules::auth_service::{self, Resolver};

/// A route, and the services without which it fails.
pub(super) struct RouteNeeds {
    pub(super) address: String,
    /// The service that has the route.
    pub(super) service: String,
    /// Whether requests go to that service's tasks.
    pub(super) has_tasks: bool,
    /// The services that the proxy asks before it answers.
    pub(super) logins: Vec<String>,
}

/// Returns the routes that the ingress serves.
pub(super) fn routes(state: &State) -> Vec<RouteNeeds> {
    if state.enabled_ingress().is_none() {
        return Vec::new();
    }

    let resolver = Resolver::new(state);
    ingress_rules::all_routes(state)
        .map(|(service, route)| {
            let logins = resolver.logins(auth_service::Scope::of(service), route);
            RouteNeeds {
                address: route.address(),
                service: service.spec.annotations.name.clone(),
                has_tasks: route.has_tasks(),
                logins: logins.into_values().collect(),
            }
        })
        .collect()
}

/// The services that a prediction is about.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum Scope {
    Cluster,
    /// The services of a project, their login services, and all that these depend on.
    Project(BTreeSet<String>),
}

impl Scope {
    /// An empty name stands for the whole cluster.
    pub(super) fn of(state: &State, stack: &str, routes: &[RouteNeeds]) -> Self {
        if stack.is_empty() {
            return Self::Cluster;
        }

        let own = state.services().iter().filter(|service| stack_label(&service.spec) == stack);
        let mut unvisited: Vec<_> =
            own.map(|service| service.spec.annotations.name.as_str()).collect();
        let mut names = BTreeSet::new();
        while let Some(name) = unvisited.pop() {
            if !names.insert(name.to_owned()) {
                continue;
            }

            for service in state.services().by_name(name) {
                let dependencies = &service.spec.options.depends_on;
                unvisited.extend(dependencies.iter().map(|needed| needed.service.as_str()));
            }
            for route in routes.iter().filter(|route| route.service == name) {
                unvisited.extend(route.logins.iter().map(String::as_str));
            }
        }
        Self::Project(names)
    }

    pub(super) fn contains(&self, service: &str) -> bool {
        match self {
            Self::Cluster => true,
            Self::Project(names) => names.contains(service),
        }
    }
}
