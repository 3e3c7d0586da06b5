//! Serves `swarm.v1.Usage`. The rules are in `monitoring::usage`.

use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use monitoring::usage::{Reading, Usage};
use raft_store::ReplicatedStore;
use raft_store::offload::blocking_if_large;
use tokio::time::Instant;
use tonic::{Request, Response, Status};
use transport::Caller;
use types::{NodeId, TaskId};
use wire::swarm::v1 as pb;

/// The resource usage that nodes reported to this manager as the leader. Clones share the data.
#[derive(Clone)]
pub struct UsageTable {
    usage: Arc<Mutex<Usage>>,
    start: Instant,
}

impl Default for UsageTable {
    fn default() -> Self {
        Self { usage: Arc::default(), start: Instant::now() }
    }
}

impl UsageTable {
    /// Returns a task's latest sample, unless it is missing or out of date.
    pub fn task(&self, node: NodeId, task: TaskId) -> Option<Reading> {
        self.usage().task(self.start.elapsed(), node, task)
    }

    fn usage(&self) -> MutexGuard<'_, Usage> {
        self.usage.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// Serves `swarm.v1.Usage`.
pub(crate) struct UsageApi {
    pub(crate) table: UsageTable,
    pub(crate) store: Arc<ReplicatedStore>,
}

impl rpc::v1::usage_server::Usage for UsageApi {
    async fn report(
        &self,
        request: Request<pb::UsageReport>,
    ) -> Result<Response<pb::ReportUsageResponse>, Status> {
        let node = Caller::of(&request)?.node_id()?;
        let state = self.store.state();

        let mut usage = self.table.usage();
        let answer = usage.report(&state, self.table.start.elapsed(), node, request.get_ref());
        Ok(Response::new(answer))
    }

    async fn get(
        &self,
        request: Request<pb::GetUsageRequest>,
    ) -> Result<Response<pb::GetUsageResponse>, Status> {
        let read = || self.table.usage().get(self.table.start.elapsed(), request.get_ref());
        Ok(Response::new(blocking_if_large(self.store.state().tasks().len(), read)))
    }
}
