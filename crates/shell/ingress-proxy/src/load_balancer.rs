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
    /// Whether the client's cookie names that task already.
    pub(crate) has_cookie: bool,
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
        Some(Choice { service, endpoint: by_load(&service.1.endpoints, tried), has_cookie: false })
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
        (!endpoint.load.failed_recently()).then_some(Choice {
            service,
            endpoint: Some(endpoint),
            has_cookie: true,
        })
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

/// Picks two untried tasks at random, and returns the one with fewer open requests.
pub(crate) fn by_load<'a>(all: &'a [Endpoint], tried: &[String]) -> Option<&'a Endpoint> {
    let untried = untried(all, tried);
    if all.len() == 1 {
        return untried.last();
    }
    let healthy = untried.clone().filter(|endpoint| !endpoint.load.failed_recently());
    two_choices(healthy).or_else(|| two_choices(untried))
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
