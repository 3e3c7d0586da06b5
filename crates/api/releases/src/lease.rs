//! Makes the deploys of a stack wait for each other.
//!
//! A client holds the lease while it builds, deploys and waits. Leases are only a courtesy, and a
//! new leader forgets them: releases cannot interleave anyway, because a new one ends the old one.

use std::collections::BTreeMap;
use std::time::Duration;

use types::Timestamp;
use wire::swarm::v1 as pb;

use super::start::printable;

/// How long a lease lasts without being renewed.
pub const LEASE_TIME: Duration = Duration::from_secs(10);

#[derive(Debug)]
struct Lease {
    token: u64,
    holder: String,
    until: Timestamp,
}

/// The leases of all stacks.
#[derive(Debug, Default)]
pub struct Leases(BTreeMap<String, Lease>);

impl Leases {
    /// Takes, renews or gives up a lease on behalf of `user`.
    pub fn handle(
        &mut self,
        request: &pb::ReleaseLeaseRequest,
        user: &str,
        now: Timestamp,
    ) -> pb::ReleaseLeaseResponse {
        // The second condition ends the leases from before the clock was set back.
        self.0.retain(|_, lease| now < lease.until && lease.until <= now.plus(LEASE_TIME * 2));

        let stack = printable(&request.stack);
        if let Some(other) = self.0.get(&stack).filter(|lease| lease.token != request.token) {
            return pb::ReleaseLeaseResponse { granted: false, holder: other.holder.clone() };
        }

        let holder = printable(user);
        if request.give_up {
            self.0.remove(&stack);
        } else {
            let lease =
                Lease { token: request.token, holder: holder.clone(), until: now.plus(LEASE_TIME) };
            self.0.insert(stack, lease);
        }
        pb::ReleaseLeaseResponse { granted: !request.give_up, holder }
    }
}
