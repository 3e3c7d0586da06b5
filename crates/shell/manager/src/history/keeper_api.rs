//! Serves `swarm.v1.LogKeeper`: takes lines from agents, and gives pages to other managers.

use log_store::{Batch, Cursor, Gap, GapReason, HOUR, Kind, Source, Store, Stored, chunk};
use prost::Message;
use raft_store::clock;
use tonic::{Request, Response, Status};
use transport::Caller;
use types::{NodeId, Timestamp, kept_logs};
use wire::swarm::v1::{self as pb, append_logs_request};

use super::{History, Reply, decode, sources, to_status};

impl History {
    /// Returns the calling node, if this manager takes lines.
    fn sender<T>(&self, request: &Request<T>) -> Result<NodeId, Status> {
        if !self.is_keeper() {
            return Err(Status::unavailable("this manager does not keep logs"));
        }
        Caller::of(request)?.node_id()
    }

    async fn find(
        &self,
        kind: Kind,
        source_id: &str,
        since: u64,
    ) -> Result<Option<Stored>, Status> {
        self.storage.with_store(kind, |store| store.find(source_id, since)).await.map_err(to_status)
    }

    /// Returns a task's cursor, and its description for lines of the time `at`. Returns `None` if
    /// its output is excluded.
    async fn own_task(
        &self,
        node: NodeId,
        task_id: &str,
        at: Timestamp,
    ) -> Result<Option<Stored>, Status> {
        let id = task_id.parse().map_err(|_| Status::invalid_argument("invalid task ID"))?;
        let state = self.store.state();
        let task = state.tasks().get(id);
        if task.is_some_and(|task| !kept_logs::includes(task)) {
            return Ok(None);
        }

        // The last lines of a task may arrive after it, or its service, has been removed.
        let created_at = task.map_or(0, |task| task.meta.created_at.0);
        let stored = self.find(Kind::Output, task_id, created_at.saturating_sub(HOUR)).await?;
        let has_service =
            task.and_then(|task| task.service_id).is_some_and(|id| state.services().contains(id));
        let source = match (task, &stored) {
            (_, Some(stored)) if !has_service => stored.source.clone(),
            (Some(task), _) => sources::of_task(&state, task, at),
            (None, _) => return Err(Status::not_found(format!("task {task_id} not found"))),
        };
        if source.node_id != node.to_string() {
            return Err(Status::permission_denied(
                "a node can send only the logs of its own tasks",
            ));
        }

        if stored.is_none() {
            // Another call may have registered the task meanwhile.
            let register = |store: &mut Store| match store.find(task_id, u64::MAX)? {
                Some(_) => Ok(()),
                None => store.insert(source.clone(), &Batch::default(), clock::now().0),
            };
            self.storage.write(Kind::Output, register).await.map_err(to_status)?;
        }
        Ok(Some(Stored { source, cursor: stored.map(|stored| stored.cursor).unwrap_or_default() }))
    }

    async fn append_output(&self, node: NodeId, task_id: &str, batch: Batch) -> Result<(), Status> {
        let Some(Stored { source, .. }) = self.own_task(node, task_id, start_of(&batch)?).await?
        else {
            return Err(Status::permission_denied("the output of this task is not kept"));
        };
        let append = |store: &mut Store| store.append(source, &batch, clock::now().0);
        self.storage.write(Kind::Output, append).await.map_err(to_status)
    }

    /// Stores an entry node's access log or counts. The node cannot read them again, so a batch
    /// that does not continue the cursor is accepted, with a gap.
    async fn append_requests(
        &self,
        node: NodeId,
        kind: Kind,
        service_id: &str,
        mut batch: Batch,
    ) -> Result<(), Status> {
        let state = self.store.state();
        let at = start_of(&batch)?;
        let described = match service_id.parse().ok().and_then(|id| state.services().get(id)) {
            Some(service) => Some(sources::of_service(&state, kind, service, at)),
            None => service_id.is_empty().then(|| sources::of_stack(&state, kind, "", at)),
        };
        let id = format!("{}/{service_id}/{node}", i32::from(kind));

        let append = |store: &mut Store| {
            let now = clock::now().0;
            let stored = store.find(&id, now.saturating_sub(24 * HOUR))?;
            if let Some(Stored { cursor, .. }) = stored {
                if cursor == batch.to {
                    // The node did not get the response to its first attempt.
                    return Ok(());
                }
                if batch.from != cursor && batch.from != Cursor::default() {
                    batch.gaps.push(Gap::new(cursor.last().at, at.0, GapReason::Rotated));
                }
            }

            let Some(source) = described.or(stored.map(|stored| stored.source)) else {
                return Ok(());
            };
            let source =
                Source { id, node: state.node_name(node), node_id: node.to_string(), ..source };
            store.insert(source, &batch, now)
        };
        self.storage.write(kind, append).await.map_err(to_status)
    }
}

/// Returns the time of a batch's first line.
fn start_of(batch: &Batch) -> Result<Timestamp, Status> {
    let start = batch.chunk.as_ref().map_or(Ok(batch.to.last().at), chunk::start);
    start.map(Timestamp).map_err(to_status)
}

impl rpc::v1::log_keeper_server::LogKeeper for History {
    async fn list_keepers(&self, _: Request<pb::ListLogKeepersRequest>) -> Reply<pb::LogRetention> {
        if self.store.state().cluster().is_none() {
            return Err(Status::unavailable("this manager has not loaded the cluster state yet"));
        }
        Ok(Response::new(self.retention()))
    }

    async fn get_status(
        &self,
        _: Request<pb::GetLogKeeperStatusRequest>,
    ) -> Reply<pb::LogKeeperStatus> {
        Ok(Response::new(self.storage.status()))
    }

    async fn get_cursor(
        &self,
        request: Request<pb::GetLogCursorRequest>,
    ) -> Reply<pb::GetLogCursorResponse> {
        let node = self.sender(&request)?;
        let stored = self.own_task(node, &request.get_ref().task_id, clock::now()).await?;
        Ok(Response::new(pb::GetLogCursorResponse {
            is_excluded: stored.is_none(),
            cursor: stored.map(|stored| stored.cursor.encode_to_vec().into()).unwrap_or_default(),
        }))
    }

    async fn append(
        &self,
        request: Request<pb::AppendLogsRequest>,
    ) -> Reply<pb::AppendLogsResponse> {
        use append_logs_request::Source::{AccessLogOf, TaskId, TrafficOf};
        let node = self.sender(&request)?;
        let request = request.into_inner();
        let batch = decode(&request.batch)?;

        match request.source {
            Some(TaskId(id)) => self.append_output(node, &id, batch).await?,
            Some(AccessLogOf(id)) => self.append_requests(node, Kind::Access, &id, batch).await?,
            Some(TrafficOf(id)) => self.append_requests(node, Kind::Traffic, &id, batch).await?,
            None => return Err(Status::invalid_argument("the lines have no source")),
        }
        Ok(Response::new(pb::AppendLogsResponse {}))
    }

    async fn read_page(
        &self,
        request: Request<pb::ReadLogPageRequest>,
    ) -> Reply<pb::ReadLogPageResponse> {
        let query = decode(&request.get_ref().query)?;
        let page = self.storage.page(&query).await.map_err(to_status)?;
        Ok(Response::new(pb::ReadLogPageResponse { page: page.encode_to_vec().into() }))
    }
}
