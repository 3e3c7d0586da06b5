//! The watch API: committed changes as a stream, from now on or from a version.
//!
//! The first message is empty and confirms the watch. Each transaction with matching changes then
//! produces one message. A large one is split, and its last part carries the version. A watcher
//! that falls behind gets `out of range`, and must list and watch again.

use std::sync::Arc;

use cluster_state::{Commit, Resume};
use control::watch::WatchFilter;
use raft_store::{Cursor, FeedItem, ReplicatedStore};
use tokio::sync::mpsc;
use tokio_stream::wrappers::ReceiverStream;
use tonic::{Request, Response, Status};
use wire::api;

use crate::services::control_api::status::OrStatus;

/// The number of buffered messages per watcher.
const WATCH_QUEUE: usize = 16;

/// Serves watches.
#[derive(Clone)]
pub struct WatchApi {
    store: Arc<ReplicatedStore>,
}

impl WatchApi {
    /// Creates the service.
    pub fn new(store: Arc<ReplicatedStore>) -> Self {
        Self { store }
    }
}

type Sender = mpsc::Sender<Result<api::WatchMessage, Status>>;

/// Sends the commits after version `after`, which may be ahead of this manager if the client
/// watched a different one before.
async fn relay(
    filter: WatchFilter,
    mut cursor: Cursor,
    after: u64,
    backlog: Vec<Arc<Commit>>,
    out: Sender,
) {
    if out.send(Ok(api::WatchMessage::default())).await.is_err() {
        return;
    }

    let mut commits = backlog;
    loop {
        let new = commits.iter().filter(|commit| commit.version > after);
        for message in new.flat_map(|commit| filter.messages(commit)) {
            if out.send(Ok(message)).await.is_err() {
                return;
            }
        }

        let update = tokio::select! {
            update = cursor.next() => update,
            () = out.closed() => return,
        };
        commits = match update {
            Some(FeedItem::Commits(commits, _)) => commits,
            Some(FeedItem::Resync(_)) => {
                let text = "the watcher fell behind; list the objects and watch again";
                let _gone = out.send(Err(Status::out_of_range(text))).await;
                return;
            }
            None => return,
        };
    }
}

impl rpc::api::watch_server::Watch for WatchApi {
    type WatchStream = ReceiverStream<Result<api::WatchMessage, Status>>;

    async fn watch(
        &self,
        request: Request<api::WatchRequest>,
    ) -> Result<Response<Self::WatchStream>, Status> {
        let request = request.into_inner();
        let resume_from = request.resume_from;
        let filter = WatchFilter::new(request).or_status()?;

        let (_, cursor) = self.store.subscribe();
        let backlog = match resume_from {
            None => Vec::new(),
            Some(version) => match self.store.history(version.index, cursor.seen()) {
                Resume::Commits(commits) => commits,
                Resume::Compacted => {
                    let text = format!(
                        "changes after version {} are no longer kept; list and watch again",
                        version.index
                    );
                    return Err(Status::out_of_range(text));
                }
            },
        };

        let (out, stream) = mpsc::channel(WATCH_QUEUE);
        let after = resume_from.map_or(0, |version| version.index);
        tokio::spawn(relay(filter, cursor, after, backlog, out));
        Ok(Response::new(ReceiverStream::new(stream)))
    }
}
