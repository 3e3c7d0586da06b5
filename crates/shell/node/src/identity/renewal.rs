//! Schedules certificate renewals.

use std::time::Duration;

use manager::clock;
use manager::entropy::SystemEntropy;
use pki::Identity;
use tokio::time::Instant;
use types::Entropy;

/// Caps the backoff at 80 s if the cluster has requested the renewal. Some backoff remains, because
/// each attempt may issue a certificate that this node cannot use.
const FAILURES_IF_REQUESTED_MAX: u32 = 5;

/// The schedule of the next renewal.
#[derive(Debug)]
pub(crate) struct Renewal {
    due_at: Instant,
    /// The earlier retry time that applies if the cluster has requested a renewal.
    due_at_if_requested: Instant,
    /// The number of consecutive failures.
    failures: u32,
}

impl Renewal {
    /// Schedules the regular renewal of a valid certificate.
    pub(crate) fn plan(identity: &Identity) -> Self {
        let random = SystemEntropy.next_u64();
        let wall_time = pki::renew_at(identity.not_before, identity.not_after, random);
        let due_at = Instant::now() + wall_time.since(clock::now());
        Self { due_at, due_at_if_requested: due_at, failures: 0 }
    }

    /// Returns the time of the next attempt. `is_requested` means that the cluster has requested a
    /// renewal, which caps the backoff.
    pub(crate) fn due_at(&self, is_requested: bool) -> Instant {
        if is_requested { self.due_at.min(self.due_at_if_requested) } else { self.due_at }
    }

    /// Returns whether to renew now. The first attempt of a requested renewal is due at once.
    pub(crate) fn is_due(&self, is_requested: bool) -> bool {
        Instant::now() >= self.due_at(is_requested) || (is_requested && self.failures == 0)
    }

    /// Records a failure, and returns the delay until the next attempt.
    pub(crate) fn failed(&mut self, identity: &Identity) -> Duration {
        self.failures = self.failures.saturating_add(1);

        let validity_left = identity.not_after.since(clock::now());
        let pause_after =
            |failures| pki::retry_delay(failures, validity_left, SystemEntropy.next_u64());
        let pause = pause_after(self.failures);
        let capped_pause = pause_after(self.failures.min(FAILURES_IF_REQUESTED_MAX));

        let now = Instant::now();
        self.due_at = now + pause;
        self.due_at_if_requested = now + capped_pause;
        pause
    }

    /// Reschedules after the wall clock has jumped. A failed renewal is retried at once, since the
    /// clock may have been the cause.
    pub(crate) fn clock_jumped(&mut self, identity: &Identity) {
        *self = match self.failures {
            0 => Self::plan(identity),
            _ => Self { due_at: Instant::now(), due_at_if_requested: Instant::now(), failures: 0 },
        };
    }
}

#[cfg(test)]
mod tests {
    use types::{ClusterId, NodeId, NodeRole};

    use super::*;

    fn fresh() -> Identity {
        Identity {
            node_id: NodeId::MIN,
            role: NodeRole::Worker,
            cluster_id: ClusterId::MIN,
            not_before: clock::now(),
            not_after: clock::now().plus(Duration::from_secs(90 * 86_400)),
            serial: Vec::new(),
            issuer_subject: Vec::new(),
        }
    }

    #[test]
    fn clock_jump_retries_a_failed_renewal_at_once() {
        let identity = fresh();
        let mut renewal = Renewal::plan(&identity);
        assert!(renewal.is_due(true) && !renewal.is_due(false));
        renewal.failed(&identity);
        assert!(!renewal.is_due(true), "there is a pause after a failure");
        renewal.clock_jumped(&identity);
        assert!(renewal.is_due(false));
    }

    #[test]
    fn requested_renewal_has_a_shorter_backoff() {
        let identity = fresh();
        let mut renewal = Renewal::plan(&identity);
        for _ in 0..12 {
            renewal.failed(&identity);
        }
        assert!(!renewal.is_due(true), "there is a pause all the same");
        let soon = Instant::now() + Duration::from_secs(80);
        assert!(renewal.due_at(true) <= soon);
        assert!(renewal.due_at(false) > soon + Duration::from_secs(600));
    }

    #[test]
    fn clock_jump_does_not_renew_a_valid_certificate() {
        let identity = fresh();
        let mut renewal = Renewal::plan(&identity);
        renewal.clock_jumped(&identity);
        assert!(renewal.is_due(true) && !renewal.is_due(false));
    }
}
