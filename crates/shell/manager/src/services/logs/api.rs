//! The RPCs of the log broker.

use leadership::logs::{Source, StreamEnd};
use tokio::sync::mpsc;
use tokio_stream::wrappers::ReceiverStream;
use tonic::{Request, Response, Status, Streaming};
use transport::Caller;
use wire::api as pb;

use super::subscription::run;
use super::{Event, LINES_QUEUE, LogBroker, deliver};
use crate::services::control_api::access::principal;
use crate::services::control_api::status::OrStatus;

impl rpc::api::logs_server::Logs for LogBroker {
    type SubscribeLogsStream = ReceiverStream<Result<pb::SubscribeLogsMessage, Status>>;

    async fn subscribe_logs(
        &self,
        request: Request<pb::SubscribeLogsRequest>,
    ) -> Result<Response<Self::SubscribeLogsStream>, Status> {
        let request = request.into_inner();
        let selector = request.selector.unwrap_or_default();
        let options = request.options.unwrap_or_default();
        check_selector(self, &selector, options.follow)?;

        let (events, queue) = mpsc::channel(LINES_QUEUE);
        let (reader, stream) = mpsc::channel(LINES_QUEUE);
        let subscription = self.register(selector, options, events);
        tokio::spawn(run(self.clone(), subscription, queue, reader));
        Ok(Response::new(ReceiverStream::new(stream)))
    }
}

fn check_selector(
    broker: &LogBroker,
    selector: &pb::LogSelector,
    follow: bool,
) -> Result<(), Status> {
    let named = !selector.service_ids.is_empty() || !selector.task_ids.is_empty();
    if !named && selector.node_ids.is_empty() {
        return Err(Status::invalid_argument("name a service, a task or a node"));
    }

    let state = broker.store.state();
    principal(&state)?.may_read_logs(&state, selector).or_status()?;
    for id in &selector.service_ids {
        if id.parse().ok().and_then(|id| state.services().get(id)).is_none() {
            return Err(Status::not_found(format!("service {id} not found")));
        }
    }

    let has_tasks = super::parse_selector(selector).tasks(&state).next().is_some();
    if !follow && !selector.task_ids.is_empty() && !has_tasks {
        let ids = selector.task_ids.join(", ");
        return Err(Status::not_found(format!("task {ids} not found")));
    }
    Ok(())
}

impl rpc::api::log_broker_server::LogBroker for LogBroker {
    type ListenSubscriptionsStream = ReceiverStream<Result<pb::SubscriptionMessage, Status>>;

    async fn listen_subscriptions(
        &self,
        request: Request<pb::ListenSubscriptionsRequest>,
    ) -> Result<Response<Self::ListenSubscriptionsStream>, Status> {
        let node = Caller::of(&request)?.node_id()?;
        Ok(Response::new(ReceiverStream::new(self.listen(node)?)))
    }

    async fn publish_logs(
        &self,
        request: Request<Streaming<pb::PublishLogsMessage>>,
    ) -> Result<Response<pb::PublishLogsResponse>, Status> {
        let node = Caller::of(&request)?.node_id()?;
        let token = self.admit(node)?;
        let publishing = Publisher { source: self.source(node), broker: self.clone(), open: None };
        tokio::select! {
            done = publishing.run(request.into_inner()) => done,
            () = token.cancelled() => Err(Status::aborted(
                "these logs are not taken any more: the node was removed, or another manager leads",
            )),
        }
    }
}

/// A node's stream of lines for one subscription.
struct Publisher {
    broker: LogBroker,
    source: Source,
    /// Set by the first message, and cleared by the last.
    open: Option<OpenSubscription>,
}

struct OpenSubscription {
    id: String,
    events: mpsc::Sender<Event>,
}

impl Publisher {
    async fn run(
        mut self,
        mut stream: Streaming<pb::PublishLogsMessage>,
    ) -> Result<Response<pb::PublishLogsResponse>, Status> {
        while let Some(message) = stream.message().await? {
            let is_last = self.forward(message).await?;
            if is_last {
                break;
            }
        }
        Ok(Response::new(pb::PublishLogsResponse {}))
    }

    /// Forwards one message. Returns whether it was the last one.
    async fn forward(&mut self, message: pb::PublishLogsMessage) -> Result<bool, Status> {
        let events = self.open_subscription(&message.subscription_id).await?;
        if !self.are_own_lines(&message.messages) {
            let text = "a node can publish only its own logs";
            return Err(Status::permission_denied(text));
        }

        if !message.messages.is_empty() {
            let lines = Event::Lines(self.source, message.messages);
            self.send(&events, lines).await?;
        }
        if message.close {
            self.open = None;
            self.send(&events, Event::Ended(self.source, StreamEnd::Complete)).await?;
        }
        Ok(message.close)
    }

    /// Returns whether all lines name this node and none belongs to another node's task. Lines of
    /// deleted tasks are allowed.
    fn are_own_lines(&self, messages: &[pb::LogMessage]) -> bool {
        let state = self.broker.store.state();
        let node_id = self.source.node.to_string();

        // Consecutive lines usually belong to one task, which is looked up once.
        let mut checked_task = "";
        messages.iter().all(|message| {
            let Some(context) = message.context.as_ref() else {
                return false;
            };
            if context.task_id != checked_task {
                checked_task = &context.task_id;
                let task = checked_task.parse().ok().and_then(|id| state.tasks().get(id));
                if task.is_some_and(|task| task.node_id != Some(self.source.node)) {
                    return false;
                }
            }
            context.node_id == node_id
        })
    }

    /// Returns the queue of subscription `id`. The first call binds this stream to it.
    async fn open_subscription(&mut self, id: &str) -> Result<mpsc::Sender<Event>, Status> {
        if let Some(OpenSubscription { id: open, events }) = &self.open {
            if open == id {
                return Ok(events.clone());
            }
            let text = format!("this stream is for subscription {open}, not {id}");
            return Err(Status::invalid_argument(text));
        }

        let found = self
            .broker
            .find(id)
            .ok_or_else(|| Status::not_found(format!("no log subscription {id}")))?;

        let events = found.events.clone();
        self.send(&events, Event::Began(self.source)).await?;
        self.open = Some(OpenSubscription { id: id.to_owned(), events: events.clone() });
        Ok(events)
    }

    async fn send(&self, events: &mpsc::Sender<Event>, event: Event) -> Result<(), Status> {
        let sent = events.send(event).await;
        sent.map_err(|_| Status::cancelled("nobody reads these logs any more"))
    }
}

impl Drop for Publisher {
    fn drop(&mut self) {
        // The subscription is still open only if the stream ended without its closing message.
        if let Some(OpenSubscription { events, .. }) = self.open.take() {
            deliver(&events, Event::Ended(self.source, StreamEnd::Broken));
        }
    }
}
