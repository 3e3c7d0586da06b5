//! Applies the decisions of [`autoscale::Controller`].

use std::sync::Arc;

use autoscale::{ChangeKind, PERIOD, ServiceChange, is_watched};
use cluster_state::{Draft, State};
use raft_store::ReplicatedStore;
use raft_store::offload::blocking_if_large;
use types::Task;

use crate::controller::{Controller, Next};
use crate::services::scaling::Scaling;
use crate::services::usage::UsageTable;

/// Scales services by their load, and rolls back updates that cause errors.
pub(super) struct Autoscaler {
    scaling: Arc<Scaling>,
    usage: UsageTable,
    /// The last pass found no service to watch.
    is_idle: bool,
}

impl Autoscaler {
    pub(super) fn new(scaling: Arc<Scaling>, usage: UsageTable) -> Self {
        Self { scaling, usage, is_idle: false }
    }

    /// Writes one change to a service. If the write fails, the next pass decides again.
    async fn execute(&self, store: &ReplicatedStore, order: ServiceChange) {
        let edit = |draft: &mut Draft| {
            let step =
                order.step(draft.state(), control::service::rollback::after_failure).ok_or(())?;
            draft.add(step).map_err(drop)
        };
        if store.write(edit).await.is_err() {
            return;
        }

        let service = &order.service.spec.annotations.name;
        match &order.change {
            ChangeKind::Scale(decision) => {
                tracing::info!(
                    service,
                    from = decision.from,
                    to = decision.to,
                    reason = decision.reason,
                    "scaled a service"
                );
            }
            ChangeKind::RollBack(reason) => tracing::warn!(service, reason, "stopped an update"),
        }
        self.scaling.confirm(order);
    }
}

impl Controller for Autoscaler {
    const NAME: &'static str = "autoscaler";

    async fn reconcile(&mut self, store: &Arc<ReplicatedStore>, state: Arc<State>) -> Next {
        // After an idle period, collect measurements for one period first.
        if std::mem::take(&mut self.is_idle) {
            return Next::after(PERIOD);
        }

        let cpu = |task: &Task| Some(self.usage.task(task.node_id?, task.id)?.nano_cpus);
        let (orders, has_work) = blocking_if_large(state.services().len(), || {
            let orders = self.scaling.plan(&state, &cpu);
            (orders, state.services().iter().any(|service| is_watched(service)))
        });
        self.is_idle = !has_work;
        if self.is_idle {
            return Next::IDLE.or_change(is_of_watched_service);
        }

        for order in orders {
            self.execute(store, order).await;
        }
        Next::after(PERIOD)
    }

    /// Waits for a wake request, unless there is no service to watch.
    async fn woken(&mut self) {
        if self.is_idle {
            std::future::pending().await
        } else {
            self.scaling.wake_requested().await
        }
    }
}

fn is_of_watched_service(change: &cluster_state::Change) -> bool {
    matches!(change, cluster_state::Change::Service(diff) if is_watched(diff.latest()))
}
