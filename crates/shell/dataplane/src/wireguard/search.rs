//! Tries the other addresses of a peer that does not answer.
//!
//! A *turn* removes the peer from the interface, and adds it again with its next address. That ends
//! its session and starts a handshake. So an address gets no traffic, not even encrypted, until the
//! peer has proven its key there.
//!
//! A peer without a handshake loses nothing by a turn, and gets one at each check. A peer that has
//! a session may only be slow, and gets one after [`SILENCE_MAX`]. A peer with a single address
//! never gets one. See `design/networks.md`.

use std::collections::BTreeMap;
use std::net::{IpAddr, SocketAddr};
use std::time::{Duration, Instant};

use overlay::Peer;
use types::data_path::PublicKey;

use super::peers::Entry;

/// The time for a handshake at one address. It is just below the period of the checks.
const HANDSHAKE_TIME: Duration = Duration::from_secs(4);

/// How long a peer that has a session may be silent before its other addresses are tried.
const SILENCE_MAX: Duration = Duration::from_secs(20);

/// What is known about a peer at one check.
#[derive(Clone, Copy)]
pub(super) struct Observation<'a> {
    pub(super) peer: &'a Peer,
    pub(super) entry: &'a Entry,
    /// Whether it has missed several probes in a row.
    pub(super) is_silent: bool,
    /// An address at which this node has reached it by other means.
    pub(super) proven_address: Option<IpAddr>,
}

/// The searches for the peers that do not answer.
#[derive(Default)]
pub(super) struct Searches(BTreeMap<PublicKey, Search>);

struct Search {
    /// The endpoint before the first turn. NAT may have chosen its port, so it is a candidate too.
    original: Option<SocketAddr>,
    /// The position of the last turn's address among the candidates.
    position: usize,
    /// When the search began, took a turn or saw a new handshake.
    waiting_since: Instant,
    latest_handshake: u64,
}

impl Searches {
    /// Returns the next endpoint of each peer whose turn has come.
    pub(super) fn advance<'a>(
        &mut self,
        observations: impl Iterator<Item = Observation<'a>>,
        port: u16,
        now: Instant,
    ) -> BTreeMap<PublicKey, SocketAddr> {
        let mut previous = std::mem::take(&mut self.0);
        let mut turns = BTreeMap::new();

        for seen in observations {
            let Observation { peer, entry, .. } = seen;
            if !peer.is_up || (entry.latest_handshake != 0 && !seen.is_silent) {
                continue;
            }

            let mut search = previous.remove(&peer.key).unwrap_or(Search {
                original: entry.endpoint,
                position: 0,
                waiting_since: now,
                latest_handshake: entry.latest_handshake,
            });
            turns.extend(search.advance(seen, port, now).map(|endpoint| (peer.key, endpoint)));
            self.0.insert(peer.key, search);
        }
        turns
    }
}

impl Search {
    fn advance(&mut self, seen: Observation<'_>, port: u16, now: Instant) -> Option<SocketAddr> {
        if seen.entry.latest_handshake != self.latest_handshake {
            self.latest_handshake = seen.entry.latest_handshake;
            self.waiting_since = now;
        }

        let patience = if self.latest_handshake == 0 { HANDSHAKE_TIME } else { SILENCE_MAX };
        if now.duration_since(self.waiting_since) < patience {
            return None;
        }

        let candidates = self.candidates(seen, port);
        if candidates.iter().all(|candidate| Some(*candidate) == seen.entry.endpoint) {
            return None;
        }

        self.position = (self.position + 1) % candidates.len();
        self.waiting_since = now;
        self.latest_handshake = 0;
        candidates.get(self.position).copied()
    }

    fn candidates(&self, seen: Observation<'_>, port: u16) -> Vec<SocketAddr> {
        let others = seen.peer.other_endpoints.iter().copied();
        let ips = seen.proven_address.into_iter().chain(seen.peer.endpoint).chain(others);

        let mut candidates = Vec::from_iter(self.original);
        for candidate in ips.map(|ip| SocketAddr::new(ip, port)) {
            if !candidates.contains(&candidate) {
                candidates.push(candidate);
            }
        }
        candidates
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// An interface with one peer, which is checked every five seconds.
    struct Interface {
        searches: Searches,
        peer: Peer,
        entry: Entry,
        is_silent: bool,
        proven_address: Option<IpAddr>,
        now: Instant,
    }

    impl Interface {
        fn new(other_endpoints: &[&str]) -> Self {
            let peer = Peer {
                key: PublicKey([1; 32]),
                address: [100, 64, 0, 1].into(),
                endpoint: "192.0.2.1".parse().ok(),
                other_endpoints: other_endpoints.iter().map(|ip| ip.parse().unwrap()).collect(),
                is_behind_nat: false,
                is_up: true,
                is_key_due: false,
            };
            Self {
                searches: Searches::default(),
                peer,
                entry: Entry { endpoint: "192.0.2.1:4790".parse().ok(), ..Entry::default() },
                is_silent: true,
                proven_address: None,
                now: Instant::now(),
            }
        }

        /// Returns the endpoints of the turns that some checks take.
        fn check(&mut self, checks: usize) -> Vec<String> {
            let mut taken = Vec::new();
            for _ in 0..checks {
                self.now += Duration::from_secs(5);
                let seen = Observation {
                    peer: &self.peer,
                    entry: &self.entry,
                    is_silent: self.is_silent,
                    proven_address: self.proven_address,
                };
                for endpoint in self.searches.advance([seen].into_iter(), 4790, self.now).values() {
                    self.entry = Entry { endpoint: Some(*endpoint), ..Entry::default() };
                    taken.push(endpoint.to_string());
                }
            }
            taken
        }
    }

    #[test]
    fn all_addresses_are_tried_in_turn_until_a_handshake_succeeds() {
        let mut interface = Interface::new(&["10.0.0.1"]);
        interface.proven_address = "192.0.2.9".parse().ok();
        let expected = ["192.0.2.9:4790", "10.0.0.1:4790", "192.0.2.1:4790", "192.0.2.9:4790"];
        assert_eq!(interface.check(5), expected);

        // The probes take a while to notice.
        interface.entry.latest_handshake = 1;
        assert!(interface.check(3).is_empty());
        interface.is_silent = false;
        assert!(interface.check(100).is_empty());
    }

    #[test]
    fn a_peer_that_is_silent_now_and_then_keeps_its_session() {
        let mut interface = Interface::new(&["10.0.0.1"]);
        interface.entry.latest_handshake = 1;

        for is_silent in [true, false].repeat(10) {
            interface.is_silent = is_silent;
            assert!(interface.check(4).is_empty());
        }
    }

    #[test]
    fn the_port_that_nat_chose_is_tried_again() {
        let mut interface = Interface::new(&[]);
        interface.entry.endpoint = "192.0.2.1:999".parse().ok();
        interface.entry.latest_handshake = 1;

        assert_eq!(interface.check(6), ["192.0.2.1:4790", "192.0.2.1:999"]);
    }

    #[test]
    fn a_peer_that_is_down_or_has_one_address_is_left_alone() {
        assert!(Interface::new(&[]).check(100).is_empty());

        let mut interface = Interface::new(&["10.0.0.1"]);
        interface.peer.is_up = false;
        assert!(interface.check(100).is_empty());
    }
}
