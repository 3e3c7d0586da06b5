//! The status of the ingress and its routes.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use admission::routes;
use admission::traefik;
use autoscale::{ResponseCounts, RouteResponses};
use cluster_state::State;
use ingress_entry::eligibility::is_entry;
use ingress_routes::Cause;
use ingress_rules::auth_service::{Resolver, Scope};
use ingress_rules::certificate_secrets::{Untimely, examine_secret};
use ingress_rules::certificates::{Wish, row, source, wishes};
use ingress_rules::table::serving;
use ingress_rules::{all_routes, console, hosts, maintenance, reach, route_files};
use types::ingress::{Attempts, IngressSettings, IssuedCertificate};
use types::route::middleware::URL;
use types::route::{ANY_HOST, Route};
use types::{Capability, Node, NodeState, Service, ServiceId, Timestamp};
use wire::swarm::v1 as pb;

use super::dns;

/// A certificate from a secret is reported when it expires this soon.
const EXPIRY_NOTICE: Duration = Duration::from_secs(14 * 24 * 60 * 60);

/// The number of hosts without protection that a status names.
const UNPROTECTED_HOSTS_MAX: usize = 10;

fn node_state(state: &State, node: &Node) -> &'static str {
    if node.status.state == NodeState::Down {
        return "down";
    }

    match state.proxies().get(node.id) {
        Some(proxy) if proxy.problems.is_empty() => "ready",
        Some(_) => "failing",
        None if node.has(Capability::Routes) => "starting",
        None => "unsupported",
    }
}

/// The settings, and the proxy of each node.
pub fn ingress(state: &State) -> pb::IngressStatus {
    let defaults = IngressSettings { http_port: 80, https_port: 443, ..IngressSettings::default() };
    let unreached = &reach::unreached(state);
    let nodes = state.enabled_ingress().into_iter().flat_map(|ingress| {
        state.nodes().iter().filter(|node| !node.is_witness()).map(move |node| {
            let proxy = state.proxies().get(node.id);
            let mut problems = proxy.map(|proxy| proxy.problems.clone()).unwrap_or_default();

            // A failing proxy already explains why it is not reached. Any other stays "ready",
            // because it serves its own visitors.
            if let Some(found) = unreached.get(&node.id)
                && problems.is_empty()
            {
                problems.push(format!("{}; {}", found.describe(state), found.remedy(state)));
            }

            pb::ProxyStatus {
                node: state.node_name(node.id),
                entry: is_entry(ingress, node),
                state: node_state(state, node).to_owned(),
                problems,
            }
        })
    });

    let stored = state.ingress();
    let unprotected = super::address::status::unprotected_hosts(state);
    let named = unprotected.iter().take(UNPROTECTED_HOSTS_MAX);
    pb::IngressStatus {
        addresses: super::address::status::list(state),
        unprotected_hosts: named.map(|host| (*host).to_owned()).collect(),
        unprotected_count: u32::try_from(unprotected.len()).unwrap_or(u32::MAX),
        enabled: state.enabled_ingress().is_some(),
        settings: Some(stored.map_or(&defaults, |ingress| &ingress.settings).into()),
        local_ca: stored.map(|ingress| ingress.local_ca.clone()).unwrap_or_default(),
        nodes: nodes.collect(),
        dns_zones: dns::status(state),
        stacks_in_maintenance: stored
            .iter()
            .flat_map(|ingress| ingress.maintenance.keys())
            .cloned()
            .collect(),
    }
}

/// The certificate that the entry nodes serve for a host.
#[derive(Default)]
struct CertificateStatus {
    issuer: String,
    not_after: Timestamp,
    problem: String,
}

fn secret_certificate(state: &State, name: &str, host: &str, now: Timestamp) -> CertificateStatus {
    let (not_after, untimely) = match examine_secret(state, name, host, now) {
        Ok(examined) => examined,
        Err(problem) => {
            return CertificateStatus { problem, ..CertificateStatus::default() };
        }
    };

    let problem = match untimely {
        Some(Untimely::ExpiredAt(_)) => "the certificate has expired",
        Some(Untimely::NotBefore(_)) => "the certificate is not valid yet",
        None if not_after.since(now) < EXPIRY_NOTICE => "the certificate expires soon",
        None => "",
    };
    CertificateStatus { issuer: format!("secret {name}"), not_after, problem: problem.to_owned() }
}

fn automatic_certificate(
    state: &State,
    host: &str,
    wish: Wish,
    now: Timestamp,
) -> CertificateStatus {
    let row = row(state, host);
    let issued = row.and_then(|row| row.issued.as_ref());

    let failure = row.map(|row| &row.attempts).filter(|attempts| attempts.failures > 0);
    let no_issuer = state.ingress().and_then(|ingress| source(ingress, host, wish).err());
    let cause = no_issuer.map(str::to_owned).or_else(|| {
        let Attempts { error, next, .. } = failure?;
        Some(format!("{error}; next attempt at {:.19}Z", next.to_string()))
    });

    let issuer =
        issued.map_or("", |issued| if issued.directory.is_empty() { "local CA" } else { "ACME" });
    CertificateStatus {
        issuer: issuer.to_owned(),
        not_after: issued.map(|issued| issued.not_after).unwrap_or_default(),
        problem: problem(issued, cause, now),
    }
}

/// Describes the problem of an automatically issued certificate, or returns an empty string.
/// `cause` is the reason why the leader cannot obtain a new certificate, if one is known.
pub(super) fn problem(
    issued: Option<&IssuedCertificate>,
    cause: Option<String>,
    now: Timestamp,
) -> String {
    let Some(issued) = issued else {
        let none_yet = || "no certificate yet".to_owned();
        return cause.map_or_else(none_yet, |cause| format!("no certificate: {cause}"));
    };

    match (issued.not_after.since(now), cause) {
        (Duration::ZERO, cause) => {
            let cause = cause.unwrap_or_else(|| "it is being renewed".to_owned());
            format!("the certificate has expired: {cause}")
        }
        (_, Some(cause)) => format!("cannot renew the certificate: {cause}"),
        // Report an overdue renewal even if no attempt has failed. Without a quorum, there is no
        // leader to attempt one.
        (left, None) if left < issued.not_after.since(issued.at) / 6 => {
            "the certificate expires soon, and has not been renewed".to_owned()
        }
        (_, None) => String::new(),
    }
}

/// Describes the certificates and DNS records of the routed hosts.
struct Hosts<'a> {
    state: &'a State,
    now: Timestamp,
    /// All hosts, each with the name of its certificate secret, if it has one.
    secrets: BTreeMap<&'a str, Option<&'a str>>,
    wishes: BTreeMap<&'a str, Wish>,
    without_https: BTreeSet<&'a str>,
}

impl<'a> Hosts<'a> {
    fn new(state: &'a State, now: Timestamp) -> Self {
        Self {
            state,
            now,
            secrets: hosts(state),
            wishes: wishes(state),
            without_https: ingress_rules::plain_hosts(state),
        }
    }

    /// Returns the fields that all routes of a host share.
    fn status(&self, host: &str) -> pb::RouteStatus {
        let ingress = self.state.enabled_ingress();
        let mut certificate = self.served_certificate(host);
        if ingress.is_none() {
            "the ingress is disabled".clone_into(&mut certificate.problem);
        }

        let managed = ingress.and_then(|ingress| ingress.managed_name(host));
        let addresses = managed.into_iter().flat_map(|name| &name.addresses);
        pb::RouteStatus {
            dns_addresses: addresses.map(ToString::to_string).collect(),
            issuer: certificate.issuer,
            not_after_ns: certificate.not_after.0,
            problem: certificate.problem,
            ..pb::RouteStatus::default()
        }
    }

    fn served_certificate(&self, host: &str) -> CertificateStatus {
        let certificate = if host == ANY_HOST || self.without_https.contains(host) {
            CertificateStatus::default()
        } else {
            self.own_certificate(host)
        };
        if !certificate.issuer.is_empty() {
            return certificate;
        }

        // A host without a certificate of its own is served with that of a wildcard.
        ingress_routes::wildcard_of(host)
            .filter(|wildcard| self.secrets.contains_key(wildcard.as_str()))
            .map(|wildcard| self.own_certificate(&wildcard))
            .filter(|fallback| !fallback.issuer.is_empty())
            .unwrap_or(certificate)
    }

    fn own_certificate(&self, host: &str) -> CertificateStatus {
        if let Some(name) = self.secrets.get(host).copied().flatten() {
            return secret_certificate(self.state, name, host, self.now);
        }
        let wish = self.wishes.get(host).copied().unwrap_or_default();
        automatic_certificate(self.state, host, wish, self.now)
    }
}

fn of_route(
    state: &State,
    (service, route): (&Service, &Route),
    recent: RouteResponses,
    of_host: pb::RouteStatus,
) -> pb::RouteStatus {
    let ResponseCounts { responses, errors } = recent.counts;
    let port = route.has_tasks().then(|| format!(":{}", route.port));

    let notice = maintenance::keys(state, service);
    let keys =
        notice.iter().chain(&route.middlewares).map(|(key, _)| key).filter(|key| *key != URL);
    let mut middlewares: Vec<_> = keys.filter(|key| !key.contains('.')).cloned().collect();
    middlewares.dedup();

    pb::RouteStatus {
        route: route.address(),
        service: service.spec.annotations.name.clone(),
        target: route
            .redirect
            .clone()
            .or(port)
            .or(route.url().map(str::to_owned))
            .unwrap_or_default(),
        ready_tasks: serving(state, service.id)
            .filter(|(task, node)| task.status.is_healthy() && !state.is_node_lost(*node))
            .count() as u32,
        weight: route.weight.map(u32::from),
        responses,
        errors,
        last_error: Cause::from_code(&recent.cause).map_or("", Cause::describe).to_owned(),
        middlewares,
        ..of_host
    }
}

/// Returns a row for each refused Traefik router that has no route to report it, and for each one
/// that is served although it would be refused.
fn refused_routers(state: &State) -> Vec<pb::RouteStatus> {
    let mut rows = Vec::new();
    for (id, translation) in traefik::translations(state) {
        let Some(service) = state.services().get(id) else {
            continue;
        };
        let routes = || service.spec.options.routes.values();
        let is_unseen = |name: &String| !routes().any(|r| r.router.as_ref() == Some(name));
        let unseen = translation.refusals.iter().filter(|one| is_unseen(&one.router));
        let problems = unseen
            .map(|refusal| (refusal, refusal.to_string()))
            .chain(translation.tolerated.iter().map(|refusal| (refusal, refusal.as_warning())));
        rows.extend(problems.map(|(refusal, problem)| pb::RouteStatus {
            route: format!("router {}", refusal.router),
            service: service.spec.annotations.name.clone(),
            problem,
            ..<_>::default()
        }));
    }
    rows
}

/// All routes, by host and path. `traffic` gives the latest responses of a route.
pub fn routes(
    state: &State,
    now: Timestamp,
    traffic: impl Fn(ServiceId, &str) -> RouteResponses,
) -> Vec<pb::RouteStatus> {
    let hosts = Hosts::new(state, now);
    let of_host = |host: &str| hosts.status(host);

    let resolver = Resolver::new(state);
    let all = all_routes(state).map(|(service, route)| {
        let mut status = of_host(&route.host);
        if let Some(text) = routes::bypass_problem(&service.spec, route) {
            status.problem = text;
        }
        if let Err(text) = route_files::check(state, &service.spec, route) {
            status.problem = text;
        }
        if let Some(text) = routes::problem(&resolver, Scope::of(service), route) {
            status.problem = text;
        }

        let logins = resolver.logins(Scope::of(service), route).into_values();
        status.login_services = logins.filter(|name| !name.is_empty()).collect();
        status.login_unconfirmed = resolver.needs_confirmation(Scope::of(service), route);
        status.login_guess = resolver.guess(Scope::of(service), route).unwrap_or_default();

        let recent = traffic(service.id, &route.address());
        of_route(state, (service, route), recent, status)
    });

    let console = console::published(state).map(|published| pb::RouteStatus {
        route: published.host.clone(),
        target: console::NAME.to_owned(),
        ready_tasks: console::servers(state).count() as u32,
        ..of_host(&published.host)
    });

    let mut all: Vec<_> = all.chain(console).chain(refused_routers(state)).collect();
    all.sort_by(|a, b| a.route.cmp(&b.route));
    all
}
