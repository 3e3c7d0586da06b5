//! Serves `swarm.v1.Mirrors`. The rules are in `control::volume::replication`.
//!
//! A *replication group* keeps replicated volumes on a primary and a standby node. The leader sends
//! each node *orders*, which describe the desired state of its copies, and the node reports their
//! actual state.

use std::sync::Arc;

use cluster_state::{Change, State};
use control::volume::replication;
use raft_store::entropy::SystemEntropy;
use raft_store::{Cursor, ReplicatedStore};
use tokio::sync::mpsc;
use tokio_stream::wrappers::ReceiverStream;
use tonic::{Request, Response, Status};
use transport::Caller;
use types::NodeId;
use wire::swarm::v1 as pb;

use crate::services::control_api::ControlApi;

type Reply<T> = Result<Response<T>, Status>;

/// Serves `swarm.v1.Mirrors`.
#[derive(Clone)]
pub(crate) struct ReplicationApi {
    pub(crate) control: ControlApi,
    pub(crate) store: Arc<ReplicatedStore>,
}

/// Sends a node all of its orders whenever they change.
async fn stream_orders(
    node: NodeId,
    mut state: Arc<State>,
    mut cursor: Cursor,
    out: mpsc::Sender<Result<pb::MirrorOrders, Status>>,
) {
    let may_affect_orders = |change: &Change| match change {
        // A service names the images that a standby fetches.
        Change::ReplicationGroup(_) | Change::Service(_) => true,
        // They decide whether the standby can take over, or must overwrite the primary's copy.
        Change::Node(_) | Change::Claim(_) => true,
        Change::Inventory(diff) => {
            let mut versions = diff.old.iter().chain(&diff.new);
            versions.any(|inventory| !inventory.replication.copies.is_empty())
        }
        _ => false,
    };

    let mut last_sent = None;
    loop {
        let orders = replication::orders(&state, node);
        // Do not retain an old state while waiting.
        drop(state);
        if last_sent.as_ref() != Some(&orders) && out.send(Ok(orders.clone())).await.is_err() {
            return;
        }
        last_sent = Some(orders);

        let next = tokio::select! {
            next = cursor.next_where(may_affect_orders) => next,
            () = out.closed() => None,
        };
        let Some(next) = next else { return };
        state = next;
    }
}

impl rpc::v1::mirrors_server::Mirrors for ReplicationApi {
    type WatchStream = ReceiverStream<Result<pb::MirrorOrders, Status>>;

    async fn list(
        &self,
        request: Request<pb::ListMirrorsRequest>,
    ) -> Reply<pb::ListMirrorsResponse> {
        let state = self.control.read().await?;
        Ok(Response::new(replication::list(&state, request.get_ref())))
    }

    async fn promote(&self, request: Request<pb::PromoteMirrorRequest>) -> Reply<pb::MirrorStatus> {
        let promote =
            |draft: &mut _| replication::promote(draft, request.get_ref(), &mut SystemEntropy);
        self.control.edit(promote).await
    }

    async fn verify(&self, request: Request<pb::VerifyMirrorRequest>) -> Reply<pb::MirrorStatus> {
        let verify =
            |draft: &mut _| replication::verify(draft, request.get_ref(), &mut SystemEntropy);
        self.control.edit(verify).await
    }

    async fn watch(&self, request: Request<pb::WatchMirrorsRequest>) -> Reply<Self::WatchStream> {
        let node = Caller::of(&request)?.node_id()?;
        // After a reboot, a node takes its write permit from the first order, which must be fresh.
        self.control.read().await?;

        let (out, stream) = mpsc::channel(1);
        let (state, cursor) = self.store.subscribe();
        tokio::spawn(stream_orders(node, state, cursor, out));
        Ok(Response::new(ReceiverStream::new(stream)))
    }

    async fn report(
        &self,
        request: Request<pb::ReportMirrorsRequest>,
    ) -> Reply<pb::ReportMirrorsResponse> {
        let node = Caller::of(&request)?.node_id()?;
        let request = request.into_inner();
        let report = |draft: &mut _| replication::report(draft, node, request);
        self.control.edit(report).await?;
        Ok(Response::new(pb::ReportMirrorsResponse {}))
    }
}
