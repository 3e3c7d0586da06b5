//! Serves `swarm.v1.Events`. The rules are in `monitoring::events`.

use std::sync::Arc;
use std::time::Duration;

use access::{Principal, mask_event};
use cluster_state::Resume;
use monitoring::events::EventLog;
use raft_store::ReplicatedStore;
use raft_store::offload::blocking_if_large;
use tokio::sync::{mpsc, watch};
use tokio_stream::wrappers::ReceiverStream;
use tonic::{Request, Response, Status};
use wire::swarm::v1 as pb;

/// Commits within this interval are processed as one batch.
const COALESCING_PAUSE: Duration = Duration::from_millis(20);

/// Most values in a filter.
const FILTER_VALUES_MAX: usize = 100;

/// Serves `swarm.v1.Events`.
#[derive(Clone)]
pub(crate) struct EventsApi {
    store: Arc<ReplicatedStore>,
    log: watch::Sender<EventLog>,
}

impl EventsApi {
    pub(crate) fn new(store: Arc<ReplicatedStore>) -> Self {
        let log = watch::Sender::default();
        Self { store, log }
    }

    /// Returns the events that follow a position.
    pub(crate) fn after(&self, after: Option<pb::EventId>) -> pb::EventBatch {
        self.log.borrow().read(&pb::WatchEventsRequest { after, ..Default::default() })
    }

    /// Adds the events of every commit, beginning with those that were replayed from the log.
    pub(crate) async fn record(self) {
        let (_, mut cursor) = self.store.subscribe();
        loop {
            self.catch_up();
            if cursor.next().await.is_none() {
                return;
            }
            tokio::time::sleep(COALESCING_PAUSE).await;
        }
    }

    /// Adds the events of new commits to the log. Commits that the feed has discarded are skipped.
    fn catch_up(&self) {
        let seen = self.log.borrow().version();
        let feed = self.store.feed();
        let after = oldest_kept(&feed, seen);
        let Resume::Commits(commits) = feed.after(after, usize::MAX) else {
            return;
        };
        drop(feed);

        let state = self.store.state();
        let rows = commits.iter().map(|commit| commit.changes.len());
        let add = |log: &mut EventLog| {
            log.skip_to(after);
            commits.iter().for_each(|commit| log.add(&state, commit));
            log.version() != seen
        };
        blocking_if_large(rows.sum(), || self.log.send_if_modified(add));
    }
}

/// Returns the lowest version, at least `seen`, after which the feed has all commits.
fn oldest_kept(feed: &cluster_state::History, seen: u64) -> u64 {
    let mut low = seen;
    let mut high = feed.version();
    while low < high {
        let middle = low.midpoint(high);
        match feed.after(middle, 0) {
            Resume::Commits(_) => high = middle,
            Resume::Compacted => low = middle + 1,
        }
    }
    low
}

/// Sends the matching events to one client, masked for its principal.
async fn relay(
    mut request: pb::WatchEventsRequest,
    store: Arc<ReplicatedStore>,
    principal: Principal,
    mut log: watch::Receiver<EventLog>,
    out: mpsc::Sender<Result<pb::EventBatch, Status>>,
) {
    let mut is_first = true;
    loop {
        let mut batch = log.borrow_and_update().read(&request);
        if principal != Principal::Unrestricted {
            let state = store.state();
            for event in &mut batch.events {
                mask_event(event, &state, &principal);
            }
        }
        request.after = batch.position;
        request.tail = None;

        // The first batch is sent even if it is empty, so that the client learns its position.
        let should_send = std::mem::take(&mut is_first) || batch.missed || !batch.events.is_empty();
        if should_send && out.send(Ok(batch)).await.is_err() {
            return;
        }
        if !request.follow {
            return;
        }

        tokio::select! {
            Ok(()) = log.changed() => {}
            () = out.closed() => return,
        }
    }
}

/// Rejects a filter that would be costly to apply.
pub(crate) fn check_filter(filter: &pb::EventFilter) -> Result<(), Status> {
    let pb::EventFilter { kinds, actions, objects, services, nodes, stacks, .. } = filter;
    let lists = [kinds, actions, objects, services, nodes, stacks];
    if lists.into_iter().map(Vec::len).sum::<usize>() > FILTER_VALUES_MAX {
        let why = format!("at most {FILTER_VALUES_MAX} filters are allowed");
        return Err(Status::invalid_argument(why));
    }
    Ok(())
}

impl rpc::v1::events_server::Events for EventsApi {
    type WatchStream = ReceiverStream<Result<pb::EventBatch, Status>>;

    async fn watch(
        &self,
        request: Request<pb::WatchEventsRequest>,
    ) -> Result<Response<Self::WatchStream>, Status> {
        let principal = super::control_api::access::principal(&self.store.state())?;
        let request = request.into_inner();
        request.filter.iter().try_for_each(check_filter)?;

        let (out, stream) = mpsc::channel(1);
        tokio::spawn(relay(request, self.store.clone(), principal, self.log.subscribe(), out));
        Ok(Response::new(ReceiverStream::new(stream)))
    }
}
