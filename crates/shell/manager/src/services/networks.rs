//! Streams the endpoints of overlay networks to nodes, and attaches standalone containers.
//!
//! Only the leader serves this. A follower may not know a node's tasks yet, and a node leaves any
//! network that is missing from its updates. A slow node receives the latest state, not a backlog.
//!
//! The *registry* holds the endpoints of all networks, and has a version. Nodes confirm each
//! version that they have applied, so that a stopping task can wait until nobody sends it
//! connections. See `design/networks.md`.

mod drain;

use std::sync::Arc;
use std::time::Duration;

use cluster_state::Change;
use control::ControlError;
use control::network::attachment;
use control::network::data_path;
use overlay::{Confirmations, NodeSubscription, Registry};
use raft_store::entropy::SystemEntropy;
use raft_store::offload::blocking_if_large;
use raft_store::{Cursor, FeedItem, ReplicatedStore};
use tokio::sync::{mpsc, watch};
use tokio_stream::wrappers::ReceiverStream;
use tokio_util::sync::CancellationToken;
use tonic::{Request, Response, Status};
use transport::Caller;
use types::{Attachment, NodeId, TaskId};
use wire::swarm::v1 as pb;

use crate::services::control_api::ControlApi;
use crate::services::control_api::status::{OrStatus, error_status};

/// The number of messages that are buffered for a slow node.
const QUEUE: usize = 4;

/// Changes within this interval are sent together, because each update costs every node on the
/// network a few milliseconds in the kernel.
const BATCH_INTERVAL: Duration = Duration::from_millis(20);

/// How long a call waits for the allocator, which takes milliseconds while there is a leader.
const ALLOCATION_TIME_MAX: Duration = Duration::from_secs(10);

/// How long one call waits for a drain. The caller's retry reads a newer state, in which a node
/// that has not confirmed the drain may be marked as down.
const DRAIN_CALL_TIME_MAX: Duration = Duration::from_secs(1);

/// Serves `swarm.v1.Networks`.
#[derive(Clone)]
pub struct NetworksApi {
    registry: watch::Receiver<Registry>,
    confirmations: watch::Sender<Confirmations>,
    store: Arc<ReplicatedStore>,
    control: ControlApi,
}

impl NetworksApi {
    /// Creates the service. [`track_registry`] keeps `registry` up to date.
    pub fn new(
        registry: watch::Receiver<Registry>,
        store: Arc<ReplicatedStore>,
        control: ControlApi,
    ) -> Self {
        Self { registry, confirmations: watch::Sender::default(), store, control }
    }

    /// Waits until the allocator has assigned an address to an attachment, or has failed.
    async fn wait_for_allocation(&self, task: TaskId) -> Option<Result<String, ControlError>> {
        let (mut state, mut cursor) = self.store.subscribe();
        let is_this_task =
            |change: &Change| matches!(change, Change::Task(diff) if diff.latest().id == task);
        loop {
            if let Some(outcome) = attachment::outcome(&state, task) {
                return Some(outcome);
            }
            state = cursor.next_where(is_this_task).await?;
        }
    }
}

/// Updates the network registry from the committed feed, until `stop` is cancelled.
pub async fn track_registry(
    store: Arc<ReplicatedStore>,
    out: watch::Sender<Registry>,
    stop: CancellationToken,
) {
    let (state, mut cursor) = store.subscribe();
    let mut registry = Registry::new(&state);
    // Do not retain an old state while waiting.
    drop(state);
    out.send_replace(registry.clone());

    loop {
        let update = tokio::select! {
            update = cursor.next() => update,
            () = stop.cancelled() => return,
        };
        let Some(update) = update else { return };
        if catch_up(&mut registry, &mut cursor, update) {
            out.send_replace(registry.clone());
            tokio::time::sleep(BATCH_INTERVAL).await;
        }
    }
}

/// Applies all pending updates, and returns whether the registry changed.
fn catch_up(registry: &mut Registry, cursor: &mut Cursor, update: FeedItem) -> bool {
    let mut has_changed = false;
    let mut next = Some(update);
    while let Some(update) = next {
        match update {
            FeedItem::Resync(state) => {
                *registry = blocking_if_large(state.tasks().len(), || Registry::new(&state));
                has_changed = true;
            }
            FeedItem::Commits(commits, state) => {
                let changes = commits.iter().flat_map(|commit| &commit.changes);
                blocking_if_large(changes.clone().count(), || {
                    changes.for_each(|change| has_changed |= registry.observe(change, &state));
                });
            }
        }
        next = cursor.try_next();
    }
    has_changed
}

/// Records which registry versions were sent to one node.
struct Listener {
    node: NodeId,
    confirmations: watch::Sender<Confirmations>,
}

impl Listener {
    fn record_sent(&self, version: u64, had_news: bool) {
        self.confirmations.send_modify(|confirmations| {
            confirmations.record_sent(self.node, version, had_news);
        });
    }
}

/// Sends a node the changes to its networks, in batches, until it disconnects.
async fn stream_updates(
    mut registry: watch::Receiver<Registry>,
    mut subscription: NodeSubscription,
    listener: Listener,
    out: mpsc::Sender<Result<pb::NetworkNews, Status>>,
) {
    let mut is_first = true;
    loop {
        let current = registry.borrow_and_update().clone();
        let news = subscription.updates(&current);
        let must_send = is_first || !news.is_empty();

        let more = |news| pb::NetworkNews { more: true, ..pb::NetworkNews::from(&news) };
        // An empty message with the version ends the batch.
        let end_of_batch = must_send
            .then(|| pb::NetworkNews { version: current.version(), ..pb::NetworkNews::default() });
        listener.record_sent(current.version(), must_send);
        for message in news.into_iter().map(more).chain(end_of_batch) {
            if out.send(Ok(message)).await.is_err() {
                return;
            }
        }
        is_first = false;

        let is_open = tokio::select! {
            changed = registry.changed() => changed.is_ok(),
            () = out.closed() => false,
        };
        if !is_open {
            return;
        }
    }
}

impl rpc::v1::networks_server::Networks for NetworksApi {
    type WatchStream = ReceiverStream<Result<pb::NetworkNews, Status>>;

    async fn watch(
        &self,
        request: Request<pb::WatchNetworksRequest>,
    ) -> Result<Response<Self::WatchStream>, Status> {
        let node = Caller::of(&request)?.node_id()?;
        let (out, stream) = mpsc::channel(QUEUE);
        let subscription = NodeSubscription::new(node);

        let state = self.store.state();
        self.confirmations.send_modify(|confirmations| confirmations.prune(&state));
        let listener = Listener { node, confirmations: self.confirmations.clone() };
        tokio::spawn(stream_updates(self.registry.clone(), subscription, listener, out));
        Ok(Response::new(ReceiverStream::new(stream)))
    }

    async fn confirm(
        &self,
        request: Request<pb::ConfirmNetworksRequest>,
    ) -> Result<Response<pb::ConfirmNetworksResponse>, Status> {
        let node = Caller::of(&request)?.node_id()?;
        let version = request.get_ref().version;
        self.confirmations.send_modify(|confirmations| confirmations.confirm(node, version));
        Ok(Response::new(pb::ConfirmNetworksResponse {}))
    }

    async fn await_drain(
        &self,
        request: Request<pb::AwaitDrainRequest>,
    ) -> Result<Response<pb::AwaitDrainResponse>, Status> {
        let Ok(task) = request.get_ref().task_id.parse() else {
            return Err(Status::invalid_argument("invalid task ID"));
        };

        let state = self.store.state();
        let confirmations = self.confirmations.subscribe();
        let drained = drain::wait_until_drained(&state, task, self.registry.clone(), confirmations);
        match tokio::time::timeout(DRAIN_CALL_TIME_MAX, drained).await {
            Ok(Some(())) => Ok(Response::new(pb::AwaitDrainResponse {})),
            Ok(None) | Err(_) => {
                Err(Status::unavailable("a node has not confirmed the change yet"))
            }
        }
    }

    async fn find(
        &self,
        request: Request<pb::FindNetworkRequest>,
    ) -> Result<Response<pb::FindNetworkResponse>, Status> {
        let state = self.control.read().await?;
        let found = attachment::find(&state, &request.get_ref().name).or_status()?;
        let network = found.map(|network| network.as_ref().into());
        Ok(Response::new(pb::FindNetworkResponse { network }))
    }

    async fn attach(
        &self,
        request: Request<pb::AttachContainerRequest>,
    ) -> Result<Response<pb::AttachContainerResponse>, Status> {
        let node = Caller::of(&request)?.node_id()?;
        let wanted = Attachment::try_from(request.into_inner())
            .map_err(|error| error_status(error.into()))?;
        let attach = |draft: &mut _| attachment::attach(draft, node, &wanted, &mut SystemEntropy);
        let task = self.control.edit(attach).await?.into_inner();

        let allocation = self.wait_for_allocation(task);
        let Ok(Some(outcome)) = tokio::time::timeout(ALLOCATION_TIME_MAX, allocation).await else {
            return Err(Status::unavailable("no address was given out in time"));
        };
        if outcome.is_err() {
            let detach = |draft: &mut _| attachment::detach(draft, node, &wanted.endpoint);
            let _best_effort = self.control.edit(detach).await;
        }
        let addr = outcome.or_status()?;

        let state = self.control.read().await?;
        let dual = state.networks().get(wanted.network).and_then(|network| network.dual_stack());
        let ipv6 = dual.and_then(|dual| dual.cidr_of(types::network::ipv4_without_prefix(&addr)?));
        Ok(Response::new(pb::AttachContainerResponse {
            task_id: task.to_string(),
            ipv6_addr: ipv6.unwrap_or_default(),
            addr,
        }))
    }

    async fn detach(
        &self,
        request: Request<pb::DetachContainerRequest>,
    ) -> Result<Response<pb::DetachContainerResponse>, Status> {
        let node = Caller::of(&request)?.node_id()?;
        let endpoint = request.into_inner().endpoint_id;
        let detach = |draft: &mut _| attachment::detach(draft, node, &endpoint);
        self.control.edit(detach).await?;
        Ok(Response::new(pb::DetachContainerResponse {}))
    }

    async fn report_data_path(
        &self,
        request: Request<pb::ReportDataPathRequest>,
    ) -> Result<Response<pb::ReportDataPathResponse>, Status> {
        let node = Caller::of(&request)?.node_id()?;
        let reported = types::data_path::DataPathReport::try_from(request.into_inner())
            .map_err(|error| error_status(error.into()))?;
        let report =
            |draft: &mut _| data_path::report(draft, node, &reported, raft_store::clock::now());
        self.control.edit(report).await?;
        Ok(Response::new(pb::ReportDataPathResponse {}))
    }

    async fn get_encryption(
        &self,
        _: Request<pb::GetEncryptionRequest>,
    ) -> Result<Response<pb::EncryptionStatus>, Status> {
        let state = self.control.read().await?;
        Ok(Response::new(data_path::status(&state)))
    }

    async fn set_encryption(
        &self,
        request: Request<pb::SetEncryptionRequest>,
    ) -> Result<Response<pb::SetEncryptionResponse>, Status> {
        let set = |draft: &mut _| data_path::set_encryption(draft, request.get_ref());
        let changed = self.control.edit(set).await?.into_inner();
        Ok(Response::new(pb::SetEncryptionResponse { changed }))
    }

    async fn rotate_traffic_keys(
        &self,
        _: Request<pb::RotateTrafficKeysRequest>,
    ) -> Result<Response<pb::RotateTrafficKeysResponse>, Status> {
        self.control.edit(data_path::rotate_keys).await?;
        Ok(Response::new(pb::RotateTrafficKeysResponse {}))
    }
}

#[cfg(test)]
mod tests {
    use cluster_state::State;

    use super::*;
    use raft_store::{Leadership, Log, Proposal};

    struct Unused;

    impl Log for Unused {
        fn propose(&self, _: Leadership, _: bytes::Bytes) -> Proposal {
            Box::pin(std::future::pending())
        }
    }

    #[tokio::test]
    async fn does_not_retain_the_initial_state() {
        let store =
            ReplicatedStore::new(State::default(), Box::new(Unused), |_| bytes::Bytes::new());
        let first = Arc::downgrade(&store.state());
        let (out, mut sent) = watch::channel(Registry::new(&State::default()));
        tokio::spawn(track_registry(store.clone(), out, CancellationToken::new()));
        sent.changed().await.unwrap();
        store.restore(State::default());
        assert_eq!(first.strong_count(), 0);
    }
}
