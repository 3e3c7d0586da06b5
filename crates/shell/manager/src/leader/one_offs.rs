//! Removes the one-off services that [`control::service::leases`] selects.
//!
//! A *one-off service* runs a single command for a client, which keeps renewing a *lease* on it.
//! Leases exist only in the leader's memory. A service is removed when its lease expires.

use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use cluster_state::{Change, Draft, State};
use control::service::leases::Leases;
use raft_store::ReplicatedStore;
use tokio::time::Instant;
use types::ServiceId;
use types::one_off::OneOff;

use crate::controller::{Controller, Next};

const CHECK_PERIOD: Duration = Duration::from_secs(2);

/// The leases of one-off services. Clones share them.
#[derive(Clone)]
pub struct OneOffs {
    leases: Arc<Mutex<Leases>>,
    began: Instant,
}

impl Default for OneOffs {
    fn default() -> Self {
        Self { leases: Arc::default(), began: Instant::now() }
    }
}

impl OneOffs {
    fn leases(&self) -> MutexGuard<'_, Leases> {
        self.leases.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Forgets the leases of an earlier leadership. Clients have since renewed with other leaders.
    pub(super) fn reset(&self) {
        *self.leases() = Leases::default();
    }

    pub(crate) fn renew(&self, service: ServiceId) {
        self.leases().renew(service, self.began.elapsed());
    }
}

impl Controller for OneOffs {
    const NAME: &'static str = "removal of one-off services";

    async fn reconcile(&mut self, store: &Arc<ReplicatedStore>, state: Arc<State>) -> Next {
        let expired = self.leases().expired(&state, self.began.elapsed());
        for service in expired.iter().filter_map(|id| state.services().get(*id)) {
            let id = service.id.to_string();
            let remove = |draft: &mut Draft| control::service::remove(draft, &id);
            // The next pass retries a failed write.
            if store.write(remove).await.is_ok() {
                let service = &service.spec.annotations.name;
                tracing::info!(service, "removed a one-off service whose lease expired");
            }
        }

        let is_idle = self.leases().is_empty();
        if is_idle { Next::IDLE.or_change(concerns_one_off) } else { Next::after(CHECK_PERIOD) }
    }
}

fn concerns_one_off(change: &Change) -> bool {
    matches!(change, Change::Service(diff) if OneOff::of(&diff.latest().spec).is_some())
}
