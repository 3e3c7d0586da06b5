//! Serves `swarm.v1.Usage`. The rules are in `control::monitoring::usage`.

use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use control::monitoring::usage::{Reading, Usage};
use replicated_store::ReplicatedStore;
use replicated_store::offload::blocking_if_large;
use tokio::time::Instant;
use tonic::{Request, Response, Status};
use transport::Caller;
use types::{NodeId, TaskId};
use wire::swarm::v1 as pb;

/// The resource usage that nodes reported to this manager as the leader. Clones share the data.
#[derive(Clone)]
pub struct UsageTable {
    known: Arc<Mutex<Usage>>,
    start: Instant,
}

impl Default for UsageTable {
    fn default() -> Self {
        Self { known: Arc::default(), start: Instant::now() }
    }
}

impl UsageTable {
    /// Returns a task's latest sample, unless it is missing or out of date.
    pub fn task(&self, node: NodeId, task: TaskId) -> Option<Reading> {
        self.known().task(self.start.elapsed(), node, task)
    }

    fn known(&self) -> MutexGuard<'_, Usage> {
        self.known.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// Serves `swarm.v1.Usage`.
pub(crate) struct UsageApi(pub(crate) UsageTable, pub(crate) Arc<ReplicatedStore>);

#[tonic::async_trait]
impl rpc::v1::usage_server::Usage for UsageApi {
    async fn report(
        &self,
        request: Request<pb::UsageReport>,
    ) -> Result<Response<pb::ReportUsageResponse>, Status> {
        let (node, state) = (Caller::of(&request)?.node_id()?, self.1.state());
        let mut known = self.0.known();
        let answer = known.report(&state, self.0.start.elapsed(), node, request.get_ref());
        Ok(Response::new(answer))
    }

    async fn get(
        &self,
        request: Request<pb::GetUsageRequest>,
    ) -> Result<Response<pb::GetUsageResponse>, Status> {
        let read = || self.0.known().get(self.0.start.elapsed(), request.get_ref());
        Ok(Response::new(blocking_if_large(self.1.state().tasks().len(), read)))
    }
}
