//! Serves `swarm.v1.Volumes`. The rules are in `control::volume`.
//!
//! A *claim* records which node holds the data of a local volume.

use control::volume::{self, generations};
use replicated_store::entropy::SystemEntropy;
use replicated_store::offload::blocking_if_large;
use tonic::codegen::BoxStream;
use tonic::{Request, Response, Status};
use transport::Caller;
use wire::swarm::v1 as pb;

use crate::services::control_api::ControlApi;
use crate::services::control_api::status::OrStatus;

type Reply<T> = Result<Response<T>, Status>;

/// Serves `swarm.v1.Volumes`.
#[derive(Clone)]
pub(crate) struct VolumesApi {
    pub(crate) control: ControlApi,
}

#[tonic::async_trait]
impl rpc::v1::volumes_server::Volumes for VolumesApi {
    type ListStream = BoxStream<pb::LocalVolume>;

    async fn list(&self, request: Request<pb::ListLocalVolumesRequest>) -> Reply<Self::ListStream> {
        let state = self.control.read().await?;
        let rows = state.tasks().len() + state.services().len() + state.claims().len();
        let volumes = blocking_if_large(rows, || volume::list(&state, request.get_ref()));
        let stream = tokio_stream::iter(volumes.into_iter().map(Ok));
        Ok(Response::new(Box::pin(stream)))
    }

    async fn pin(&self, request: Request<pb::PinVolumeRequest>) -> Reply<pb::PinVolumeResponse> {
        let pin = |draft: &mut _| volume::pin(draft, request.get_ref(), &mut SystemEntropy);
        self.control.edit(pin).await
    }

    async fn release(
        &self,
        request: Request<pb::ReleaseVolumeRequest>,
    ) -> Reply<pb::ReleaseVolumeResponse> {
        let release = |draft: &mut _| volume::release(draft, request.get_ref());
        self.control.edit(release).await?;
        Ok(Response::new(pb::ReleaseVolumeResponse {}))
    }

    async fn report_deletion(
        &self,
        request: Request<pb::ReportVolumeDeletionRequest>,
    ) -> Reply<pb::ReportVolumeDeletionResponse> {
        let caller = Caller::of(&request)?.node_id()?;
        let report = |draft: &mut _| {
            volume::deletion::report(draft, caller, request.get_ref(), &mut SystemEntropy)
        };
        self.control.edit(report).await?;
        Ok(Response::new(pb::ReportVolumeDeletionResponse {}))
    }

    async fn set_policy(
        &self,
        request: Request<pb::SetVolumePolicyRequest>,
    ) -> Reply<pb::SetVolumePolicyResponse> {
        let policy = pb::VolumePolicy::try_from(request.get_ref().policy)
            .map_err(|_| Status::invalid_argument("unknown volume policy"))?;
        let set = |draft: &mut _| volume::set_policy(draft, policy.into());
        self.control.edit(set).await?;
        Ok(Response::new(pb::SetVolumePolicyResponse {}))
    }

    async fn report(
        &self,
        request: Request<pb::ReportVolumesRequest>,
    ) -> Reply<pb::ReportVolumesResponse> {
        let node = Caller::of(&request)?.node_id()?;
        let request = request.into_inner();
        let report = |draft: &mut _| volume::report(draft, node, request);
        self.control.edit(report).await?;

        let committed = self.control.read().await?;
        Ok(Response::new(generations::record_updates(&committed, node)))
    }

    async fn check_start(
        &self,
        request: Request<pb::CheckStartRequest>,
    ) -> Reply<pb::CheckStartResponse> {
        let node = Caller::of(&request)?.node_id()?;
        let request = request.into_inner();
        let state = self.control.read().await?;
        let answer = generations::check_start(&state, node, request).or_status()?;
        Ok(Response::new(answer))
    }
}
