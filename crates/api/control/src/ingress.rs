//! The HTTP ingress: its settings, and the routes that a service may have.

pub mod address;
pub(crate) mod auth_service;
pub mod certificates;
pub mod console;
pub mod credentials;
pub(crate) mod delivery;
pub mod dns;
mod protection;
mod routes;
mod served;
pub mod status;
pub mod table;
pub(crate) mod task_routes;
#[cfg(test)]
mod tests;
pub(crate) mod traefik;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use cluster_state::{Action, Draft, State};
use ingress_routes::certificate::{Validity, check_key, inspect};
use ingress_routes::network;
use types::ingress::{Ingress, IngressSettings, Proxy};
use types::level::{DNS_ZONES, INGRESS, MIDDLEWARE};
use types::route::{ANY_HOST, LOCAL_CERTIFICATE, Route, Scheme};
use types::service::Protocol;
use types::{
    Entropy, IngressId, Meta, NodeId, SecretBytes, Service, ServiceId, ServiceSpec, Timestamp,
};
use wire::swarm::v1 as pb;

pub(crate) use self::routes::{check, missing, warnings};
use crate::crud;
use crate::error::ControlError;

type Result<T> = std::result::Result<T, ControlError>;

/// Limits of the problems that are stored for one proxy.
const PROBLEMS_MAX: usize = 16;
const PROBLEM_CHARS_MAX: usize = 400;

/// How far the clock of a certificate's issuer may be ahead.
const CLOCK_SKEW_MAX: Duration = Duration::from_secs(60);

const ROOTS_BYTES_MAX: usize = 64 * 1024;

fn invalid<T>(text: String) -> Result<T> {
    Err(ControlError::Argument(text))
}

/// All routes of the cluster, each with its service.
pub(crate) fn all_routes(state: &State) -> impl Iterator<Item = (&Arc<Service>, &Route)> {
    let services = state.services().iter();
    services.flat_map(|s| s.spec.options.routes.values().map(move |route| (s, route)))
}

/// Returns the routed hosts, each with the name of its certificate secret, if it has one.
fn hosts(state: &State) -> BTreeMap<&str, Option<&str>> {
    let mut hosts = BTreeMap::new();
    for (_, route) in all_routes(state).filter(|(_, route)| route.host != ANY_HOST) {
        let secret: &mut Option<&str> = hosts.entry(route.host.as_str()).or_default();
        *secret = secret.or(secret_name(state, &route.certificate));
    }
    let console = console::published(state);
    hosts.extend(console.map(|c| (c.host.as_str(), secret_name(state, &c.certificate))));
    hosts
}

/// Returns the routed hosts that are served over plain HTTP only, and so need no certificate.
fn plain_hosts(state: &State) -> BTreeSet<&str> {
    let of_scheme = |is_plain: bool| -> BTreeSet<_> {
        let routes = all_routes(state).filter(|(_, r)| (r.scheme == Scheme::Http) == is_plain);
        routes.map(|(_, route)| route.host.as_str()).collect()
    };
    &of_scheme(true) - &of_scheme(false)
}

/// Returns whether the `certificate` of a route asks for the local CA. Before that was possible, it
/// could name a secret `local`, so such a secret wins.
pub(crate) fn names_local_ca(state: &State, certificate: &str) -> bool {
    certificate.eq_ignore_ascii_case(LOCAL_CERTIFICATE)
        && state.secrets().by_name(certificate).next().is_none()
}

fn secret_name<'a>(state: &State, certificate: &'a Option<String>) -> Option<&'a str> {
    let name = certificate.as_deref();
    name.filter(|name| !names_local_ca(state, name))
}

/// Refuses a new secret that would replace the local CA's certificates of running sites.
pub(crate) fn check_new_secret(state: &State, name: &str) -> Result<()> {
    if !names_local_ca(state, name) {
        return Ok(());
    }
    let console = console::published(state).map(|console| &console.certificate);
    let named = all_routes(state).map(|(_, route)| &route.certificate);
    let mut named = named.chain(console).flatten();
    if named.any(|named| named.eq_ignore_ascii_case(name)) {
        Err(ControlError::Precondition(format!(
            "a route has certificate={name}, which means the local CA; choose another name"
        )))
    } else {
        Ok(())
    }
}

/// Returns a secret's content and validity period, or why it is not a usable certificate for
/// `host`.
fn secret_certificate<'a>(
    state: &'a State,
    name: &str,
    host: &str,
) -> std::result::Result<(&'a SecretBytes, Validity), String> {
    let secret = state.secrets().by_name(name).next();
    let data = &secret.ok_or_else(|| format!("secret {name:?} does not exist"))?.spec.data;
    let validity = inspect(data.expose(), host).map_err(|why| format!("secret {name:?} {why}"))?;
    Ok((data, validity))
}

/// Why clients reject a certificate at the moment.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Untimely {
    ExpiredAt(Timestamp),
    NotBefore(Timestamp),
}

/// Returns when a secret's certificate expires and whether it is valid at `now`, or why a proxy
/// cannot serve it for `host` at all.
fn examine_secret(
    state: &State,
    (name, host): (&str, &str),
    now: Timestamp,
) -> std::result::Result<(Timestamp, Option<Untimely>), String> {
    let (data, validity) = secret_certificate(state, name, host)?;
    check_key(data.expose()).map_err(|why| format!("secret {name:?} {why}"))?;
    let [from, until] = [validity.not_before, validity.not_after].map(Timestamp::from_secs);
    let is_early = from.since(now) > CLOCK_SKEW_MAX;
    let expired = (until <= now).then_some(Untimely::ExpiredAt(until));
    Ok((until, expired.or(is_early.then_some(Untimely::NotBefore(from)))))
}

/// Refuses a secret that would take a site down if it replaced the host's certificate.
fn check_replacement(state: &State, name: &str, host: &str) -> std::result::Result<(), String> {
    if names_local_ca(state, name) {
        let level = crud::require_level(state, DNS_ZONES, "certificate=local");
        return level.map_err(|error| error.to_string());
    }
    let (defect, at) = match examine_secret(state, (name, host), state.time())?.1 {
        Some(Untimely::ExpiredAt(at)) => ("expired at", at),
        Some(Untimely::NotBefore(at)) => ("is not valid before", at),
        None => return Ok(()),
    };
    Err(format!("the certificate in secret {name:?} {defect} {:.19}Z", at.to_string()))
}

/// The services whose routes take their certificates from a secret.
pub(crate) fn users<'a>(
    state: &'a State,
    secret: &'a str,
) -> impl Iterator<Item = &'a Arc<Service>> {
    let uses = move |route: &Route| route.certificate.as_deref() == Some(secret);
    let services = state.services().iter();
    services.filter(move |service| service.spec.options.routes.values().any(uses))
}

fn check_settings(state: &State, settings: &IngressSettings) -> Result<()> {
    let ports = [settings.http_port, settings.https_port];
    if ports.contains(&0) || ports[0] == ports[1] {
        return invalid("HTTP and HTTPS need two different ports from 1 to 65535".to_owned());
    }
    for port in ports.map(u32::from) {
        let mut users = state.services_publishing(Protocol::Tcp, port..=port);
        let is_contested =
            |spec: &ServiceSpec| routes::contested_port(state, settings, spec).is_some();
        if let Some((_, service)) = users.find(|(_, service)| is_contested(&service.spec)) {
            return Err(ControlError::Precondition(format!(
                "service {:?} publishes port {port}\nhint: replace that port with a route, or \
                 choose other ports with --http-port and --https-port",
                service.spec.annotations.name
            )));
        }
    }
    if let Err(why) = constraint::parse_all(&settings.constraints) {
        return invalid(format!("invalid constraint: {why}"));
    }
    if let Some(text) = settings.trusted_proxies.iter().find(|text| network::parse(text).is_none())
    {
        return invalid(format!("trusted proxy {text:?} is not an address or a CIDR network"));
    }
    if settings.has_proxy_protocol && settings.trusted_proxies.is_empty() {
        return invalid("the PROXY protocol needs a trusted proxy to accept it from".to_owned());
    }
    let is_word = |text: &str| text.len() <= 1_024 && text.bytes().all(|b| b.is_ascii_graphic());
    let (url, email) = (&settings.acme_directory, &settings.acme_email);
    let is_url = is_word(url) && url.starts_with("https://");
    if !url.is_empty() && !is_url {
        return invalid(format!("ACME directory {url:?} is not an https:// URL"));
    }
    let is_email = is_word(email) && email.trim_matches('@').contains('@');
    if !email.is_empty() && !is_email {
        return invalid(format!("{email:?} is not an email address"));
    }
    let (key_id, secret) = (&settings.acme_eab_key_id, &settings.acme_eab_secret);
    if key_id.is_empty() != secret.is_empty() || !is_word(key_id) {
        return invalid("external account binding needs a key ID and a secret".to_owned());
    }
    if settings.acme_roots.len() > ROOTS_BYTES_MAX {
        invalid("the root certificates of the ACME CA exceed 64 KiB".to_owned())
    } else {
        Ok(())
    }
}

/// Enables the ingress with these settings, and lets failed orders be tried again at once.
pub fn enable(
    draft: &mut Draft,
    settings: IngressSettings,
    entropy: &mut dyn Entropy,
) -> Result<()> {
    let had_labels = has_traefik_labels(draft.state());
    let begins_labels = settings.has_traefik_labels && !had_labels;
    if begins_labels {
        crud::require_level(draft.state(), MIDDLEWARE, "--traefik-labels")?;
    }
    store(draft, settings, entropy)?;
    if begins_labels {
        routes::check_entry_nodes(draft.state(), "--traefik-labels")?;
    }
    traefik::follow_all(draft)
}

/// Returns whether Traefik's labels become routes.
pub fn has_traefik_labels(state: &State) -> bool {
    let ingress = state.ingress();
    ingress.is_some_and(|ingress| ingress.settings.has_traefik_labels)
}

fn store(draft: &mut Draft, settings: IngressSettings, entropy: &mut dyn Entropy) -> Result<()> {
    let state = draft.state().clone();
    crud::require_level(&state, INGRESS, "the ingress")?;
    check_settings(&state, &settings)?;
    if !settings.acme_eab_secret.is_empty() {
        crud::require_level(&state, DNS_ZONES, "external account binding")?;
        credentials::reserve(draft, &settings.acme_eab_secret)?;
    }
    let Some(old) = state.ingress() else {
        let ingress = Ingress {
            id: IngressId::random(entropy),
            meta: Meta::default(),
            is_enabled: true,
            addresses: Vec::new(),
            settings,
            account: SecretBytes::default(),
            thumbprint: String::new(),
            local_ca: String::new(),
            local_ca_key: SecretBytes::default(),
            console: None,
            dns_zones: Vec::new(),
        };
        return crud::run(draft, Action::Create(ingress.into()));
    };
    // A binding is used once, so the account outlives its removal.
    let is_same_account = (&old.settings.acme_directory, &old.settings.acme_email)
        == (&settings.acme_directory, &settings.acme_email)
        && ["", &old.settings.acme_eab_key_id].contains(&settings.acme_eab_key_id.as_str());
    if is_same_account {
        certificates::retry_now(draft)?
    } else {
        certificates::edit_attempts(draft, |attempts| *attempts = <_>::default())?
    }
    let mut ingress = Ingress::clone(old);
    (ingress.is_enabled, ingress.settings) = (true, settings);
    if !is_same_account {
        (ingress.account, ingress.thumbprint) = <_>::default();
    }
    crud::run(draft, Action::Update(ingress.into()))
}

/// Copies the stored external account binding into the settings of a client that knows none.
pub fn keep_external_account(state: &State, settings: &mut IngressSettings) {
    let old = state.ingress().map(|ingress| &ingress.settings);
    if let Some(old) = old.filter(|old| old.acme_directory == settings.acme_directory) {
        settings.acme_eab_key_id.clone_from(&old.acme_eab_key_id);
        settings.acme_eab_secret.clone_from(&old.acme_eab_secret);
    }
}

/// Disables the ingress. Its settings and certificates stay.
pub fn disable(draft: &mut Draft) -> Result<()> {
    let Some(mut ingress) = draft.state().enabled_ingress().map(|row| Ingress::clone(row)) else {
        return Ok(());
    };
    ingress.is_enabled = false;
    crud::run(draft, Action::Update(ingress.into()))
}

/// Turns ACME off. A recovery drill must not order certificates for the hosts of the real cluster.
pub(crate) fn stop_orders(draft: &mut Draft) -> Result<()> {
    let Some(mut ingress) = draft.state().ingress().map(|row| Ingress::clone(row)) else {
        return Ok(());
    };
    ingress.settings.acme_directory.clear();
    crud::run(draft, Action::Update(ingress.into()))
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

fn check_certificate(
    state: &State,
    id: Option<ServiceId>,
    spec: &ServiceSpec,
    route: &Route,
) -> std::result::Result<(), String> {
    let Some(name) = &route.certificate else {
        return Ok(());
    };
    // A service can still be scaled and rolled back with a certificate that has since expired.
    let service = id.and_then(|id| state.services().get(id));
    let specs = service.iter().flat_map(|s| s.previous_spec.iter().chain([&s.spec]));
    let mut known = specs.flat_map(|spec| spec.options.routes.values());
    let is_known = known.any(|r| r.host == route.host && r.certificate == route.certificate);
    if is_known && !names_local_ca(state, name) {
        secret_certificate(state, name, &route.host).map(drop)?
    } else {
        check_replacement(state, name, &route.host)?
    }
    let others = all_routes(state).filter(|(service, _)| Some(service.id) != id);
    let all = others.map(|(_, route)| route).chain(spec.options.routes.values());
    let mut named = all.filter(|r| r.host == route.host).filter_map(|r| r.certificate.as_ref());
    match named.find(|other| *other != name) {
        Some(other) => Err(format!("another route of this host names the secret {other:?}")),
        None => Ok(()),
    }
}
