//! The best known address of each raft member.
//!
//! The membership has an address for every member. A member that restarts at a new address
//! advertises it with each call, and peers use it before the log records it. Otherwise, two
//! managers could never regain quorum after one has moved. A member that does not know the
//! membership yet learns addresses from its callers.
//!
//! Callers are authenticated before their addresses are recorded here.

use std::collections::BTreeMap;

use consensus::{Membership, RaftId};

/// The maximum number of remembered callers outside the membership. They are authenticated
/// managers, so the limit only guards against bugs.
const LEARNED_MAX: usize = 256;

/// Addresses by member.
pub type Addresses = BTreeMap<RaftId, String>;

/// The known addresses, by source.
#[derive(Debug, Default)]
pub(super) struct AddressBook {
    /// Addresses from the membership.
    members: Addresses,
    /// Addresses that members advertise, where they differ from the membership.
    moved: Addresses,
    /// Addresses from third parties, used while this member cannot reach its peers.
    hints: Addresses,
    /// Addresses of callers that are not in the membership.
    learned: Addresses,
}

impl AddressBook {
    /// Returns the best known address of a member.
    pub(super) fn find(&self, member: RaftId) -> Option<&String> {
        let known = [&self.moved, &self.hints, &self.members, &self.learned];
        known.into_iter().find_map(|addrs| addrs.get(&member))
    }

    /// Returns the advertised addresses that differ from the membership.
    pub(super) fn moved(&self) -> &Addresses {
        &self.moved
    }

    /// Returns whether a member has a known address.
    pub(super) fn knows(&self, member: RaftId) -> bool {
        self.find(member).is_some()
    }

    /// Records the address of a caller that may not be in the membership yet.
    pub(super) fn learn(&mut self, member: RaftId, addr: &str) {
        let known = self.learned.contains_key(&member);
        if known || self.learned.len() < LEARNED_MAX {
            self.learned.insert(member, addr.to_owned());
        }
    }

    /// Records the address that a member advertises.
    pub(super) fn record_advertised(&mut self, member: RaftId, addr: &str) {
        match self.members.get(&member) {
            Some(known) if known == addr => drop(self.moved.remove(&member)),
            Some(_) => drop(self.moved.insert(member, addr.to_owned())),
            None => {}
        }
    }

    /// Records a member's address as reported by a third party.
    pub(super) fn record_hint(&mut self, member: RaftId, addr: &str) {
        if self.members.contains_key(&member) {
            self.hints.insert(member, addr.to_owned());
        }
    }

    /// Applies a new membership. A changed address overrides an advertised one. Hints are dropped,
    /// because receiving a membership shows that the peers are reachable.
    pub(super) fn set_membership(&mut self, membership: &Membership) {
        let addr_of = |(id, member): (&RaftId, &consensus::Member)| (*id, member.addr.clone());
        let members: Addresses = membership.members.iter().map(addr_of).collect();
        let before = std::mem::replace(&mut self.members, members);
        let members = &self.members;
        self.moved.retain(|id, _| members.contains_key(id) && members.get(id) == before.get(id));
        self.hints.clear();
        self.learned.retain(|id, _| !membership.removed.contains(id));
    }
}

#[cfg(test)]
mod tests {
    use consensus::Member;

    use super::*;

    fn id(n: u64) -> RaftId {
        RaftId::new(n).unwrap()
    }

    fn membership(members: &[(u64, &str)]) -> Membership {
        let member = |(n, addr): &(u64, &str)| {
            let member =
                Member { raft_id: id(*n), node_id: format!("n{n}"), addr: (*addr).to_owned() };
            (id(*n), member)
        };
        Membership { members: members.iter().map(member).collect(), ..Membership::default() }
    }

    fn found(book: &AddressBook, n: u64) -> Option<&str> {
        book.find(id(n)).map(String::as_str)
    }

    #[test]
    fn an_advertised_address_applies_until_the_membership_changes_it() {
        let mut book = AddressBook::default();
        book.set_membership(&membership(&[(1, "a"), (2, "b")]));
        book.record_advertised(id(2), "c");
        assert_eq!(found(&book, 2), Some("c"));
        // A change of another member's address does not affect this one.
        book.set_membership(&membership(&[(1, "x"), (2, "b")]));
        assert_eq!(found(&book, 2), Some("c"));
        assert_eq!(book.moved().len(), 1);
        book.set_membership(&membership(&[(1, "x"), (2, "d")]));
        assert_eq!((found(&book, 2), book.moved().len()), (Some("d"), 0));
    }

    #[test]
    fn a_hint_applies_until_the_next_membership() {
        let mut book = AddressBook::default();
        book.set_membership(&membership(&[(1, "a")]));
        book.record_hint(id(1), "b");
        book.record_hint(id(2), "b");
        assert_eq!((found(&book, 1), found(&book, 2)), (Some("b"), None));
        book.record_advertised(id(1), "c");
        assert_eq!(found(&book, 1), Some("c"), "its own word comes first");
        book.set_membership(&membership(&[(1, "d")]));
        assert_eq!(found(&book, 1), Some("d"));
    }

    #[test]
    fn advertising_the_original_address_clears_the_move() {
        let mut book = AddressBook::default();
        book.set_membership(&membership(&[(1, "a")]));
        book.record_advertised(id(1), "b");
        book.record_advertised(id(1), "a");
        assert_eq!((found(&book, 1), book.moved().len()), (Some("a"), 0));
    }

    #[test]
    fn only_members_can_move_and_removed_ones_are_dropped() {
        let mut book = AddressBook::default();
        book.set_membership(&membership(&[(1, "a")]));
        book.record_advertised(id(2), "b");
        assert!(!book.knows(id(2)));
        book.learn(id(2), "b");
        assert_eq!(found(&book, 2), Some("b"));
        book.record_advertised(id(1), "c");
        let mut without = membership(&[]);
        without.removed = [id(1), id(2)].into();
        book.set_membership(&without);
        assert!(!book.knows(id(1)) && !book.knows(id(2)));
    }
}
