//! Checks the secrets from which routes and the console take their certificates.

use std::sync::Arc;

use cluster_state::State;
use control_base::error::ControlError;
use ingress_routes::certificate::{Validity, check_key, inspect};
use types::route::{LOCAL_CERTIFICATE, Route};
use types::{SecretBytes, Service, ServiceId, ServiceSpec, Timestamp};

use super::{CLOCK_SKEW_MAX, all_routes, console};

/// Returns whether the `certificate` of a route asks for the local CA. Before that was possible, it
/// could name a secret `local`, so such a secret wins.
pub fn names_local_ca(state: &State, certificate: &str) -> bool {
    certificate.eq_ignore_ascii_case(LOCAL_CERTIFICATE)
        && state.secrets().by_name(certificate).next().is_none()
}

pub(super) fn secret_name<'a>(state: &State, certificate: &'a Option<String>) -> Option<&'a str> {
    let name = certificate.as_deref();
    name.filter(|name| !names_local_ca(state, name))
}

/// Refuses a new secret that would replace the local CA's certificates of running sites.
pub fn check_new_secret(state: &State, name: &str) -> Result<(), ControlError> {
    if !names_local_ca(state, name) {
        return Ok(());
    }

    let console = console::published(state).map(|console| &console.certificate);
    let of_routes = all_routes(state).map(|(_, route)| &route.certificate);
    let mut named = of_routes.chain(console).flatten();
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
) -> Result<(&'a SecretBytes, Validity), String> {
    let secret = state.secrets().by_name(name).next();
    let data = &secret.ok_or_else(|| format!("secret {name:?} does not exist"))?.spec.data;
    let validity = inspect(data.expose(), host).map_err(|why| format!("secret {name:?} {why}"))?;
    Ok((data, validity))
}

/// Why clients reject a certificate at the moment.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Untimely {
    /// It expired at this time.
    ExpiredAt(Timestamp),
    /// It becomes valid at this time.
    NotBefore(Timestamp),
}

/// Returns when a secret's certificate expires and whether it is valid at `now`, or why a proxy
/// cannot serve it for `host` at all.
pub fn examine_secret(
    state: &State,
    name: &str,
    host: &str,
    now: Timestamp,
) -> Result<(Timestamp, Option<Untimely>), String> {
    let (data, validity) = secret_certificate(state, name, host)?;
    check_key(data.expose()).map_err(|why| format!("secret {name:?} {why}"))?;

    let [from, until] = [validity.not_before, validity.not_after].map(Timestamp::from_secs);
    let is_early = from.since(now) > CLOCK_SKEW_MAX;
    let expired = (until <= now).then_some(Untimely::ExpiredAt(until));
    Ok((until, expired.or(is_early.then_some(Untimely::NotBefore(from)))))
}

/// Refuses a secret that would take a site down if it replaced the host's certificate.
pub(super) fn check_replacement(state: &State, name: &str, host: &str) -> Result<(), String> {
    if names_local_ca(state, name) {
        return Ok(());
    }

    let (_, untimely) = examine_secret(state, name, host, state.time())?;
    let (defect, time) = match untimely {
        Some(Untimely::ExpiredAt(time)) => ("expired at", time),
        Some(Untimely::NotBefore(time)) => ("is not valid before", time),
        None => return Ok(()),
    };
    Err(format!("the certificate in secret {name:?} {defect} {:.19}Z", time.to_string()))
}

/// The services whose routes take their certificates from a secret.
pub fn users<'a>(state: &'a State, secret: &'a str) -> impl Iterator<Item = &'a Arc<Service>> {
    let uses = move |route: &Route| route.certificate.as_deref() == Some(secret);
    let services = state.services().iter();
    services.filter(move |service| service.spec.options.routes.values().any(uses))
}

/// Refuses an unusable certificate, and one that differs from that of another route of the host.
pub fn check_certificate(
    state: &State,
    id: Option<ServiceId>,
    spec: &ServiceSpec,
    route: &Route,
) -> Result<(), String> {
    let Some(name) = &route.certificate else {
        return Ok(());
    };

    // A service can still be scaled and rolled back with a certificate that has since expired.
    let service = id.and_then(|id| state.services().get(id));
    let specs =
        service.iter().flat_map(|service| service.previous_spec.iter().chain([&service.spec]));
    let mut known = specs.flat_map(|spec| spec.options.routes.values());
    let is_known = known.any(|old| old.host == route.host && old.certificate == route.certificate);
    if is_known && !names_local_ca(state, name) {
        secret_certificate(state, name, &route.host).map(drop)?
    } else {
        check_replacement(state, name, &route.host)?
    }

    let conflict = all_routes(state)
        .filter(|(service, _)| Some(service.id) != id)
        .map(|(_, other)| other)
        .chain(spec.options.routes.values())
        .filter(|other| other.host == route.host)
        .filter_map(|other| other.certificate.as_ref())
        .find(|other| *other != name);
    match conflict {
        Some(other) => Err(format!("another route of this host names the secret {other:?}")),
        None => Ok(()),
    }
}
