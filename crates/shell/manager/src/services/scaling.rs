//! Serves `swarm.v1.Scaling`, and carries out what [`autoscale::Controller`] decides.

use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use autoscale::{Change, Controller, Order, Outcomes, PERIOD, is_watched};
use manager_store::clock::{self, Steady};
use manager_store::ledger::Ledger;
use manager_store::load::aside;
use store::Draft;
use tokio::sync::Notify;
use tokio::time::timeout;
use tonic::codegen::BoxStream;
use tonic::{Request, Response, Status};
use transport::Caller;
use types::{ServiceId, Task};
use wire::swarm::v1 as pb;

use crate::services::control_api::ControlApi;

type Reply<T> = Result<Response<T>, Status>;

/// What the present leadership knows about load.
#[derive(Default)]
pub struct Scaling {
    known: Mutex<Known>,
    /// A request waits for a service that sleeps.
    called: Notify,
}

struct Known {
    controller: Controller,
    clock: Steady,
}

impl Default for Known {
    fn default() -> Self {
        Self {
            controller: Controller::default(),
            clock: Steady::at(clock::now()),
        }
    }
}

impl Scaling {
    fn known(&self) -> MutexGuard<'_, Known> {
        self.known.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// The responses of a route in the last minute.
    pub(crate) fn of_route(&self, service: ServiceId, route: &str) -> Outcomes {
        let known = self.known();
        known.controller.of_route(service, route, known.clock.now())
    }

    /// Forgets an earlier leadership. `clock` is the one that stamps the statuses of tasks.
    pub(crate) fn begin(&self, clock: Option<Steady>) {
        let mut known = self.known();
        *known = Known::default();
        known.clock = clock.unwrap_or(known.clock);
    }

    /// Runs on the leader until it is dropped.
    pub(crate) async fn run(&self, ledger: Arc<Ledger>, cpu: impl Fn(&Task) -> Option<u64>) {
        loop {
            let (state, mut cursor) = ledger.subscribe();
            let (orders, has_work) = aside(state.services().len(), || {
                let mut known = self.known();
                let now = known.clock.now();
                let orders = known.controller.plan(&state, now, &cpu);
                (orders, state.services().iter().any(|s| is_watched(s)))
            });
            // Old tables must not be kept alive while nothing happens.
            drop(state);
            let matters = |change: &store::Change| match change {
                store::Change::Service(diff) => is_watched(diff.latest()),
                _ => false,
            };
            if !has_work && cursor.next_where(matters).await.is_none() {
                return;
            }
            drop(cursor);
            for order in orders {
                self.carry_out(&ledger, order).await;
            }
            let _either_way = timeout(PERIOD, self.called.notified()).await;
        }
    }

    /// An order that the log does not take is decided again.
    async fn carry_out(&self, ledger: &Ledger, order: Order) {
        let edit = |draft: &mut Draft| {
            let step = order.step(draft.state()).ok_or(())?;
            draft.add(step).map_err(drop)
        };
        if ledger.write(edit).await.is_err() {
            return;
        }
        let service = &order.service.spec.annotations.name;
        match &order.change {
            Change::Scale(decision) => {
                let (from, to, reason) = (decision.from, decision.to, &decision.reason);
                tracing::info!(service, from, to, reason, "scaled a service");
            }
            Change::RollBack(reason) => tracing::warn!(service, reason, "stopped an update"),
        }
        self.known().controller.confirm(order);
    }
}

/// Serves `swarm.v1.Scaling`.
pub(crate) struct ScalingApi {
    pub(crate) control: ControlApi,
    pub(crate) ledger: Arc<Ledger>,
    pub(crate) scaling: Arc<Scaling>,
}

#[tonic::async_trait]
impl pb::scaling_server::Scaling for ScalingApi {
    type ListAutoscalersStream = BoxStream<pb::AutoscalerStatus>;

    async fn promote(
        &self,
        request: Request<pb::PromoteServiceRequest>,
    ) -> Reply<pb::PromoteServiceResponse> {
        let asked = request.into_inner();
        let promote = |draft: &mut _| {
            let version =
                control::scaling::promote_version(draft, &asked.service_id, asked.version)?;
            Ok(pb::PromoteServiceResponse { version })
        };
        self.control.edit(promote).await
    }

    async fn list_autoscalers(
        &self,
        _: Request<pb::ListAutoscalersRequest>,
    ) -> Reply<Self::ListAutoscalersStream> {
        let state = self.control.read().await?;
        let list = || control::scaling::list(&state, &self.scaling.known().controller);
        let all = aside(state.tasks().len(), list).into_iter().map(Ok);
        Ok(Response::new(Box::pin(tokio_stream::iter(all))))
    }

    async fn report_traffic(
        &self,
        request: Request<pb::TrafficReport>,
    ) -> Reply<pb::ReportTrafficResponse> {
        let (node, state) = (Caller::of(&request)?.node_id()?, self.ledger.state());
        let report = control::scaling::report(request.into_inner());
        let mut known = self.scaling.known();
        let now = known.clock.now();
        if known.controller.record(&state, node, now, &report) {
            self.scaling.called.notify_one();
        }
        Ok(Response::new(pb::ReportTrafficResponse {}))
    }
}
