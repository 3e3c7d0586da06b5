//! Serves `swarm.v1.Overview`. The rules are in `monitoring::overview`.

use std::sync::Arc;

use raft_store::ReplicatedStore;
use raft_store::offload::blocking_if_large;
use tonic::{Request, Response, Status};
use wire::swarm::v1 as pb;

use crate::services::control_api::access::{Masks, principal};

/// Serves `swarm.v1.Overview`.
pub(crate) struct OverviewApi {
    pub(crate) store: Arc<ReplicatedStore>,
    pub(crate) masks: Masks,
}

impl rpc::v1::overview_server::Overview for OverviewApi {
    async fn get(
        &self,
        request: Request<pb::GetOverviewRequest>,
    ) -> Result<Response<pb::ClusterOverview>, Status> {
        let unmasked = self.store.state();
        let state = self.masks.visible(unmasked.clone(), principal(&unmasked)?);

        let rows = state.tasks().len() + state.services().len();
        let read = || monitoring::overview::get(&state, request.get_ref(), crate::clock::now());
        Ok(Response::new(blocking_if_large(rows, read)))
    }
}
