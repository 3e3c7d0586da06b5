//! Parses the peers from `wg show`, and generates the arguments of `wg set`.

use std::collections::{BTreeMap, BTreeSet};
use std::net::{IpAddr, Ipv4Addr, SocketAddr};

use overlay::Peer;
use types::data_path::PublicKey;
use types::network::ipv4_without_prefix;

use super::keys;

/// The keepalive interval in seconds, as WireGuard recommends for NAT traversal.
const KEEPALIVE: u8 = 25;

/// The endpoints that the managers named last, by the peer's address inside WireGuard.
pub(super) type Endpoints = BTreeMap<Ipv4Addr, Option<IpAddr>>;

/// The peers that the interface has.
pub(super) type Configured = BTreeMap<PublicKey, Entry>;

/// The time of each peer's latest handshake, in seconds since 1970.
pub(super) type Handshakes = BTreeMap<PublicKey, u64>;

/// A peer as the interface has it.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(super) struct Entry {
    pub(super) address: Option<Ipv4Addr>,
    /// Where its packets last came from, which NAT may have chosen.
    pub(super) endpoint: Option<SocketAddr>,
    pub(super) has_keepalive: bool,
    /// In seconds since 1970, or 0 if there has been none.
    pub(super) latest_handshake: u64,
}

/// Reads the lines of `wg show dump` that follow the first.
pub(super) fn read<'a>(lines: impl Iterator<Item = &'a str>) -> Configured {
    lines.filter_map(parse_peer).collect()
}

fn parse_peer(line: &str) -> Option<(PublicKey, Entry)> {
    let fields: Vec<_> = line.split('\t').collect();
    let [key, _, endpoint, allowed, handshake, .., keepalive] = fields[..] else {
        return None;
    };

    let has_one_address = !allowed.contains(',');
    let entry = Entry {
        address: if has_one_address { ipv4_without_prefix(allowed) } else { None },
        endpoint: endpoint.parse().ok(),
        has_keepalive: keepalive != "off",
        latest_handshake: handshake.parse().unwrap_or_default(),
    };
    Some((keys::parse(key)?, entry))
}

pub(super) fn endpoints(peers: &[Peer]) -> Endpoints {
    peers.iter().map(|peer| (peer.address, peer.endpoint)).collect()
}

/// The arguments of `wg set`, one line for each peer that changes. The others keep their sessions.
pub(super) fn changes(
    configured: &Configured,
    last_named: &Endpoints,
    wanted: &[Peer],
    port: u16,
) -> String {
    let wanted_keys: BTreeSet<_> = wanted.iter().map(|peer| peer.key).collect();
    let removals = configured
        .keys()
        .filter(|key| !wanted_keys.contains(key))
        .map(|key| format!("peer {} remove\n", keys::text(*key)));
    let updates = wanted
        .iter()
        .filter(|peer| !is_up_to_date(peer, configured, last_named))
        .map(|peer| peer_arguments(peer, configured, last_named, port));

    removals.chain(updates).collect()
}

fn is_up_to_date(peer: &Peer, configured: &Configured, last_named: &Endpoints) -> bool {
    let Some(entry) = configured.get(&peer.key) else {
        return false;
    };

    let has_moved = last_named.get(&peer.address).is_some_and(|named| *named != peer.endpoint);
    let lacks_endpoint = entry.endpoint.is_none() && peer.endpoint.is_some();
    entry.address == Some(peer.address) && entry.has_keepalive && !lacks_endpoint && !has_moved
}

fn peer_arguments(
    peer: &Peer,
    configured: &Configured,
    last_named: &Endpoints,
    port: u16,
) -> String {
    let address = peer.address;
    let mut endpoint = peer.endpoint.map(|ip| SocketAddr::new(ip, port));

    // Keep the endpoint that WireGuard has learned, so that a peer behind NAT stays reachable after
    // it rotates its key.
    if last_named.get(&address) == Some(&peer.endpoint)
        && let Some(entry) = configured.values().find(|entry| entry.address == Some(address))
    {
        endpoint = entry.endpoint.or(endpoint);
    }

    let key = keys::text(peer.key);
    let endpoint = endpoint.map_or_else(String::new, |endpoint| format!(" endpoint {endpoint}"));
    format!("peer {key}{endpoint} allowed-ips {address}/32 persistent-keepalive {KEEPALIVE}\n")
}

/// Two calls of `wg set` that start a handshake with each peer: a keepalive that is turned on is
/// sent at once.
pub(super) fn handshakes(peers: &[Peer]) -> [String; 2] {
    [0, KEEPALIVE].map(|seconds| {
        let keys = peers.iter().map(|peer| keys::text(peer.key));
        keys.map(|key| format!("peer {key} persistent-keepalive {seconds}\n")).collect()
    })
}

pub(super) fn latest_handshakes(configured: &Configured) -> Handshakes {
    configured.iter().map(|(key, entry)| (*key, entry.latest_handshake)).collect()
}

/// The arguments of `wg set` that remove the peers without a handshake since `before`. The next
/// [`changes`] adds them again, which is the only way to repeat a handshake at once.
pub(super) fn restart_stalled(configured: &mut Configured, before: &Handshakes) -> String {
    let mut removals = String::new();
    for (key, entry) in configured {
        if before.get(key) == Some(&entry.latest_handshake) {
            entry.has_keepalive = false;
            removals += &format!("peer {} remove\n", keys::text(*key));
        }
    }
    removals
}

/// The arguments of `wg set` that remove the peers in `endpoints`. The next [`changes`] adds them
/// again, at those endpoints.
pub(super) fn restart_at(
    configured: &mut Configured,
    endpoints: &BTreeMap<PublicKey, SocketAddr>,
) -> String {
    let mut removals = String::new();
    for (key, entry) in configured {
        if let Some(endpoint) = endpoints.get(key) {
            entry.endpoint = Some(*endpoint);
            entry.has_keepalive = false;
            removals += &format!("peer {} remove\n", keys::text(*key));
        }
    }
    removals
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    fn peer(n: u8) -> Peer {
        Peer {
            key: PublicKey([n; 32]),
            address: [100, 64, 0, n].into(),
            endpoint: Some([192, 0, 2, n].into()),
            other_endpoints: Vec::new(),
            is_behind_nat: false,
            is_up: true,
            is_key_due: false,
        }
    }

    /// An interface that has heard these peers from a port that NAT chose.
    fn configured(peers: &[Peer]) -> Configured {
        let line = |peer: &Peer| {
            let (key, ip) = (keys::text(peer.key), peer.endpoint.unwrap());
            format!("{key}\t(none)\t{ip}:999\t{}/32\t1\t2\t3\t25\n", peer.address)
        };
        read(peers.iter().map(line).collect::<String>().lines())
    }

    #[test]
    fn adding_or_removing_a_peer_leaves_the_other_peers_unchanged() {
        let all: Vec<_> = (1..=101).map(peer).collect();
        let fewer = &all[..100];
        for named in [endpoints(fewer), Endpoints::new()] {
            assert_eq!(changes(&configured(fewer), &named, fewer, 4790), "");
            let added = changes(&configured(fewer), &named, &all, 4790);
            assert_eq!(added.lines().count(), 1);
            assert!(added.contains("endpoint 192.0.2.101:4790 allowed-ips 100.64.0.101/32"));
        }
        let removed = changes(&configured(&all), &endpoints(&all), fewer, 4790);
        assert_eq!(removed, format!("peer {} remove\n", keys::text(all[100].key)));
    }

    #[test]
    fn a_learned_endpoint_outlasts_a_rotation_but_not_a_new_address() {
        let before = [peer(1)];
        let change = |now| changes(&configured(&before), &endpoints(&before), &[now], 4790);
        let key = PublicKey([9; 32]);
        let rotated = change(Peer { key, ..peer(1) });
        assert!(rotated.contains(" remove\n") && rotated.contains("endpoint 192.0.2.1:999 "));
        let endpoint = "fd00::1".parse().ok();
        assert!(change(Peer { endpoint, ..peer(1) }).contains("endpoint [fd00::1]:4790 "));
    }

    #[test]
    fn a_peer_without_a_new_handshake_is_added_again_with_its_learned_endpoint() {
        let all = [peer(1), peer(2)];
        let mut had = configured(&all);
        let before = latest_handshakes(&had);
        had.get_mut(&all[0].key).unwrap().latest_handshake += 1;
        let stalled = keys::text(all[1].key);
        let removals = restart_stalled(&mut had, &before);
        assert_eq!(removals, format!("peer {stalled} remove\n"));
        let added = changes(&had, &endpoints(&all), &all, 4790);
        assert_eq!(added.lines().count(), 1);
        assert!(added.starts_with(&format!("peer {stalled} endpoint 192.0.2.2:999 ")));
    }

    proptest! {
        #[test]
        fn ignores_lines_without_a_key(text in "[ -<>-~\t\n]{0,200}") {
            prop_assert!(read(text.lines()).is_empty());
        }
    }
}
