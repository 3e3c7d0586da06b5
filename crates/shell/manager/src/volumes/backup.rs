//! Serves `swarm.v1.Backups`: backups, restores and moves of volumes. The rules are in
//! `control::volume::backup`.

use std::sync::Arc;

use cluster_state::{Change, State};
use control::volume::backup;
use raft_store::clock;
use raft_store::entropy::SystemEntropy;
use raft_store::offload::blocking_if_large;
use raft_store::{Cursor, ReplicatedStore};
use tokio::sync::mpsc;
use tokio_stream::wrappers::ReceiverStream;
use tonic::codegen::BoxStream;
use tonic::{Request, Response, Status, Streaming};
use transport::Caller;
use types::NodeId;
use wire::swarm::v1 as pb;

use crate::services::control_api::ControlApi;
use crate::services::control_api::status::OrStatus;
use crate::volumes::move_relay::{Frames, Transfers};

type Reply<T> = Result<Response<T>, Status>;

/// Serves `swarm.v1.Backups`.
#[derive(Clone)]
pub(crate) struct BackupsApi {
    control: ControlApi,
    store: Arc<ReplicatedStore>,
    transfers: Transfers,
}

impl BackupsApi {
    pub(crate) fn new(control: ControlApi, store: Arc<ReplicatedStore>) -> Self {
        Self { control, store, transfers: Transfers::default() }
    }
}

fn stream_response<T: Send + 'static>(messages: Vec<T>) -> Response<BoxStream<T>> {
    Response::new(Box::pin(tokio_stream::iter(messages.into_iter().map(Ok))))
}

/// Sends a node the full list of its orders (the volume operations that it must run) whenever one
/// may have changed.
async fn stream_orders(
    node: NodeId,
    mut state: Arc<State>,
    mut cursor: Cursor,
    out: mpsc::Sender<Result<pb::OperationOrders, Status>>,
) {
    // The nodes of a local snapshot wait for each other.
    let involves_node = |change: &Change| match change {
        Change::Operation(diff) => {
            diff.latest().involves(node) || diff.latest().as_snapshot().is_some()
        }
        // A backup that waits for its turn names the images of the time of its capture.
        Change::Claim(diff) => {
            let claim = diff.latest();
            claim.node == node && diff.old.iter().any(|old| old.writers != claim.writers)
        }
        // These decide which volumes of previews and drills the node deletes.
        Change::Stack(diff) => diff.latest().copy.is_some(),
        Change::Service(diff) => diff.new.is_none() && types::copies::is_copy(&diff.latest().spec),
        Change::Inventory(diff) => diff.latest().id == node,
        _ => false,
    };

    loop {
        let orders = backup::orders(&state, node);
        // Do not retain an old state while waiting.
        drop(state);
        if out.send(Ok(orders)).await.is_err() {
            return;
        }

        let next = tokio::select! {
            next = cursor.next_where(involves_node) => next,
            () = out.closed() => None,
        };
        let Some(next) = next else { return };
        state = next;
    }
}

impl rpc::v1::backups_server::Backups for BackupsApi {
    type ListOperationsStream = BoxStream<pb::OperationStatus>;
    type ListHealthStream = BoxStream<pb::BackupHealth>;
    type WatchStream = ReceiverStream<Result<pb::OperationOrders, Status>>;
    type TransferStream = Frames;

    async fn add_target(
        &self,
        request: Request<pb::AddTargetRequest>,
    ) -> Reply<pb::TargetResponse> {
        let add = |draft: &mut _| backup::add_target(draft, request.get_ref(), &mut SystemEntropy);
        self.control.edit(add).await?;
        Ok(Response::new(pb::TargetResponse {}))
    }

    async fn update_target(
        &self,
        request: Request<pb::UpdateTargetRequest>,
    ) -> Reply<pb::TargetResponse> {
        let update = |draft: &mut _| backup::update_target(draft, request.get_ref());
        self.control.edit(update).await?;
        Ok(Response::new(pb::TargetResponse {}))
    }

    async fn remove_target(
        &self,
        request: Request<pb::RemoveTargetRequest>,
    ) -> Reply<pb::TargetResponse> {
        let remove = |draft: &mut _| backup::remove_target(draft, &request.get_ref().name);
        self.control.edit(remove).await?;
        Ok(Response::new(pb::TargetResponse {}))
    }

    async fn list_targets(
        &self,
        _: Request<pb::ListTargetsRequest>,
    ) -> Reply<pb::ListTargetsResponse> {
        let state = self.control.read().await?;
        Ok(Response::new(backup::list_targets(&state)))
    }

    async fn get_repository(
        &self,
        request: Request<pb::GetRepositoryRequest>,
    ) -> Reply<pb::Repository> {
        let state = self.control.read().await?;
        let found = backup::repository(&state, request.get_ref()).or_status()?;
        Ok(Response::new(found))
    }

    async fn get_kit(&self, _: Request<pb::GetKitRequest>) -> Reply<pb::GetKitResponse> {
        let state = self.control.read().await?;
        Ok(Response::new(backup::kit(&state).or_status()?))
    }

    async fn start(
        &self,
        request: Request<pb::StartOperationRequest>,
    ) -> Reply<pb::OperationStatus> {
        let start = |draft: &mut _| backup::start(draft, request.get_ref(), &mut SystemEntropy);
        self.control.edit(start).await
    }

    async fn cancel(
        &self,
        request: Request<pb::CancelOperationRequest>,
    ) -> Reply<pb::OperationStatus> {
        let cancel = |draft: &mut _| backup::cancel(draft, &request.get_ref().id);
        self.control.edit(cancel).await
    }

    async fn list_operations(
        &self,
        request: Request<pb::ListOperationsRequest>,
    ) -> Reply<Self::ListOperationsStream> {
        let state = self.control.read().await?;
        let operations = backup::operations(&state, &request.get_ref().id).or_status()?;
        Ok(stream_response(operations))
    }

    async fn list_health(
        &self,
        _: Request<pb::ListBackupHealthRequest>,
    ) -> Reply<Self::ListHealthStream> {
        let state = self.control.read().await?;
        let rows = state.services().len() + state.claims().len();
        Ok(stream_response(blocking_if_large(rows, || backup::health(&state, clock::now()))))
    }

    async fn watch(
        &self,
        request: Request<pb::WatchOperationsRequest>,
    ) -> Reply<Self::WatchStream> {
        let node = Caller::of(&request)?.node_id()?;
        // A node undoes operations that are not listed, so the first list must not be stale.
        self.control.read().await?;

        let (out, stream) = mpsc::channel(1);
        let (state, cursor) = self.store.subscribe();
        tokio::spawn(stream_orders(node, state, cursor, out));
        Ok(Response::new(ReceiverStream::new(stream)))
    }

    async fn transfer(&self, request: Request<Streaming<pb::TransferFrame>>) -> Reply<Frames> {
        let node = Caller::of(&request)?.node_id()?;
        let mut frames = request.into_inner();
        let id = frames.message().await?.unwrap_or_default().operation_id;
        let (operation, is_source) =
            backup::authorize_transfer(&self.store.state(), &id, node).or_status()?;
        Ok(Response::new(self.transfers.join(operation, is_source, frames)))
    }

    async fn report(
        &self,
        request: Request<pb::ReportOperationRequest>,
    ) -> Reply<pb::ReportOperationResponse> {
        let node = Caller::of(&request)?.node_id()?;
        let request = request.into_inner();
        let report = |draft: &mut _| backup::report(draft, node, request, &mut SystemEntropy);
        self.control.edit(report).await?;
        Ok(Response::new(pb::ReportOperationResponse {}))
    }
}
