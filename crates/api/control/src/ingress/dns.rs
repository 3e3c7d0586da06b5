//! DNS zones: adding and removing them, and adopting names. `ingress_entry::records` decides what
//! is written. See `design/dns-records.md`.
//!
//! To *adopt* a name is to let the cluster replace its *foreign* records, which somebody else
//! wrote.

use std::net::{IpAddr, SocketAddr};

use cluster_state::{Action, Draft, State};
use ingress_entry::records::{self, Report};
use ingress_rules::credentials;
use types::Timestamp;
use types::ingress::Ingress;
use types::ingress::dns::{Provider, Zone, ZoneAccess};
use types::route::Route;
use wire::swarm::v1 as pb;

use super::{Result, invalid};
use crate::crud;
use crate::error::ControlError;

const ZONES_MAX: usize = 100;
const SERVER_BYTES_MAX: usize = 300;

fn refuse<T>(text: String) -> Result<T> {
    Err(ControlError::Precondition(text))
}

fn require_ingress(state: &State) -> Result<&Ingress> {
    match state.enabled_ingress() {
        Some(ingress) => Ok(ingress),
        None => refuse("DNS zones need the ingress\nhint: run `swarmctl ingress enable`".into()),
    }
}

/// Reads a host as a route does: in any case, and with or without a final dot.
fn parse_host(text: &str) -> Result<String> {
    let text = text.trim();
    if text.contains([',', '/', ':']) {
        return invalid(format!("{text:?} is not a name such as example.com"));
    }
    let route = format!("host={text},port=1").parse::<Route>();
    route.map(|route| route.host).or_else(invalid)
}

fn parse_zone(text: &str) -> Result<String> {
    let name = parse_host(text)?;
    if name.starts_with('*') || name.parse::<IpAddr>().is_ok() {
        invalid(format!("{name:?} is not a zone such as example.com"))
    } else {
        Ok(name)
    }
}

/// Returns the server in the form in which it is stored.
fn parse_server(provider: Provider, text: &str) -> Result<String> {
    let text = text.trim().trim_end_matches('/');
    if text.len() > SERVER_BYTES_MAX || text.contains(['@', '?', '#']) {
        // It is not quoted, because it may hold a password.
        return invalid("--server takes only an address or a URL, without a login".to_owned());
    }
    if provider == Provider::Rfc2136 {
        return parse_name_server(text);
    }

    let is_url = text.bytes().all(|byte| byte.is_ascii_graphic())
        && (text.starts_with("https://") || is_loopback_url(text));
    if text.is_empty() || is_url {
        Ok(text.to_owned())
    } else {
        invalid(format!("server {text:?} is not an https:// URL; {provider} needs no --server"))
    }
}

/// Returns whether a plain HTTP URL stays on this machine, so that a token may be sent to it.
fn is_loopback_url(text: &str) -> bool {
    let authority = text.strip_prefix("http://").and_then(|rest| rest.split('/').next());
    let address = authority.and_then(|authority| authority.parse::<SocketAddr>().ok());
    address.is_some_and(|address| address.ip().is_loopback())
}

fn parse_name_server(text: &str) -> Result<String> {
    if text.is_empty() {
        return invalid("rfc2136 needs the zone's primary name server as --server".to_owned());
    }

    if let Ok(address) = text.trim_matches(['[', ']']).parse::<IpAddr>() {
        return Ok(SocketAddr::new(address, 53).to_string());
    }
    if let Ok(address) = text.parse::<SocketAddr>() {
        return Ok(address.to_string());
    }

    let (name, port) = text.rsplit_once(':').unwrap_or((text, "53"));
    match (parse_zone(name), port.parse::<u16>()) {
        (Ok(name), Ok(port @ 1..)) => Ok(format!("{name}:{port}")),
        _ => invalid(format!("server {text:?} is not HOST or HOST:PORT")),
    }
}

/// Returns the zone as a request leaves it. The leader tests it before it calls [`set`].
pub fn requested(state: &State, request: &pb::SetDnsZoneRequest) -> Result<Zone> {
    let ingress = require_ingress(state)?;
    let name = parse_zone(&request.zone)?;
    let old = ingress.dns_zones.iter().find(|zone| zone.name == name);
    if old.is_none() && ingress.dns_zones.len() >= ZONES_MAX {
        return refuse(format!("a cluster can have {ZONES_MAX} DNS zones"));
    }

    let access = requested_access(request, old.map(|old| &old.access))?;
    let mut zone = Zone { name, access, ..old.cloned().unwrap_or_default() };
    credentials::read(state, &zone.access.credentials)?;

    if let Some(manages) = request.manage_records {
        zone.manages_records = manages;
        zone.is_paused = false;
    }
    if let Some(prefers) = request.prefer_dns_challenge {
        zone.prefers_dns_challenge = prefers;
    }
    if !zone.manages_records {
        zone.names.clear();
    }
    Ok(zone)
}

/// Returns the provider, server and credentials of a request. Those that it omits stay as they are.
fn requested_access(
    request: &pb::SetDnsZoneRequest,
    old: Option<&ZoneAccess>,
) -> Result<ZoneAccess> {
    let provider = match (&request.provider, old) {
        (Some(text), _) => text.parse::<Provider>().or_else(invalid)?,
        (None, Some(old)) => old.provider,
        (None, None) => return invalid("a new zone needs --provider".to_owned()),
    };

    // One provider must not be sent the token of another.
    let kept = old.filter(|old| old.provider == provider);
    let Some(secret) = request.credentials.as_ref().or(kept.map(|kept| &kept.credentials)) else {
        return invalid(format!("{provider} needs --credentials with the name of a secret"));
    };

    let server = request.server.as_ref().or(kept.map(|kept| &kept.server));
    Ok(ZoneAccess {
        provider,
        server: parse_server(provider, server.map_or("", String::as_str))?,
        credentials: secret.trim().to_owned(),
    })
}

/// Gives this cluster precedence over earlier copies of it, such as the original of a restored one,
/// which may still write to the zone.
fn raise_epoch(zone: &mut Zone, now: Timestamp) {
    zone.epoch = now.secs().max(zone.epoch.saturating_add(1));
}

/// Adds or changes a zone, whose access the leader has just `tested`.
pub fn set(
    draft: &mut Draft,
    request: &pb::SetDnsZoneRequest,
    tested: &ZoneAccess,
    now: Timestamp,
) -> Result<pb::SetDnsZoneResponse> {
    let mut zone = requested(draft.state(), request)?;
    if zone.access != *tested {
        return refuse("the zone was changed meanwhile; try again".to_owned());
    }

    credentials::reserve(draft, &zone.access.credentials)?;
    zone.checked_at = now;
    zone.problem.clear();
    if request.manage_records == Some(true) {
        raise_epoch(&mut zone, now);
    }

    let mut ingress = require_ingress(draft.state())?.clone();
    let name = zone.name.clone();
    ingress.dns_zones.retain(|other| other.name != name);
    ingress.dns_zones.push(zone);
    ingress.dns_zones.sort_by(|a, b| a.name.cmp(&b.name));
    crud::run(draft, Action::Update(ingress.into()))?;

    store_routed_names(draft, now)?;
    ingress_rules::certificates::retry_now(draft)?;
    Ok(pb::SetDnsZoneResponse { zone: name })
}

/// Forgets a zone. Its records stay at the provider.
pub fn remove(draft: &mut Draft, zone: &str) -> Result<()> {
    let name = parse_zone(zone)?;
    let has_zone = |ingress: &Ingress| ingress.dns_zones.iter().any(|zone| zone.name == name);
    let stored = draft.state().ingress().map(|row| Ingress::clone(row));
    let Some(mut ingress) = stored.filter(has_zone) else {
        return refuse(format!("the cluster has no DNS zone {name}"));
    };

    ingress.dns_zones.retain(|zone| zone.name != name);
    crud::run(draft, Action::Update(ingress.into()))
}

/// Returns a host as it is stored, and its zone, if the host can be adopted.
pub fn adoptable<'a>(state: &'a State, text: &str) -> Result<(String, &'a Zone)> {
    let ingress = require_ingress(state)?;
    let host = parse_host(text)?;

    let Some(zone) = ingress.zone_of(&host).filter(|zone| zone.manages_records) else {
        return refuse(format!("{host} is not in a zone that was added with --manage-records"));
    };
    if !records::routed_hosts(state).contains(host.as_str()) {
        return refuse(format!("no route has the host {host}; deploy it first"));
    }

    // An adoption that cannot be carried out now would surprise the operator later.
    match records::zone_problem(state, zone) {
        Some(problem) => refuse(format!("zone {}: {problem}", zone.name)),
        None => Ok((host, zone)),
    }
}

/// Lets the next write of a host replace its foreign records.
pub fn adopt(draft: &mut Draft, host: &str, now: Timestamp) -> Result<()> {
    let (host, host_zone) = adoptable(draft.state(), host)?;
    let mut ingress = require_ingress(draft.state())?.clone();
    for zone in ingress.dns_zones.iter_mut().filter(|zone| zone.name == host_zone.name) {
        raise_epoch(zone, now);
        let name = zone.names.entry(host.clone()).or_default();
        name.is_adopting = true;
        name.problem.clear();
    }

    crud::run(draft, Action::Update(ingress.into()))?;
    ingress_rules::certificates::retry_now(draft)
}

fn edit_managed_zones(draft: &mut Draft, edit: impl FnMut(&mut Zone)) -> Result<()> {
    let Some(old) = draft.state().ingress() else {
        return Ok(());
    };

    let mut new = Ingress::clone(old);
    let zones = new.dns_zones.iter_mut();
    zones.filter(|zone| zone.is_managed()).for_each(edit);
    let changed = (new != **old).then_some(new);
    store(draft, changed)
}

/// Pauses record management in a restored cluster, whose original may still run.
pub fn pause(draft: &mut Draft) -> Result<()> {
    edit_managed_zones(draft, |zone| {
        zone.is_paused = true;
        for name in zone.names.values_mut() {
            name.is_adopting = false;
        }
    })
}

/// Lets a forced new cluster prevail over the managers that it has left behind.
pub fn take_over(draft: &mut Draft, now: Timestamp) -> Result<()> {
    edit_managed_zones(draft, |zone| raise_epoch(zone, now))
}

fn store(draft: &mut Draft, changed: Option<Ingress>) -> Result<()> {
    changed.map_or(Ok(()), |new| crud::run(draft, Action::Update(new.into())))
}

/// Stores which hosts of the managed zones have routes.
pub fn store_routed_names(draft: &mut Draft, now: Timestamp) -> Result<()> {
    let changed = records::with_routed_names(draft.state(), now);
    store(draft, changed)
}

/// Stores the result of a pass.
pub fn store_report(draft: &mut Draft, report: &Report, now: Timestamp) -> Result<()> {
    let ingress = draft.state().ingress();
    let changed = ingress.and_then(|ingress| report.applied_to(ingress, now));
    store(draft, changed)
}

/// Returns the zones with their records and problems.
pub(super) fn status(state: &State) -> Vec<pb::DnsZone> {
    let zones = state.ingress().into_iter().flat_map(|row| &row.dns_zones);
    let describe = |zone: &Zone| pb::DnsZone {
        problem: records::zone_problem(state, zone).unwrap_or_default(),
        ..pb::DnsZone::from(zone)
    };
    zones.map(describe).collect()
}

/// Returns the first problem of each zone that has one. A name with foreign records is not a
/// problem, because an operator may point it elsewhere on purpose.
pub fn problems(state: &State) -> impl Iterator<Item = (&str, String)> {
    let ingress = state.enabled_ingress();
    let zones = ingress.into_iter().flat_map(|row| &row.dns_zones);
    zones.filter_map(move |zone| {
        let name_problem = zone
            .names
            .iter()
            .find(|(_, name)| !name.addresses.is_empty() && !name.problem.is_empty())
            .map(|(host, name)| format!("{host}: {}", name.problem));
        Some((zone.name.as_str(), records::zone_problem(state, zone).or(name_problem)?))
    })
}
