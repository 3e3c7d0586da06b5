//! The known managers, weighted by the success of past sessions.

use std::collections::BTreeMap;

use types::{Entropy, NodeId};

/// A manager.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct Peer {
    /// Its node; `None` while only an address is known, as when joining.
    pub node: Option<NodeId>,
    /// Its address, `HOST:PORT`.
    pub addr: String,
}

/// The score of a successful session; a failed session scores the negative value. A manager's
/// weight is a moving average of these scores, which are called observations.
pub(crate) const OBSERVATION: f64 = 10.0;

/// Share of an observation in the new weight.
const SMOOTHING: f64 = 0.5;

/// Weights stay between this and its negative.
const WEIGHT_MAX: f64 = 256.0;

/// Added to every weight, so that each manager is eventually tried again.
const BIAS: f64 = 0.001;

/// Managers by address.
#[derive(Debug, Default)]
pub(crate) struct Peers {
    known: BTreeMap<String, KnownPeer>,
    /// The manager that failed last, which is not tried first. If all weights are low, a random
    /// choice could otherwise pick a dead manager repeatedly.
    failed: Option<String>,
}

#[derive(Debug)]
struct KnownPeer {
    node: Option<NodeId>,
    weight: f64,
}

impl KnownPeer {
    fn to_peer(&self, addr: &str) -> Peer {
        Peer { node: self.node, addr: addr.to_owned() }
    }

    /// Returns the relative chance that this manager is chosen.
    fn chance(&self) -> f64 {
        self.weight.max(0.0) + BIAS
    }
}

impl Peers {
    pub(crate) fn new(peers: impl IntoIterator<Item = Peer>) -> Self {
        // Prefer an address without a node ID: the user just gave it, while the others were stored.
        let known = peers.into_iter().map(|Peer { node, addr }| {
            let weight = if node.is_none() { WEIGHT_MAX } else { OBSERVATION };
            (addr, KnownPeer { node, weight })
        });
        Self { known: known.collect(), failed: None }
    }

    /// Replaces the list with one from a manager, unless that is empty.
    pub(crate) fn replace(&mut self, listed: &[(Peer, i64)]) {
        let mut known = BTreeMap::new();
        for (peer, weight) in listed {
            let observed = self.known.get(&peer.addr).map(|old| old.weight.min(OBSERVATION));
            #[expect(clippy::cast_precision_loss, reason = "weights are small numbers")]
            let weight = observed.unwrap_or(*weight as f64);
            known.insert(peer.addr.clone(), KnownPeer { node: peer.node, weight });
        }

        if !known.is_empty() {
            self.known = known;
        }
    }

    /// Returns all managers in dialing order: a random one, the others by weight, and finally the
    /// one that failed last.
    pub(crate) fn in_order(&self, entropy: &mut dyn Entropy) -> Vec<Peer> {
        let first = self.choose(entropy);
        let first_addr = first.as_ref().map(|peer| &peer.addr);

        let mut others: Vec<_> =
            self.known.iter().filter(|(addr, _)| Some(*addr) != first_addr).collect();
        others.sort_by(|(_, a), (_, b)| b.weight.total_cmp(&a.weight));
        others.sort_by_key(|(addr, _)| Some(*addr) == self.failed.as_ref());

        first.into_iter().chain(others.into_iter().map(|(addr, peer)| peer.to_peer(addr))).collect()
    }

    /// Records the result of a session.
    pub(crate) fn observe(&mut self, addr: &str, observation: f64) {
        self.failed = (observation < 0.0).then(|| addr.to_owned());
        if let Some(KnownPeer { weight, .. }) = self.known.get_mut(addr) {
            let smoothed = SMOOTHING * observation + (1.0 - SMOOTHING) * *weight;
            *weight = smoothed.clamp(-WEIGHT_MAX, WEIGHT_MAX);
        }
    }

    /// Chooses a manager at random by weight. Those with a negative weight are a last resort.
    fn choose(&self, entropy: &mut dyn Entropy) -> Option<Peer> {
        let excluded = if self.known.len() > 1 { self.failed.as_ref() } else { None };
        let candidates = || self.known.iter().filter(move |(addr, _)| Some(*addr) != excluded);

        // Lay the chances end to end, and pick a random point on that line.
        let total: f64 = candidates().map(|(_, peer)| peer.chance()).sum();
        #[expect(clippy::cast_precision_loss, reason = "a random fraction needs no more bits")]
        let fraction = entropy.next_u64() as f64 / u64::MAX as f64;
        let mut point = fraction * total;

        let mut chosen = None;
        for (addr, peer) in candidates() {
            chosen = Some((addr, peer));
            point -= peer.chance();
            if point <= 0.0 {
                break;
            }
        }
        chosen.map(|(addr, peer)| peer.to_peer(addr))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use types::entropy::SeededEntropy;

    fn peer(addr: &str) -> Peer {
        Peer { node: Some(NodeId::MIN), addr: addr.into() }
    }

    fn count(peers: &Peers, addr: &str) -> usize {
        let mut entropy = SeededEntropy::new(3);
        let chosen = (0..1000).filter_map(|_| peers.choose(&mut entropy));
        chosen.filter(|p| p.addr == addr).count()
    }

    #[test]
    fn managers_are_chosen_by_weight() {
        let mut peers = Peers::new([peer("a"), peer("b")]);
        assert!((400..600).contains(&count(&peers, "a")));
        peers.observe("b", -OBSERVATION);
        peers.observe("a", OBSERVATION);
        assert!(count(&peers, "b") < 5, "a failure halves 10 to 0");
        for _ in 0..10 {
            peers.observe("a", -OBSERVATION);
            peers.observe("b", -OBSERVATION);
        }
        assert_eq!(count(&peers, "a"), 1000, "b failed a moment ago");
        peers.observe("b", OBSERVATION);
        peers.observe("b", OBSERVATION);
        assert!(count(&peers, "b") > 990);
    }

    #[test]
    fn alternates_between_failing_managers_and_retries_a_single_one() {
        let mut peers = Peers::new([peer("a"), peer("b"), peer("c")]);
        for addr in ["a", "b", "c"] {
            for _ in 0..5 {
                peers.observe(addr, -OBSERVATION);
            }
        }
        assert_eq!(count(&peers, "c"), 0, "it failed a moment ago");
        assert!((400..600).contains(&count(&peers, "a")), "any of the others");
        let mut only = Peers::new([peer("a")]);
        only.observe("a", -OBSERVATION);
        assert_eq!(count(&only, "a"), 1000);
    }

    #[test]
    fn replaces_the_peers_unless_the_list_is_empty() {
        let mut peers = Peers::new([peer("a"), peer("b")]);
        peers.replace(&[(peer("b"), 10), (peer("c"), 10)]);
        assert_eq!(count(&peers, "a"), 0);
        assert!(count(&peers, "c") > 400);
        peers.replace(&[]);
        assert!(count(&peers, "c") > 400);
        assert_eq!(Peers::default().choose(&mut SeededEntropy::new(1)), None);
    }
}
