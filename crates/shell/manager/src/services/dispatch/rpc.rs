//! The RPCs of the dispatcher.

use std::sync::Arc;

use dispatcher::{Absence, Answer};
use futures_util::StreamExt;
use futures_util::stream::{self, BoxStream};
use prost::Message;
use rpc::api::dispatcher_server::Dispatcher;
use tokio::sync::{mpsc, oneshot};
use tokio_stream::wrappers::ReceiverStream;
use tonic::{Request, Response, Status};
use transport::Caller;
use types::node::{ABSENCE_LEFT, ABSENCE_OVER, ABSENCE_TASKS_RUN, NODE_TIME_KEY, NodeDescription};
use types::service::PortConfig;
use types::{TaskId, TaskStatus, Timestamp};
use wire::api;

use super::{Command, DispatchApi, Reply, convert};

/// Returns the agent's IP address, as seen by the manager that it connected to.
fn caller_ip<T>(request: &Request<T>) -> Result<String, Status> {
    let addr = Caller::of(request)?.remote_addr;
    Ok(addr.map(|addr| addr.ip().to_string()).unwrap_or_default())
}

/// Returns the time of the agent's wall clock. Stock engines send none.
fn reported_time<T>(request: &Request<T>) -> Option<Timestamp> {
    request.metadata().get(NODE_TIME_KEY)?.to_str().ok()?.parse().ok().map(Timestamp)
}

impl DispatchApi {
    async fn enqueue(&self, command: Command) -> Result<(), Status> {
        let sent = self.calls()?.send(command).await;
        sent.map_err(|_| Status::unavailable("this manager is no longer the leader"))
    }

    async fn request(&self, command: impl FnOnce(Reply) -> Command) -> Result<Answer, Status> {
        let (reply, answer) = oneshot::channel();
        self.enqueue(command(reply)).await?;
        match answer.await {
            Ok(Ok(answer)) => Ok(answer),
            Ok(Err(error)) => Err(convert::status(&error)),
            Err(_) => Err(stopped()),
        }
    }
}

/// The status at the end of a leadership. SwarmKit's code and phrase make stock engines and our
/// agents reconnect at once.
fn stopped() -> Status {
    Status::aborted("dispatcher is stopped: this manager no longer leads")
}

/// Streams `messages`, followed by the `stopped` status. An earlier error ends the stream first.
fn until_stopped<T: Send + 'static>(
    messages: mpsc::Receiver<Result<T, Status>>,
) -> BoxStream<'static, Result<T, Status>> {
    let end = stream::once(async { Err(stopped()) });
    ReceiverStream::new(messages).chain(end).boxed()
}

/// The size limit of a node description: far above real ones, and far below that of a transaction.
const DESCRIPTION_BYTES_MAX: usize = 256 << 10;

/// The size limit of a message in a task status, which is stored for every task and shown on one
/// line.
const TEXT_BYTES_MAX: usize = 4 << 10;

fn shorten(text: &mut String) {
    if text.len() > TEXT_BYTES_MAX {
        text.truncate(text.floor_char_boundary(TEXT_BYTES_MAX));
    }
}

/// Decodes status updates. Invalid ones are skipped, because an error would end a stock engine's
/// session.
fn decode_updates(
    updates: Vec<api::update_task_status_request::TaskStatusUpdate>,
    metadata: &tonic::metadata::MetadataMap,
) -> Vec<(TaskId, TaskStatus)> {
    let reasons = rpc::reason::attached(metadata, updates.len());
    let read = |(update, reason): (api::update_task_status_request::TaskStatusUpdate, _)| {
        let id = update.task_id.parse().ok()?;
        let mut status = update.status?;
        shorten(&mut status.message);
        shorten(&mut status.err);

        match TaskStatus::try_from(status) {
            Ok(mut status) => {
                dedup_ports(&mut status.ports);
                status.stated_reason = reason;
                Some((id, status))
            }
            Err(error) => {
                tracing::warn!(task = %id, %error, "unreadable task status skipped");
                None
            }
        }
    };

    updates.into_iter().zip(reasons).filter_map(read).collect()
}

/// Removes duplicate ports. Docker Engine reports an identical entry for each address family of a
/// published port.
fn dedup_ports(ports: &mut Vec<PortConfig>) {
    let mut seen = Vec::with_capacity(ports.len());
    ports.retain(|port| {
        let is_new = !seen.contains(port);
        if is_new {
            seen.push(port.clone());
        }
        is_new
    });
}

impl Dispatcher for DispatchApi {
    type SessionStream = BoxStream<'static, Result<api::SessionMessage, Status>>;

    async fn session(
        &self,
        request: Request<api::SessionRequest>,
    ) -> Result<Response<Self::SessionStream>, Status> {
        let node = Caller::of(&request)?.node_id()?;
        let addr = caller_ip(&request)?;
        let machine = request
            .metadata()
            .get(transport::MACHINE_KEY)
            .and_then(|value| value.to_str().ok()?.parse().ok());

        let request = request.into_inner();
        let size = request.description.as_ref().map_or(0, Message::encoded_len);
        if size > DESCRIPTION_BYTES_MAX {
            return Err(Status::invalid_argument(format!(
                "description: {size} bytes, at most {DESCRIPTION_BYTES_MAX} are kept of a node"
            )));
        }
        let description = request
            .description
            .map(NodeDescription::try_from)
            .transpose()
            .map_err(|error| Status::invalid_argument(error.to_string()))?;

        let (out, stream) = mpsc::channel(1);
        self.enqueue(Command::Session {
            node,
            description: description.map(Arc::new),
            session: request.session_id,
            addr,
            machine,
            out,
        })
        .await?;
        Ok(Response::new(until_stopped(stream)))
    }

    async fn heartbeat(
        &self,
        request: Request<api::HeartbeatRequest>,
    ) -> Result<Response<api::HeartbeatResponse>, Status> {
        let node = Caller::of(&request)?.node_id()?;
        if let Some(reported) = reported_time(&request) {
            self.node_clocks.offsets().record(node, reported, raft_store::clock::now());
        }
        let session = request.into_inner().session_id;

        // A node without a session sends a marker in place of the session ID.
        let absence = match session.as_str() {
            ABSENCE_TASKS_RUN => Some(Absence::TasksRun),
            ABSENCE_OVER => Some(Absence::Over),
            other => other
                .strip_prefix(ABSENCE_LEFT)
                .and_then(|machine| machine.parse().ok())
                .map(|machine| Absence::Left { machine }),
        };

        let command = |reply| match absence {
            Some(absence) => Command::Absent { node, absence, reply },
            None => Command::Heartbeat { node, session, reply },
        };
        match self.request(command).await? {
            Answer::Heartbeat { period } => Ok(Response::new(api::HeartbeatResponse {
                period: Some(wire::convert::duration(period)),
            })),
            Answer::Recorded => Err(Status::internal("the dispatcher mixed up two calls")),
        }
    }

    async fn update_task_status(
        &self,
        request: Request<api::UpdateTaskStatusRequest>,
    ) -> Result<Response<api::UpdateTaskStatusResponse>, Status> {
        let node = Caller::of(&request)?.node_id()?;
        let (metadata, _, request) = request.into_parts();
        let session = request.session_id;
        let updates = decode_updates(request.updates, &metadata);
        self.request(|reply| Command::Status { node, session, updates, reply }).await?;
        Ok(Response::new(api::UpdateTaskStatusResponse {}))
    }

    async fn update_volume_status(
        &self,
        _: Request<api::UpdateVolumeStatusRequest>,
    ) -> Result<Response<api::UpdateVolumeStatusResponse>, Status> {
        // No cluster volume is ever assigned, so there is nothing to record.
        Ok(Response::new(api::UpdateVolumeStatusResponse {}))
    }

    type TasksStream = ReceiverStream<Result<api::TasksMessage, Status>>;

    async fn tasks(
        &self,
        _: Request<api::TasksRequest>,
    ) -> Result<Response<Self::TasksStream>, Status> {
        Err(Status::unimplemented("engines older than 1.13 are not supported; use Assignments"))
    }

    type AssignmentsStream = BoxStream<'static, Result<api::AssignmentsMessage, Status>>;

    async fn assignments(
        &self,
        request: Request<api::AssignmentsRequest>,
    ) -> Result<Response<Self::AssignmentsStream>, Status> {
        let node = Caller::of(&request)?.node_id()?;
        let session = request.into_inner().session_id;
        let (out, stream) = mpsc::channel(1);
        self.enqueue(Command::Assignments { node, session, out }).await?;
        Ok(Response::new(until_stopped(stream)))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use tonic::Code;

    #[tokio::test]
    async fn a_stream_whose_dispatcher_is_gone_ends_with_the_code_that_makes_agents_reconnect() {
        let (out, messages) = mpsc::channel(2);
        out.send(Ok(1)).await.unwrap();
        drop(out);
        let got: Vec<_> = until_stopped(messages).collect().await;
        assert_eq!(got[0].as_ref().unwrap(), &1);
        let end = got[1].as_ref().unwrap_err();
        assert_eq!(end.code(), Code::Aborted);
        assert!(end.message().starts_with("dispatcher is stopped"), "{end}");
        assert_eq!(got.len(), 2);
    }
}
