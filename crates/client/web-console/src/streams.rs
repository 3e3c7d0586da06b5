//! Server-sent events: the logs of tasks, and the signal to reload a page.

use std::collections::BTreeMap;
use std::convert::Infallible;
use std::time::Duration;

use bytes::Bytes;
use http_body_util::{BodyExt, StreamBody};
use hyper::body::Frame;
use manager_client::client::{call, map_transport_error};
use manager_client::error::Result;
use manager_client::out::{escape, human};
use serde_json::json;
use tokio_stream::{Stream, StreamExt};
use wire::api;
use wire::swarm::v1 as pb;

use crate::app::no_such;
use crate::load::{READ, TASKS_MAX};
use crate::reply::{self, Fields, Reply};
use crate::visitor::Visitor;

/// The number of past log lines to show for each task.
const TAIL_LINES: i64 = 100;

/// The number of past log lines of each task that a search reads.
const SEARCHED_LINES: i64 = 10_000;

const LINE_BYTES_MAX: usize = 8 << 10;

/// The interval between keep-alive messages on an idle stream. Without writes, the server would
/// never notice that a browser has disappeared.
const KEEP_ALIVE: Duration = Duration::from_secs(15);

/// Streams `events` until the visitor's connection is replaced. An idle stream gets comment lines.
fn send(visitor: &Visitor, events: impl Stream<Item = String> + Send + 'static) -> Reply {
    let end = visitor.disconnected.clone().cancelled_owned();
    let events = futures_util::StreamExt::take_until(events, end).filter(|text| !text.is_empty());
    let ticks = tokio::time::interval(KEEP_ALIVE);
    let events = events.timeout_repeating(ticks);
    let texts = events.map(|text| text.unwrap_or_else(|_| ":\n\n".into()));
    let frames = texts.map(|text| Ok::<_, Infallible>(Frame::data(Bytes::from(text))));
    reply::with_body("text/event-stream", StreamBody::new(frames).boxed_unsync())
}

/// Sends a signal for each batch of cluster events, so that the browser reloads its page.
pub(crate) async fn changes(visitor: &Visitor) -> Result<Reply> {
    let client = &visitor.client;
    let request = pb::WatchEventsRequest { tail: Some(0), follow: true, ..<_>::default() };
    let batches = call("watch the events", client.events().watch(request)).await?;
    Ok(send(visitor, batches.map_while(|b| b.ok().map(|_| "data: 1\n\n".into()))))
}

/// Streams the logs of a `task`, `service` or `stack`. With the field `search`, it reads further
/// back, and sends only the lines that contain that text.
pub(crate) async fn logs(visitor: &Visitor, kind: &str, query: &Fields) -> Result<Reply> {
    let client = &visitor.client;
    let id = query.get("id");
    let (selector, names) = select(visitor, kind, id).await?;

    let search = query.get("search").to_lowercase();
    let tail = if search.is_empty() { TAIL_LINES } else { SEARCHED_LINES };
    let request = api::SubscribeLogsRequest {
        selector: Some(selector),
        options: Some(api::LogSubscriptionOptions {
            follow: true,
            // SwarmKit encodes "the last N lines" as -N - 1.
            tail: -1 - tail,
            ..<_>::default()
        }),
    };
    let batches = call("read the logs", client.logs().subscribe_logs(request)).await?;

    let events = batches.map(move |batch| match batch {
        Ok(batch) => {
            let messages = batch.messages.iter();
            messages.filter_map(|m| line(m, &names, &search)).collect()
        }
        Err(status) => {
            let why = json!(map_transport_error(status).message());
            format!("event: problem\ndata: {why}\n\n")
        }
    });
    Ok(send(visitor, events))
}

/// Returns the selector of an object's logs, and the names of its tasks and services by ID.
async fn select(
    visitor: &Visitor,
    kind: &str,
    id: &str,
) -> Result<(api::LogSelector, BTreeMap<String, String>)> {
    let mut selector = api::LogSelector::default();
    let mut request =
        pb::GetOverviewRequest { tasks_max: TASKS_MAX, with_ended: true, ..<_>::default() };
    match kind {
        "task" => {
            selector.task_ids.push(id.into());
            return Ok((selector, BTreeMap::new()));
        }
        "service" => {
            request.service = id.into();
            selector.service_ids.push(id.into());
        }
        _ => request.stack = id.into(),
    }

    let overview = call(READ, visitor.client.overview().get(request)).await?;
    if kind == "stack" {
        let members = overview.services.iter().filter(|service| service.stack == id);
        selector.service_ids = members.map(|service| service.id.clone()).collect();
        if id.is_empty() || selector.service_ids.is_empty() {
            return Err(no_such("stack", id));
        }
    }

    let services = overview.services.into_iter().map(|service| (service.id, service.name));
    let tasks = overview.tasks.into_iter().map(|task| (task.id, task.name));
    Ok((selector, services.chain(tasks).collect()))
}

/// Formats a log message as a server-sent event, if it contains `search`, which is in lower case.
/// The data is JSON, which has no raw line breaks, so a task's output cannot end the event or forge
/// another.
pub(crate) fn line(
    message: &api::LogMessage,
    names: &BTreeMap<String, String>,
    search: &str,
) -> Option<String> {
    let text = String::from_utf8_lossy(&message.data[..message.data.len().min(LINE_BYTES_MAX)]);
    if !search.is_empty() && !text.to_lowercase().contains(search) {
        return None;
    }
    let context = message.context.as_ref();
    let name = context.and_then(|of| names.get(&of.task_id).or(names.get(&of.service_id)));
    let event = json!({
        "time": human::to_timestamp(message.timestamp.as_ref()).to_string(),
        "task": context.map(|context| &context.task_id),
        "name": name,
        "error": message.stream() == api::LogStream::Stderr,
        "text": escape::lines(text.trim_end()),
    });
    Some(format!("data: {event}\n\n"))
}
