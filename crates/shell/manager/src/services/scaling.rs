//! Serves `swarm.v1.Scaling`, and holds the autoscaler's load statistics.

use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use autoscale::{Controller, FailingRoute, RouteResponses, ServiceChange};
use cluster_state::State;
use raft_store::ReplicatedStore;
use raft_store::clock::{self, MonotonicClock};
use raft_store::offload::blocking_if_large;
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
    inner: Mutex<Inner>,
    /// Notified when a request arrives for a service that is scaled to zero.
    wake_requested: Notify,
}

struct Inner {
    controller: Controller,
    clock: MonotonicClock,
}

impl Default for Inner {
    fn default() -> Self {
        Self { controller: Controller::default(), clock: MonotonicClock::at(clock::now()) }
    }
}

impl Scaling {
    fn inner(&self) -> MutexGuard<'_, Inner> {
        self.inner.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// The responses of a route in the last minute.
    pub(crate) fn of_route(&self, service: ServiceId, route: &str) -> RouteResponses {
        let inner = self.inner();
        inner.controller.of_route(service, route, inner.clock.now())
    }

    /// The routes that keep failing.
    pub(crate) fn failing_routes(&self) -> Vec<FailingRoute> {
        let inner = self.inner();
        inner.controller.failing_routes(inner.clock.now())
    }

    /// Resets the statistics for a new leadership. `clock` must be the clock of task statuses.
    pub(crate) fn begin(&self, clock: Option<MonotonicClock>) {
        let mut inner = self.inner();
        *inner = Inner::default();
        inner.clock = clock.unwrap_or(inner.clock);
    }

    /// Returns the changes that are due. `cpu` returns the CPU usage of a task.
    pub(crate) fn plan(
        &self,
        state: &State,
        cpu: &dyn Fn(&Task) -> Option<u64>,
    ) -> Vec<ServiceChange> {
        let mut inner = self.inner();
        let now = inner.clock.now();
        inner.controller.plan(state, now, cpu)
    }

    /// Records that a change was applied.
    pub(crate) fn confirm(&self, order: ServiceChange) {
        self.inner().controller.confirm(order);
    }

    /// Completes when a request arrives for a service that is scaled to zero.
    pub(crate) async fn wake_requested(&self) {
        self.wake_requested.notified().await;
    }
}

/// Serves `swarm.v1.Scaling`.
pub(crate) struct ScalingApi {
    pub(crate) control: ControlApi,
    pub(crate) store: Arc<ReplicatedStore>,
    pub(crate) scaling: Arc<Scaling>,
}

impl rpc::v1::scaling_server::Scaling for ScalingApi {
    type ListAutoscalersStream = BoxStream<pb::AutoscalerStatus>;

    async fn promote(
        &self,
        request: Request<pb::PromoteServiceRequest>,
    ) -> Reply<pb::PromoteServiceResponse> {
        let request = request.into_inner();
        let promote = |draft: &mut _| {
            let version = control::service::scaling::promote_version(
                draft,
                &request.service_id,
                request.version,
            )?;
            Ok(pb::PromoteServiceResponse { version })
        };
        self.control.edit(promote).await
    }

    async fn list_autoscalers(
        &self,
        _: Request<pb::ListAutoscalersRequest>,
    ) -> Reply<Self::ListAutoscalersStream> {
        let state = self.control.read().await?;
        let list = || control::service::scaling::list(&state, &self.scaling.inner().controller);
        let autoscalers = blocking_if_large(state.tasks().len(), list).into_iter().map(Ok);
        Ok(Response::new(Box::pin(tokio_stream::iter(autoscalers))))
    }

    async fn report_traffic(
        &self,
        request: Request<pb::TrafficReport>,
    ) -> Reply<pb::ReportTrafficResponse> {
        let node = Caller::of(&request)?.node_id()?;
        let state = self.store.state();
        let report = control::service::scaling::report(request.into_inner());

        let mut inner = self.scaling.inner();
        let now = inner.clock.now();
        let must_wake = inner.controller.record(&state, node, now, &report);
        if must_wake {
            self.scaling.wake_requested.notify_one();
        }
        Ok(Response::new(pb::ReportTrafficResponse {}))
    }
}
