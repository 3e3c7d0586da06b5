//! Serves `swarm.v1.Volumes`. The rules are in `control::volume`.
//!
//! A *claim* records which node holds the data of a local volume.

use std::sync::Arc;
use std::time::Duration;

use cluster_state::Change;
use control::volume::{self, generations, removal, setbacks};
use raft_store::ReplicatedStore;
use raft_store::entropy::SystemEntropy;
use raft_store::offload::blocking_if_large;
use tonic::codegen::BoxStream;
use tonic::{Request, Response, Status};
use transport::Caller;
use wire::swarm::v1 as pb;

use crate::services::control_api::ControlApi;
use crate::services::control_api::status::OrStatus;
use crate::volumes::deletion::requester;

type Reply<T> = Result<Response<T>, Status>;

/// How long the answer about a start may wait for a snapshot. It is below the agent's timeout.
const SNAPSHOT_WAIT: Duration = Duration::from_secs(3);

/// Serves `swarm.v1.Volumes`.
#[derive(Clone)]
pub(crate) struct VolumesApi {
    pub(crate) control: ControlApi,
    pub(crate) store: Arc<ReplicatedStore>,
}

impl VolumesApi {
    /// Waits until no snapshot holds a task back. The agent's retries would add to the downtime.
    async fn await_snapshot(&self, task_id: &str) {
        let (first, mut cursor) = self.store.subscribe();
        let mut state = Some(first);
        while state.take().is_some_and(|state| generations::awaits_snapshot(&state, task_id)) {
            state =
                cursor.next_where(|change: &Change| matches!(change, Change::Operation(_))).await;
        }
    }
}

impl rpc::v1::volumes_server::Volumes for VolumesApi {
    type ListStream = BoxStream<pb::LocalVolume>;
    type ListRemovedStream = BoxStream<pb::RemovedVolume>;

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
        let requester = requester(&self.store.state())?;
        let release = |draft: &mut _| {
            removal::release(draft, request.get_ref(), &requester, &mut SystemEntropy)
        };
        self.control.edit(release).await
    }

    async fn list_removed(
        &self,
        _: Request<pb::ListRemovedVolumesRequest>,
    ) -> Reply<Self::ListRemovedStream> {
        let state = self.control.read().await?;
        let stream = tokio_stream::iter(removal::list(&state).into_iter().map(Ok));
        Ok(Response::new(Box::pin(stream)))
    }

    async fn undelete(
        &self,
        request: Request<pb::UndeleteVolumesRequest>,
    ) -> Reply<pb::UndeleteVolumesResponse> {
        let requester = requester(&self.store.state())?;
        let undelete = |draft: &mut _| {
            removal::undelete(draft, request.get_ref(), &requester, &mut SystemEntropy)
        };
        self.control.edit(undelete).await
    }

    async fn set_keep_removed(
        &self,
        request: Request<pb::SetKeepRemovedRequest>,
    ) -> Reply<pb::SetKeepRemovedResponse> {
        let period = Duration::from_secs(request.get_ref().period_secs);
        let changed = self.control.edit(|draft: &mut _| removal::set_period(draft, period)).await?;
        Ok(Response::new(pb::SetKeepRemovedResponse { changed: changed.into_inner() }))
    }

    async fn report_spare(
        &self,
        request: Request<pb::ReportSpareRequest>,
    ) -> Reply<pb::ReportSpareResponse> {
        let node = Caller::of(&request)?.node_id()?;
        let request = request.into_inner();
        self.control.edit(|draft: &mut _| removal::report_spare(draft, node, request)).await?;
        Ok(Response::new(pb::ReportSpareResponse {}))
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

    async fn report(
        &self,
        request: Request<pb::ReportVolumesRequest>,
    ) -> Reply<pb::ReportVolumesResponse> {
        let node = Caller::of(&request)?.node_id()?;
        let request = request.into_inner();

        // The inventory must not wait for this, and the next backup compares the record again.
        if request.begins_session || !request.missed_numbers.is_empty() {
            let judge = |draft: &mut _| setbacks::report(draft, node, &request, &mut SystemEntropy);
            if let Err(status) = self.control.edit(judge).await {
                tracing::warn!(%node, error = status.message(), "cannot store a setback");
            }
        }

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
        let captured = Box::pin(self.await_snapshot(&request.task_id));
        let _the_agent_asks_again = tokio::time::timeout(SNAPSHOT_WAIT, captured).await;

        let state = self.control.read().await?;
        let answer = generations::check_start(&state, node, request.clone()).or_status()?;

        if !answer.wait_reason.is_empty()
            || setbacks::before_start(&state, node, &request).is_empty()
        {
            return Ok(Response::new(answer));
        }

        // The task is about to fill its volumes, so an empty one must be on record first. That
        // record may change the answer.
        self.control.edit(|draft: &mut _| setbacks::record_start(draft, node, &request)).await?;
        let state = self.control.read().await?;
        let answer = generations::check_start(&state, node, request).or_status()?;
        Ok(Response::new(answer))
    }
}
