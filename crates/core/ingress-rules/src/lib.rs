//! The leader's rules for the HTTP ingress: logins, certificates, and what each node serves.
//!
//! The crate `admission` checks the routes of a spec, or derives them from labels. [`served`]
//! adjusts the stored routes so that no task loses its protection, and [`table`] turns them into
//! each node's routing table. See `design/ingress.md`.

pub mod auth_service;
pub mod certificate_secrets;
pub mod certificates;
pub mod console;
pub mod credentials;
pub mod delivery;
pub mod maintenance;
mod protection;
pub mod reach;
pub mod route_files;
pub mod rule_keys;
pub mod served;
pub mod server_urls;
pub mod table;
pub mod task_routes;
#[cfg(test)]
mod tests;
pub mod traefik_catalog;
pub mod traefik_specs;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use cluster_state::State;
use control_base::ControlError;
use types::Service;
use types::route::{ANY_HOST, Route, Scheme};

use self::certificate_secrets::secret_name;

type Result<T> = std::result::Result<T, ControlError>;

fn invalid<T>(text: String) -> Result<T> {
    Err(ControlError::Argument(text))
}

/// How far the clock of a certificate's issuer may be ahead.
pub const CLOCK_SKEW_MAX: Duration = Duration::from_secs(60);

/// All routes of the cluster, each with its service.
pub fn all_routes(state: &State) -> impl Iterator<Item = (&Arc<Service>, &Route)> {
    let services = state.services().iter();
    services
        .flat_map(|service| service.spec.options.routes.values().map(move |route| (service, route)))
}

/// Returns the routed hosts, each with the name of its certificate secret, if it has one.
pub fn hosts(state: &State) -> BTreeMap<&str, Option<&str>> {
    let mut hosts = BTreeMap::new();
    for (_, route) in all_routes(state).filter(|(_, route)| route.host != ANY_HOST) {
        let secret: &mut Option<&str> = hosts.entry(route.host.as_str()).or_default();
        *secret = secret.or(secret_name(state, &route.certificate));
    }

    if let Some(console) = console::published(state) {
        hosts.insert(&console.host, secret_name(state, &console.certificate));
    }
    hosts
}

/// Returns the routed hosts that are served over plain HTTP only, and so need no certificate.
pub fn plain_hosts(state: &State) -> BTreeSet<&str> {
    let of_scheme = |is_plain: bool| -> BTreeSet<_> {
        let routes =
            all_routes(state).filter(|(_, route)| (route.scheme == Scheme::Http) == is_plain);
        routes.map(|(_, route)| route.host.as_str()).collect()
    };
    &of_scheme(true) - &of_scheme(false)
}
