//! The HTTP ingress: its settings, and the routes that a service may have.
//!
//! A route is checked by `routes` when its service is written, or derived from labels by `traefik`.
//! `served` adjusts the stored routes so that no task loses its protection, and [`table`] turns
//! them into each node's routing table. Nodes answer with a [`report`]. See `design/ingress.md`.

pub mod address;
pub(crate) mod auth_service;
mod certificate_secrets;
pub mod certificates;
pub mod console;
pub mod credentials;
pub(crate) mod delivery;
pub mod dns;
pub mod maintenance;
mod protection;
pub(crate) mod route_files;
mod routes;
pub(crate) mod rule_keys;
mod served;
mod server_urls;
mod settings;
pub mod status;
pub mod table;
pub(crate) mod task_routes;
#[cfg(test)]
mod tests;
pub(crate) mod traefik;
mod traefik_catalog;
pub(crate) mod traefik_specs;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use cluster_state::{Action, Draft, State};
use types::ingress::Proxy;
use types::route::{ANY_HOST, Route, Scheme};
use types::{NodeId, Service};
use wire::swarm::v1 as pb;

pub use self::auth_service::check::check_new_service;
use self::certificate_secrets::{
    Untimely, check_certificate, check_replacement, examine_secret, secret_name,
};
pub(crate) use self::certificate_secrets::{check_new_secret, names_local_ca, users};
pub(crate) use self::routes::{check, missing, warnings};
pub(crate) use self::settings::stop_orders;
pub use self::settings::{disable, enable, keep_external_account};
pub use self::traefik_specs::has_traefik_labels;
use crate::crud;
use crate::error::ControlError;

type Result<T> = std::result::Result<T, ControlError>;

/// Limits of the problems that are stored for one proxy.
const PROBLEMS_MAX: usize = 16;
const PROBLEM_CHARS_MAX: usize = 400;

/// How far the clock of a certificate's issuer may be ahead.
const CLOCK_SKEW_MAX: Duration = Duration::from_secs(60);

fn invalid<T>(text: String) -> Result<T> {
    Err(ControlError::Argument(text))
}

/// All routes of the cluster, each with its service.
pub(crate) fn all_routes(state: &State) -> impl Iterator<Item = (&Arc<Service>, &Route)> {
    let services = state.services().iter();
    services
        .flat_map(|service| service.spec.options.routes.values().map(move |route| (service, route)))
}

/// Returns the routed hosts, each with the name of its certificate secret, if it has one.
fn hosts(state: &State) -> BTreeMap<&str, Option<&str>> {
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
fn plain_hosts(state: &State) -> BTreeSet<&str> {
    let of_scheme = |is_plain: bool| -> BTreeSet<_> {
        let routes =
            all_routes(state).filter(|(_, route)| (route.scheme == Scheme::Http) == is_plain);
        routes.map(|(_, route)| route.host.as_str()).collect()
    };
    &of_scheme(true) - &of_scheme(false)
}

/// Shortens a text from outside the managers, and removes its control characters.
fn printable(text: &str) -> String {
    let kept = text.chars().filter(|c| !c.is_control());
    kept.take(PROBLEM_CHARS_MAX).collect()
}

/// Stores a node's report about its proxy.
pub fn report(draft: &mut Draft, node: NodeId, report: pb::ProxyReport) -> Result<()> {
    let is_digest = report.fingerprint.len() <= 64;
    let (Ok(address), true) = (report.address.parse(), is_digest) else {
        return invalid("the report has an invalid address or fingerprint".to_owned());
    };
    if draft.state().enabled_ingress().is_none() || !draft.state().nodes().contains(node) {
        return Err(ControlError::Precondition("this node is to run no proxy".to_owned()));
    }

    let old = draft.state().proxies().get(node).cloned();
    let new = Proxy {
        id: node,
        meta: old.as_ref().map(|old| old.meta).unwrap_or_default(),
        address,
        fingerprint: report.fingerprint,
        problems: report.problems.iter().take(PROBLEMS_MAX).map(|text| printable(text)).collect(),
        addresses: self::address::read_reports(draft.state(), report.addresses),
    };

    match old {
        None => crud::run(draft, Action::Create(new.into())),
        Some(old) if *old == new => Ok(()),
        Some(_) => crud::run(draft, Action::Update(new.into())),
    }
}
