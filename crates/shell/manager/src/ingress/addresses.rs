//! The leader's controllers for floating addresses. The rules are in `ingress_entry::floating`.
//!
//! A *floating address* is an IP address that moves between nodes. Its *holder* is the node that
//! receives its traffic, and its *provider* is the cloud API or webhook that routes it there.

mod hetzner;
pub(crate) mod providers;

use std::sync::Arc;
use std::time::Duration;

use cluster_state::{Change, Draft, State};
use control::ingress::address;
use ingress_entry::floating;
use raft_store::{ReplicatedStore, clock};

use crate::controller::{Controller, Next};

/// How often the timeouts of a new address's checks are evaluated.
const CHECK_PERIOD: Duration = Duration::from_secs(1);

/// Chooses the holders of floating addresses. It never waits for a provider.
pub(crate) struct AddressHolders;

impl Controller for AddressHolders {
    const NAME: &'static str = "holders of floating addresses";

    async fn reconcile(&mut self, store: &Arc<ReplicatedStore>, state: Arc<State>) -> Next {
        if state.ingress().is_none_or(|ingress| ingress.addresses.is_empty()) {
            return Next::IDLE.or_change(|change| matches!(change, Change::Ingress(_)));
        }

        let next = if floating::plan(&state, clock::now()).is_some() {
            let reconcile = |draft: &mut Draft| address::reconcile(draft, clock::now());
            match store.write(reconcile).await {
                Ok(()) => Next::after(CHECK_PERIOD),
                Err(_) => Next::RETRY,
            }
        } else if floating::is_waiting(&state) {
            Next::after(CHECK_PERIOD)
        } else {
            Next::IDLE
        };
        next.or_change(affects_addresses)
    }
}

fn affects_addresses(change: &Change) -> bool {
    matches!(change, Change::Ingress(_) | Change::Proxy(_) | Change::Node(_))
}
