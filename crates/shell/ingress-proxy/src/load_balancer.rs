//! Load balancing: chooses a request's service and task by sticky cookie, weight and load.

use std::hash::{BuildHasher, RandomState};
use std::net::IpAddr;

use http::HeaderMap;
use http::header::COOKIE;
use ingress_routes::Route;

use crate::state::{Endpoint, Pool};

/// The route of one service, with its tasks.
pub(crate) type ServiceRoute = (Route, Pool);

/// The service and task that were chosen for a request.
pub(crate) struct Choice<'a> {
    pub(crate) service: &'a ServiceRoute,
    /// `None` if the request has to wait for a task of this service.
    pub(crate) endpoint: Option<&'a Endpoint>,
    pub(crate) basis: Basis,
}

/// How a task was chosen.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Basis {
    /// The client's cookie names it.
    Cookie,
    /// It had fewer open requests than another.
    Load,
    /// At random, because a task of the service is on [trial](ingress_routes::outlier).
    Lot,
}

/// Returns a random number. Each `RandomState` has different keys.
fn random() -> usize {
    RandomState::new().hash_one(()) as usize
}

fn untried<'a>(
    all: &'a [Endpoint],
    tried: &[String],
) -> impl Iterator<Item = &'a Endpoint> + Clone {
    all.iter().filter(|endpoint| !tried.contains(&endpoint.task))
}

/// Narrows the services that share a route to those whose maintenance allows a client. Any other
/// client gets the services that are not in maintenance, which the table lists first.
pub(crate) fn for_client(services: &[ServiceRoute], client: IpAddr) -> &[ServiceRoute] {
    let [_, .., (_, last)] = services else { return services };
    if last.maintenance().is_none() {
        return services;
    }

    let groups = || services.chunk_by(|(_, a), (_, b)| a.maintenance() == b.maintenance());
    groups()
        .find(|group| group[0].1.maintenance().is_some_and(|notice| notice.allows(client)))
        .or_else(|| groups().next())
        .unwrap_or(services)
}

/// Chooses among the services that share a route. `None` if there are none.
pub(crate) fn choose<'a>(
    services: &'a [ServiceRoute],
    headers: &HeaderMap,
    tried: &[String],
) -> Option<Choice<'a>> {
    by_cookie(services, headers, tried).or_else(|| {
        let service = by_weight(services, tried)?;
        let endpoints = &service.1.endpoints;
        if tried.is_empty()
            && let Some(endpoint) = by_lot(endpoints)
        {
            return Some(Choice { service, endpoint: Some(endpoint), basis: Basis::Lot });
        }
        Some(Choice { service, endpoint: by_load(endpoints, tried), basis: Basis::Load })
    })
}

fn by_cookie<'a>(
    services: &'a [ServiceRoute],
    headers: &HeaderMap,
    tried: &[String],
) -> Option<Choice<'a>> {
    let mut sticky = services.iter().filter(|(route, _)| route.owner.is_sticky);
    sticky.find_map(|service| {
        // Other cookies may hold bytes that are not text.
        let sent: Vec<_> = headers
            .get(COOKIE)?
            .as_bytes()
            .split(|byte| *byte == b';')
            .map(<[u8]>::trim_ascii)
            .collect();
        let is_named = |endpoint: &&Endpoint| sent.contains(&endpoint.cookie.as_bytes());
        let endpoint = untried(&service.1.endpoints, tried).find(is_named)?;

        // A visitor may lose a session with the task, so it is tried even if its node is silent.
        let is_usable = !endpoint.load.failed_recently() && !endpoint.standing.is_ejected();
        is_usable.then_some(Choice { service, endpoint: Some(endpoint), basis: Basis::Cookie })
    })
}

/// Chooses a service at random, in proportion to its weight. A service with weight 0 is chosen only
/// if no other service can take the request.
fn by_weight<'a>(services: &'a [ServiceRoute], tried: &[String]) -> Option<&'a ServiceRoute> {
    if let [only] = services {
        return Some(only);
    }

    let can_serve = |(route, pool): &&ServiceRoute| {
        route.is_asleep() || untried(&pool.endpoints, tried).next().is_some()
    };
    let weight = |service: &ServiceRoute| usize::from(service.0.owner.weight.unwrap_or(1));
    let available: Vec<_> = services.iter().filter(can_serve).collect();

    // The remainder is undefined if no service can serve, or all that can have weight 0.
    let Some(mut draw) = random().checked_rem(available.iter().copied().map(weight).sum()) else {
        return available.first().copied().or(services.first());
    };
    available.into_iter().find(|service| {
        let is_hit = draw < weight(service);
        draw = draw.saturating_sub(weight(service));
        is_hit
    })
}

/// Picks a task at random if one is on trial. Its load would mislead, because a task that fails at
/// once has no open requests.
fn by_lot(all: &[Endpoint]) -> Option<&Endpoint> {
    let suspect =
        all.iter().find(|endpoint| endpoint.standing.is_on_trial() && endpoint.is_available())?;
    suspect.standing.use_lot();

    let mut available = all.iter().filter(|endpoint| endpoint.is_available());
    let index = random().checked_rem(available.clone().count())?;
    available.nth(index)
}

/// Picks two untried tasks at random, and returns the one with fewer open requests.
pub(crate) fn by_load<'a>(all: &'a [Endpoint], tried: &[String]) -> Option<&'a Endpoint> {
    let untried = untried(all, tried);
    if all.len() == 1 {
        return untried.last();
    }

    let available = untried.clone().filter(|endpoint| endpoint.is_available());
    let reachable = untried.clone().filter(|endpoint| endpoint.is_reachable());
    two_choices(available).or_else(|| two_choices(reachable)).or_else(|| two_choices(untried))
}

fn two_choices<'a>(all: impl Iterator<Item = &'a Endpoint> + Clone) -> Option<&'a Endpoint> {
    let count = all.clone().count();
    let random = random();

    // The second index is a random distance after the first, so the two differ if they can.
    let first = random.checked_rem(count)?;
    let second = (first + 1 + (random / count) % (count - 1).max(1)) % count;
    let pair = [first, second].into_iter().filter_map(|index| all.clone().nth(index));
    pair.min_by_key(|endpoint| endpoint.load.open())
}
