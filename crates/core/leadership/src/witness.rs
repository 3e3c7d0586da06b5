//! The rules for a raft group with witnesses. See `design/witness.md`.
//!
//! A *full manager* is one that is not a witness. A witness may win an election, since it may have
//! the only current log. It then offers the leadership to a full manager, as [`Offers`] decides.

use std::collections::BTreeMap;
use std::time::Duration;

use backoff::Backoff;
use cluster_state::State;
use types::{Node, NodeId, NodeRole};

use crate::member::Member;

/// The pause between two offers to one manager. It grows, because a manager that has needed another
/// offer probably cannot lead, and each transfer interrupts the sessions of all nodes.
const OFFER_BACKOFF: Backoff = Backoff::new(Duration::from_secs(5), Duration::from_secs(600));

/// How long an offer is remembered. It exceeds the longest pause.
const OFFER_MEMORY: Duration = Duration::from_secs(1_800);

/// Returns whether the node with this ID is a witness.
pub fn is_witness(state: &State, id: NodeId) -> bool {
    state.nodes().get(id).is_some_and(|node| node.is_witness())
}

/// Returns the members that are not witnesses.
pub fn full_managers(state: &State, mut members: Vec<Member>) -> Vec<Member> {
    members.retain(|member| !is_witness(state, member.node_id));
    members
}

/// Returns whether `node` is a full manager, and all other managers that stay are witnesses.
pub fn is_last_full_manager(state: &State, node: NodeId) -> bool {
    let staying = state.nodes().iter().filter(|node| node.spec.desired_role == NodeRole::Manager);
    let (witnesses, full): (Vec<_>, Vec<_>) = staying.partition(|node| node.is_witness());
    !witnesses.is_empty() && matches!(full[..], [only] if only.id == node)
}

/// Returns the full managers that could take over from the leader, and would not have to step down
/// for a demotion or a reboot.
pub fn successors<'a>(state: &'a State, members: &'a [Member]) -> impl Iterator<Item = &'a Member> {
    let may_lead = |node: &Node| {
        !node.is_witness()
            && node.spec.desired_role == NodeRole::Manager
            && !node.is_in_maintenance()
    };
    members.iter().filter(move |member| {
        let node = state.nodes().get(member.node_id);
        member.voter && member.reachable && !member.leader && node.is_some_and(|n| may_lead(n))
    })
}

/// How many managers store a pushed blob before the push succeeds.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Copies {
    /// With fewer, the push fails. Every quorum has that many full managers.
    pub required: usize,
    /// With fewer, the push warns. Without witnesses, this equals `required`.
    pub wanted: usize,
}

impl Copies {
    /// Returns the numbers for a group of `voters`, of which `full` are full managers.
    pub fn of(voters: usize, full: usize) -> Self {
        let majority = types::quorum::majority(voters);
        let witnesses = voters.saturating_sub(full);
        Self {
            required: majority.saturating_sub(witnesses).max(1),
            wanted: majority.min(full).max(1),
        }
    }
}

/// The offers of leadership that a witness has made. They outlive its leaderships.
#[derive(Debug, Default)]
pub struct Offers(BTreeMap<NodeId, Offer>);

#[derive(Debug)]
struct Offer {
    made_at: Duration,
    /// The number of earlier offers to the same manager.
    repeats: u32,
}

impl Offers {
    /// Chooses one of the `able` managers that has the `committed` entry, and records an offer to
    /// it. `now` is a monotonic time.
    pub fn make<'a>(
        &mut self,
        able: impl Iterator<Item = &'a Member>,
        committed: u64,
        now: Duration,
    ) -> Option<&'a Member> {
        self.0.retain(|_, offer| now < offer.made_at + OFFER_MEMORY);

        let last_offer = |member: &Member| self.0.get(&member.node_id);
        let is_due = |offer: &Offer| offer.made_at + OFFER_BACKOFF.delay(offer.repeats) <= now;
        let offers_to = |member: &Member| last_offer(member).map_or(0, |offer| offer.repeats + 1);
        let chosen = able
            .filter(|member| member.match_index >= committed)
            .filter(|member| last_offer(member).is_none_or(is_due))
            .min_by_key(|member| offers_to(member))?;

        let offer = Offer { made_at: now, repeats: offers_to(chosen) };
        self.0.insert(chosen.node_id, offer);
        Some(chosen)
    }
}

#[cfg(test)]
mod tests {
    use cluster_state::{Action, Transaction};
    use types::{NodeSpec, Timestamp};

    use super::*;

    fn id(number: u64) -> NodeId {
        NodeId::from_u128(number.into()).unwrap()
    }

    fn node(number: u64, desired_role: NodeRole) -> Node {
        Node::new(id(number), NodeSpec { desired_role, ..NodeSpec::default() })
    }

    fn state(nodes: Vec<Node>) -> State {
        let actions = nodes.into_iter().map(|node| Action::Create(node.into())).collect();
        let at = Timestamp::ZERO;
        let mut state = State::default();
        state.apply(&Transaction { digest: None, version: 1, at, actions }).unwrap();
        state
    }

    fn member(number: u64, match_index: u64) -> Member {
        Member {
            raft_id: number,
            node_id: id(number),
            addr: String::new(),
            leader: false,
            voter: true,
            reachable: true,
            match_index,
        }
    }

    fn offer(offers: &mut Offers, members: &[Member], seconds: u64) -> Option<u64> {
        offers.make(members.iter(), 10, Duration::from_secs(seconds)).map(|member| member.raft_id)
    }

    #[test]
    fn only_a_reachable_full_manager_that_stays_is_a_successor() {
        use NodeRole::{Manager, Worker};
        let witness = node(1, Manager).into_witness();
        let state = state(vec![witness, node(2, Worker), node(3, Manager), node(4, Manager)]);
        let silent = Member { reachable: false, ..member(3, 0) };
        let members = [member(1, 0), member(2, 0), silent, member(4, 0)];

        let found: Vec<_> = successors(&state, &members).map(|member| member.raft_id).collect();
        assert_eq!(found, [4]);
    }

    #[test]
    fn a_manager_that_is_being_demoted_does_not_count_as_full() {
        use NodeRole::{Manager, Worker};
        let with_second =
            |role| state(vec![node(1, Manager), node(2, role), node(3, Manager).into_witness()]);

        assert!(!is_last_full_manager(&with_second(Manager), id(1)));
        assert!(is_last_full_manager(&with_second(Worker), id(1)));
        assert!(!is_last_full_manager(&with_second(Worker), id(3)));
    }

    #[test]
    fn leadership_is_offered_only_to_a_manager_that_has_caught_up() {
        let mut offers = Offers::default();
        assert_eq!(offer(&mut offers, &[member(1, 9)], 0), None);
        assert_eq!(offer(&mut offers, &[member(1, 9), member(2, 10)], 0), Some(2));
    }

    #[test]
    fn a_manager_that_hands_the_leadership_back_gets_it_ever_more_rarely() {
        let mut offers = Offers::default();
        let only = [member(1, 10)];
        let times: Vec<_> =
            (0..200).filter(|at| offer(&mut offers, &only, *at).is_some()).collect();
        assert_eq!(times, [0, 5, 15, 35, 75, 155]);

        // Another manager is preferred, and a quiet period ends the distrust.
        assert_eq!(offer(&mut offers, &[member(1, 10), member(2, 10)], 1_000), Some(2));
        assert_eq!(offer(&mut offers, &only, 2_000), Some(1));
        assert_eq!(offer(&mut offers, &only, 2_005), Some(1));
    }

    #[test]
    fn a_witness_lowers_the_required_copies_but_not_the_wanted_ones() {
        assert_eq!(Copies::of(1, 1), Copies { required: 1, wanted: 1 });
        assert_eq!(Copies::of(3, 3), Copies { required: 2, wanted: 2 });
        assert_eq!(Copies::of(3, 2), Copies { required: 1, wanted: 2 });
        assert_eq!(Copies::of(3, 1), Copies { required: 1, wanted: 1 });
        assert_eq!(Copies::of(5, 4), Copies { required: 2, wanted: 3 });
    }
}
