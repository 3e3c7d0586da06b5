//! Makes the deploys and removals of a stack wait for each other, in their order of arrival.
//!
//! Each command gets a *ticket* when it first asks, and keeps its place by asking again. The first
//! in the queue holds the lease while it builds, deploys and waits.
//!
//! Queues are only in the leader's memory. A command that has lost its place, through a new leader
//! or a long silence, gets it back with its ticket. If a later command has had the lease meanwhile,
//! it is *overtaken*, and fails. Releases cannot interleave in any case, because a new one ends the
//! old one.

use std::collections::BTreeMap;
use std::time::Duration;

use types::Timestamp;
use wire::swarm::v1 as pb;

use super::start::printable;

/// How long a lease, or a place in the queue, lasts without being renewed.
pub const LEASE_TIME: Duration = Duration::from_secs(10);

/// How long a command that returns with a ticket waits for earlier ones to return too.
const RETURN_TIME: Duration = Duration::from_secs(3);

/// For how long an empty queue still knows which commands are overtaken.
const MEMORY_TIME: Duration = Duration::from_secs(24 * 60 * 60);

#[derive(Debug)]
struct Place {
    token: u64,
    ticket: u64,
    user: String,
    ready_at: Timestamp,
    until: Timestamp,
}

#[derive(Debug, Default)]
struct Queue {
    /// Ordered by ticket.
    places: Vec<Place>,
    /// The ticket of the last command that got the lease.
    last_granted: u64,
    asked_at: Timestamp,
}

/// The leases of all stacks.
#[derive(Debug, Default)]
pub struct Leases(BTreeMap<String, Queue>);

impl Leases {
    /// Takes, renews or gives up a lease on behalf of `user`.
    pub fn handle(
        &mut self,
        request: &pb::ReleaseLeaseRequest,
        user: &str,
        now: Timestamp,
    ) -> pb::ReleaseLeaseResponse {
        self.0.retain(|_, queue| now < queue.asked_at.plus(MEMORY_TIME));
        let queue = self.0.entry(printable(&request.stack)).or_default();
        queue.asked_at = now;

        // The second condition ends the leases from before the clock was set back.
        queue.places.retain(|place| now < place.until && place.until <= now.plus(LEASE_TIME * 2));

        let mut answer = pb::ReleaseLeaseResponse { ticket: request.ticket, ..Default::default() };
        if request.give_up {
            queue.places.retain(|place| place.token != request.token);
        } else if (1..queue.last_granted).contains(&request.ticket) {
            answer.is_overtaken = true;
        } else {
            let index = queue.enter(request, user, now);
            let place = &mut queue.places[index];
            place.until = now.plus(LEASE_TIME);

            answer.ticket = place.ticket;
            answer.granted = index == 0 && place.ready_at <= now;
            if answer.granted {
                place.ready_at = Timestamp::ZERO;
                queue.last_granted = place.ticket;
            }
        }

        answer.holder = queue.places.first().map(|first| first.user.clone()).unwrap_or_default();
        answer
    }
}

impl Queue {
    /// Returns the index of a command's place, and gives it one if it has none.
    fn enter(&mut self, request: &pb::ReleaseLeaseRequest, user: &str, now: Timestamp) -> usize {
        if let Some(index) = self.places.iter().position(|place| place.token == request.token) {
            return index;
        }

        // A ticket is a time, so that those of different leaders can be compared.
        let newest = self.places.last().map_or(self.last_granted, |place| place.ticket);
        let (ticket, ready_at) = match request.ticket {
            0 => (now.0.max(newest.saturating_add(1)), Timestamp::ZERO),
            ticket => (ticket, now.plus(RETURN_TIME)),
        };

        let index = self.places.partition_point(|place| place.ticket <= ticket);
        let place =
            Place { token: request.token, ticket, user: printable(user), ready_at, until: now };
        self.places.insert(index, place);
        index
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A command that remembers its ticket.
    struct Client(pb::ReleaseLeaseRequest);

    impl Client {
        fn new(token: u64) -> Self {
            Self(pb::ReleaseLeaseRequest { stack: "shop".to_owned(), token, ..Default::default() })
        }

        fn ask(&mut self, leases: &mut Leases, seconds: u64) -> pb::ReleaseLeaseResponse {
            let answer = leases.handle(&self.0, "ann", Timestamp::from_secs(100 + seconds));
            self.0.ticket = answer.ticket;
            answer
        }

        fn leave(&mut self, leases: &mut Leases, seconds: u64) {
            self.0.give_up = true;
            self.ask(leases, seconds);
        }
    }

    /// Returns three commands, of which the first has the lease.
    fn queue_up(leases: &mut Leases) -> [Client; 3] {
        let mut clients = [7, 3, 5].map(Client::new);
        let granted = clients.each_mut().map(|client| client.ask(leases, 0).granted);
        assert_eq!(granted, [true, false, false]);
        clients
    }

    #[test]
    fn the_lease_goes_to_the_earliest_command_and_not_to_the_first_that_asks_again() {
        let leases = &mut Leases::default();
        let [mut first, mut second, mut third] = queue_up(leases);
        first.leave(leases, 1);

        assert!(!third.ask(leases, 1).granted);
        assert!(!Client::new(9).ask(leases, 1).granted);
        // A command whose first answer was lost has no ticket yet.
        second.0.ticket = 0;
        assert!(second.ask(leases, 2).granted);

        second.leave(leases, 2);
        assert!(third.ask(leases, 2).granted);
    }

    #[test]
    fn a_new_leader_restores_the_order() {
        let [mut first, mut second, mut third] = queue_up(&mut Leases::default());
        let leases = &mut Leases::default();

        for client in [&mut third, &mut second, &mut Client::new(9), &mut first] {
            assert!(!client.ask(leases, 5).granted);
        }
        assert!(!third.ask(leases, 9).granted);
        assert!(first.ask(leases, 9).granted);

        first.leave(leases, 9);
        assert!(!third.ask(leases, 9).granted);
        assert!(second.ask(leases, 9).granted);
    }

    #[test]
    fn a_silent_command_blocks_nobody_and_is_overtaken_when_it_returns() {
        let leases = &mut Leases::default();
        let [mut first, mut second, mut third] = queue_up(leases);
        assert!(!third.ask(leases, 9).granted);
        assert!(third.ask(leases, 10).granted);
        third.leave(leases, 11);

        for late in [&mut first, &mut second] {
            let answer = late.ask(leases, 600);
            assert!(answer.is_overtaken && !answer.granted);
        }
        assert!(Client::new(9).ask(leases, 600).granted);
    }

    #[test]
    fn a_clock_that_is_set_back_overtakes_no_new_command() {
        let leases = &mut Leases::default();
        assert!(Client::new(1).ask(leases, 3_600).granted);

        let mut next = Client::new(2);
        assert!(next.ask(leases, 0).granted);
        assert!(next.ask(leases, 1).granted);
    }
}
