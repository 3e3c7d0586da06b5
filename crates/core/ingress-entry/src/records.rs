//! Managed DNS records: each routed host of a zone points at the entry nodes that work.
//!
//! The leader stores the result of [`with_routed_names`], takes a [`Pass`] for each zone from the
//! [`Keeper`], asks each [`Intent`] of the pass for its verdict on what the provider has, performs
//! the changes, and stores the [`Report`].
//!
//! Two rules hold whatever the caller's timing is. A routed name is never given an empty set of
//! addresses. A name is written only if it is unused, has this cluster's mark, or is being adopted.

mod intent;
mod keeper;
mod pool;
mod report;
#[cfg(test)]
mod tests;
mod wildcard;

use std::collections::BTreeSet;
use std::time::Duration;

use cluster_state::State;
use types::Timestamp;
use types::ingress::Ingress;
use types::ingress::dns::Zone;

pub use intent::{Goal, Intent, Mark, NameRecords, RecordChange, Verdict, mark_name};
pub use keeper::{Keeper, Pass, Plan};
pub use report::{Outcome, Report, ZoneFailure};
pub use wildcard::Ancestry;

use crate::eligibility;

/// The TTL of all records that the cluster writes, in seconds.
pub const TTL: u32 = 60;

/// The most names that a cluster manages, over all zones.
pub const NAMES_MAX: usize = 1_000;

/// The shortest time between two writes of one name.
pub const WRITE_PAUSE: Duration = Duration::from_secs(30);

/// How long a name is kept after its last route is gone. Resolvers cache the absence of a name for
/// up to hours, so deleting it at once would break a stack that is removed and deployed again.
pub const UNROUTED_GRACE: Duration = Duration::from_secs(24 * 60 * 60);

/// Returns when `pause` has passed after `since`. A time far in the future comes from a clock that
/// has been corrected since, and delays nothing.
fn due(since: Timestamp, pause: Duration, now: Timestamp) -> Timestamp {
    if since.is_set() && since <= now.plus(pause) { since.plus(pause) } else { now }
}

/// Returns the hosts of all routes, and that of the published console.
pub fn routed_hosts(state: &State) -> BTreeSet<&str> {
    let services = state.services().iter();
    let routes = services.flat_map(|service| service.spec.options.routes.values());
    let console = state.ingress().and_then(|ingress| ingress.console.as_ref());
    let hosts = routes.map(|route| route.host.as_str());
    let hosts = hosts.filter(|host| *host != types::route::ANY_HOST);
    hosts.chain(console.map(|c| c.host.as_str())).collect()
}

/// Returns whether the records of a host are the cluster's own, and follow the entry nodes.
pub fn manages(state: &State, host: &str) -> bool {
    let ingress = state.enabled_ingress();
    ingress.is_some_and(|ingress| ingress.managed_name(host).is_some())
}

fn name_count(ingress: &Ingress) -> usize {
    ingress.dns_zones.iter().map(|zone| zone.names.len()).sum()
}

/// Returns the ingress with an entry for each routed host of a managed zone, or `None` if it has
/// them already. A name is stored before its first write, so that no leader forgets to delete it.
pub fn with_routed_names(state: &State, now: Timestamp) -> Option<Ingress> {
    let old = state.enabled_ingress()?;
    if !old.dns_zones.iter().any(Zone::is_managed) {
        return None;
    }

    let hosts = routed_hosts(state);
    let mut new = Ingress::clone(old);
    let mut room = NAMES_MAX.saturating_sub(name_count(old));
    for zone in new.dns_zones.iter_mut().filter(|zone| zone.is_managed()) {
        let is_inside = |host: &str| old.zone_of(host).is_some_and(|owner| owner.name == zone.name);
        zone.names.retain(|host, _| is_inside(host));
        for host in hosts.iter().filter(|host| is_inside(host)) {
            if room > 0 && !zone.names.contains_key(*host) {
                zone.names.entry((*host).to_owned()).or_default();
                room -= 1;
            }
        }

        // Record since when each name has had no route.
        for (host, name) in &mut zone.names {
            if hosts.contains(host.as_str()) {
                name.unrouted_at = Timestamp::ZERO;
            } else if !name.unrouted_at.is_set() {
                name.unrouted_at = now;
                name.is_adopting = false;
            }
        }
    }

    (new != **old).then_some(new)
}

/// Returns why the records of a zone do not follow the entry nodes, or why its provider fails.
pub fn zone_problem(state: &State, zone: &Zone) -> Option<String> {
    if zone.manages_records && zone.is_paused {
        return Some(format!(
            "record management is paused, because the cluster was restored; if the original is \
             gone, run `swarmctl ingress dns add {} --manage-records`",
            zone.name
        ));
    }
    if !zone.problem.is_empty() {
        return Some(zone.problem.clone());
    }
    if !zone.is_managed() {
        return None;
    }

    let ingress = state.enabled_ingress()?;
    let mut working =
        state.nodes().iter().filter(|node| eligibility::check(state, node).is_ok()).peekable();
    if working.peek().is_none() {
        return Some("no entry node works, so the records stay as they are".to_owned());
    }
    if working.all(|node| eligibility::public_addresses(node).is_empty()) {
        return Some(format!(
            "no working entry node has a public address, so the records stay as they are; a node \
             behind NAT needs the label {}",
            eligibility::PUBLIC_ADDRESS_LABEL
        ));
    }

    let is_full = name_count(ingress) >= NAMES_MAX;
    is_full.then(|| format!("the cluster manages {NAMES_MAX} names, and adds no more"))
}

/// Returns whether the cluster is about to write the first address records of a routed host.
pub fn is_pending(state: &State, host: &str) -> bool {
    let zone = state.ingress().and_then(|ingress| ingress.zone_of(host));
    zone.filter(|zone| zone.is_managed()).is_some_and(|zone| {
        let is_new = zone.names.get(host).is_none_or(|name| {
            name.is_adopting || (name.addresses.is_empty() && name.problem.is_empty())
        });
        is_new && zone_problem(state, zone).is_none()
    })
}
