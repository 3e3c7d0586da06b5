//! Load balancing: chooses a request's service and task by sticky cookie, weight and load.

use std::hash::{BuildHasher, RandomState};

use http::HeaderMap;
use http::header::COOKIE;
use routes::Route;

use crate::state::{Member, Pool};

/// The route of one service, with its tasks.
pub(crate) type Share = (Route, Pool);

/// The service and task that were chosen for a request.
pub(crate) struct Choice<'a> {
    pub(crate) share: &'a Share,
    /// `None` if the request has to wait for a task of this service.
    pub(crate) member: Option<&'a Member>,
    /// Whether the client's cookie names that task already.
    pub(crate) is_known: bool,
}

fn random() -> usize {
    RandomState::new().hash_one(()) as usize
}

fn untried<'a>(pool: &'a Pool, tried: &[String]) -> impl Iterator<Item = &'a Member> {
    pool.members
        .iter()
        .filter(|member| !tried.contains(&member.task))
}

/// Chooses among the services that share a route. `None` if there are none.
pub(crate) fn choose<'a>(
    shares: &'a [Share],
    headers: &HeaderMap,
    tried: &[String],
) -> Option<Choice<'a>> {
    by_cookie(shares, headers, tried).or_else(|| {
        let share = by_weight(shares, tried)?;
        Some(Choice {
            share,
            member: by_load(&share.1, tried),
            is_known: false,
        })
    })
}

fn by_cookie<'a>(shares: &'a [Share], headers: &HeaderMap, tried: &[String]) -> Option<Choice<'a>> {
    let mut sticky = shares.iter().filter(|(route, _)| route.owner.is_sticky);
    sticky.find_map(|share| {
        // Other cookies may hold bytes that are not text.
        let sent = headers.get(COOKIE)?.as_bytes().split(|byte| *byte == b';');
        let sent: Vec<_> = sent.map(<[u8]>::trim_ascii).collect();
        let is_named = |member: &&Member| sent.contains(&member.cookie.as_bytes());
        let member = untried(&share.1, tried).find(is_named)?;
        (!member.load.is_suspect()).then_some(Choice {
            share,
            member: Some(member),
            is_known: true,
        })
    })
}

/// A service with weight 0 gets a request only if no other one can take it.
fn by_weight<'a>(shares: &'a [Share], tried: &[String]) -> Option<&'a Share> {
    if let [only] = shares {
        return Some(only);
    }
    let can_serve =
        |(route, pool): &&Share| route.is_asleep() || untried(pool, tried).next().is_some();
    let weight = |share: &Share| usize::from(share.0.owner.weight.unwrap_or(1));
    let able: Vec<_> = shares.iter().filter(can_serve).collect();
    let Some(mut draw) = random().checked_rem(able.iter().copied().map(weight).sum()) else {
        return able.first().copied().or(shares.first());
    };
    able.into_iter().find(|share| {
        let is_hit = draw < weight(share);
        draw = draw.saturating_sub(weight(share));
        is_hit
    })
}

/// Picks two untried tasks at random, and returns the one with fewer open requests.
fn by_load<'a>(pool: &'a Pool, tried: &[String]) -> Option<&'a Member> {
    let (suspects, others): (Vec<_>, Vec<_>) =
        untried(pool, tried).partition(|m| m.load.is_suspect());
    let candidates = if others.is_empty() { suspects } else { others };
    let (count, random) = (candidates.len(), random());
    let first = random.checked_rem(count)?;
    let second = (first + 1 + (random / count) % (count - 1).max(1)) % count;
    let pair = [candidates[first], candidates[second]];
    pair.into_iter().min_by_key(|member| member.load.open())
}
