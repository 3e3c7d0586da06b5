//! The public addresses that may be published, and since when.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::time::Duration;

use cluster_state::State;
use types::Timestamp;

use super::due;
use crate::eligibility::{check, is_connected, public_addresses};

/// How long a node must have worked before its address is added to a name.
const QUIET_TIME: Duration = Duration::from_secs(60);

/// An address is closed after this many failed probes in a row.
const PROBE_FAILURES_MAX: u32 = 3;

/// The most addresses of each family in a name. Providers limit the size of a set, and the number
/// of records in a zone.
const ADDRESSES_MAX: usize = 8;

/// Chooses among too many addresses. Those that are published stay.
fn limited(all: BTreeSet<IpAddr>, published: &BTreeSet<IpAddr>) -> BTreeSet<IpAddr> {
    let mut ranked = Vec::from_iter(all);
    ranked.sort_by_key(|address| !published.contains(address));
    let (v4, v6): (Vec<_>, Vec<_>) = ranked.into_iter().partition(IpAddr::is_ipv4);
    let first = |family: Vec<IpAddr>| family.into_iter().take(ADDRESSES_MAX);
    first(v4).chain(first(v6)).collect()
}

/// The addresses of the eligible nodes, as one leader has seen them.
#[derive(Debug, Default)]
pub(super) struct Pool {
    members: BTreeMap<IpAddr, Member>,
}

#[derive(Debug, Default)]
struct Member {
    /// Whether a node with this address has a session.
    is_connected: bool,
    /// Since when it has worked; `None` until this leader has seen it connected and open.
    steady_since: Option<Timestamp>,
    probe_failures: u32,
}

impl Member {
    fn is_open(&self) -> bool {
        self.probe_failures < PROBE_FAILURES_MAX
    }

    fn settles_at(&self, now: Timestamp) -> Option<Timestamp> {
        Some(due(self.steady_since?, QUIET_TIME, now))
    }
}

impl Pool {
    pub(super) fn observe(&mut self, state: &State, now: Timestamp) {
        let mut eligible = BTreeMap::<IpAddr, bool>::new();
        for node in state.nodes().iter().filter(|n| check(state, n).is_ok()) {
            for address in public_addresses(node) {
                *eligible.entry(address).or_default() |= is_connected(node);
            }
        }
        self.members.retain(|known, _| eligible.contains_key(known));
        for (address, is_connected) in eligible {
            let member = self.members.entry(address).or_default();
            member.is_connected = is_connected;
            if !member.is_open() {
                member.steady_since = None;
            } else if is_connected {
                member.steady_since.get_or_insert(now);
            }
        }
    }

    pub(super) fn addresses(&self) -> impl Iterator<Item = IpAddr> {
        self.members.keys().copied()
    }

    /// Counts one round of probes. If all probes of a family fail, they say nothing about the
    /// nodes: the leader may lack that family, or be behind a router without NAT loopback.
    pub(super) fn probed(&mut self, results: &[(IpAddr, bool)]) {
        for (address, is_open) in results {
            let mut others = results.iter();
            let is_telling =
                others.any(|(a, is_open)| *is_open && a.is_ipv4() == address.is_ipv4());
            if let Some(member) = self.members.get_mut(address).filter(|_| is_telling) {
                member.probe_failures =
                    if *is_open { 0 } else { member.probe_failures.saturating_add(1) };
            }
        }
    }

    /// Returns the next time at which an address has been quiet for long enough.
    pub(super) fn next_settling(&self, now: Timestamp) -> Option<Timestamp> {
        let times = self.members.values().filter_map(|m| m.settles_at(now));
        times.filter(|at| *at > now).min()
    }

    /// Returns the addresses for a name that has `published` now. It is empty if no node works.
    pub(super) fn wanted(&self, published: &BTreeSet<IpAddr>, now: Timestamp) -> BTreeSet<IpAddr> {
        let open = || self.members.iter().filter(|(_, member)| member.is_open());
        let steady = open().filter(|(address, member)| {
            let is_settled = member.settles_at(now).is_some_and(|at| at <= now);
            published.contains(*address) || (is_settled && member.is_connected)
        });
        let steady: BTreeSet<_> = steady.map(|(address, _)| *address).collect();
        if !steady.is_empty() {
            return limited(steady, published);
        }
        // A node that has just returned is better than none.
        let connected = open().filter(|(_, member)| member.is_connected);
        limited(connected.map(|(address, _)| *address).collect(), published)
    }

    /// Says why an address is added to a name, or removed from it.
    pub(super) fn explain(&self, state: &State, address: IpAddr) -> String {
        let mut nodes = state.nodes().iter();
        let Some(node) = nodes.find(|node| public_addresses(node).contains(&address)) else {
            return format!("no node has {address}");
        };
        let name = state.node_name(node.id);
        match (self.members.get(&address), check(state, node)) {
            (Some(member), _) if !member.is_open() => {
                format!("{name} accepts no connections at {address}")
            }
            (None, Err(why)) => format!("{name} {why}"),
            _ => format!("{name} is ready"),
        }
    }
}
