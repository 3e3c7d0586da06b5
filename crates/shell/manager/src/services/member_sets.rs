//! Serves `swarm.v1.MemberSets`. The rules are in `control::member_sets`.

use control::member_sets;
use raft_store::clock;
use tonic::{Request, Response, Status};
use wire::swarm::v1 as pb;

use crate::services::control_api::ControlApi;

/// Serves `swarm.v1.MemberSets`.
pub(crate) struct MemberSetsApi(pub(crate) ControlApi);

impl rpc::v1::member_sets_server::MemberSets for MemberSetsApi {
    async fn list_drain_waits(
        &self,
        request: Request<pb::ListDrainWaitsRequest>,
    ) -> Result<Response<pb::ListDrainWaitsResponse>, Status> {
        let state = self.0.read().await?;
        Ok(Response::new(member_sets::drain_waits(
            &state,
            request.get_ref(),
            state.cluster_time(clock::now()),
        )))
    }

    async fn set_override(
        &self,
        request: Request<pb::SetMemberOverrideRequest>,
    ) -> Result<Response<pb::SetMemberOverrideResponse>, Status> {
        let request = request.into_inner();
        self.0.edit(|draft: &mut _| member_sets::set_override(draft, &request)).await
    }
}
