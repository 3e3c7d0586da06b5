//! Serves `swarm.v1.Scaling`, and holds the autoscaler's load statistics.

use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use autoscale::{Controller, Order, Outcomes};
use manager_store::Ledger;
use manager_store::clock::{self, Steady};
use manager_store::offload::aside;
use store::State;
use tokio::sync::Notify;
use tonic::codegen::BoxStream;
use tonic::{Request, Response, Status};
use transport::Caller;
use types::{ServiceId, Task};
use wire::swarm::v1 as pb;

use crate::services::control_api::ControlApi;

type Reply<T> = Result<Response<T>, Status>;

/// The load statistics of the current leadership.
#[derive(Default)]
pub struct Scaling {
    known: Mutex<Known>,
    /// Notified when a request arrives for a service that is scaled to zero.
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

    /// Resets the statistics for a new leadership. `clock` must be the clock of task statuses.
    pub(crate) fn begin(&self, clock: Option<Steady>) {
        let mut known = self.known();
        *known = Known::default();
        known.clock = clock.unwrap_or(known.clock);
    }

    /// Returns the changes that are due. `cpu` returns the CPU usage of a task.
    pub(crate) fn plan(&self, state: &State, cpu: &dyn Fn(&Task) -> Option<u64>) -> Vec<Order> {
        let mut known = self.known();
        let now = known.clock.now();
        known.controller.plan(state, now, cpu)
    }

    /// Records that a change was applied.
    pub(crate) fn confirm(&self, order: Order) {
        self.known().controller.confirm(order);
    }

    /// Completes when a request arrives for a service that is scaled to zero.
    pub(crate) async fn called(&self) {
        self.called.notified().await;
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
