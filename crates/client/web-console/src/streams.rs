//! Server-sent events: the logs of tasks, and the signal to reload a page.

use std::convert::Infallible;
use std::time::Duration;

use bytes::Bytes;
use http_body_util::{BodyExt, StreamBody};
use hyper::body::Frame;
use manager_client::client::{Client, call};
use manager_client::error::Result;
use manager_client::out::{escape, human};
use serde_json::json;
use tokio_stream::{Stream, StreamExt};
use wire::api;
use wire::swarm::v1 as pb;

use crate::reply::{self, Reply};

/// The number of past log lines to show for each task.
const TAIL_LINES: i64 = 100;
const LINE_BYTES_MAX: usize = 8 << 10;

/// The interval between keep-alive messages on an idle stream. Without writes, the server would
/// never notice that a browser has disappeared.
const KEEP_ALIVE: Duration = Duration::from_secs(15);

fn send(events: impl Stream<Item = String> + Send + 'static) -> Reply {
    let ticks = tokio::time::interval(KEEP_ALIVE);
    let events = events.timeout_repeating(ticks);
    let texts = events.map(|text| text.unwrap_or_else(|_| ":\n\n".into()));
    let frames = texts.map(|text| Ok::<_, Infallible>(Frame::data(Bytes::from(text))));
    reply::with_body("text/event-stream", StreamBody::new(frames).boxed_unsync())
}

pub(crate) async fn changes(client: &Client) -> Result<Reply> {
    let request = pb::WatchEventsRequest {
        tail: Some(0),
        follow: true,
        ..<_>::default()
    };
    let batches = call("watch the events", client.events().watch(request)).await?;
    Ok(send(
        batches.map_while(|b| b.ok().map(|_| "data: 1\n\n".into())),
    ))
}

pub(crate) async fn logs(client: &Client, selector: api::LogSelector) -> Result<Reply> {
    let request = api::SubscribeLogsRequest {
        selector: Some(selector),
        options: Some(api::LogSubscriptionOptions {
            follow: true,
            tail: -1 - TAIL_LINES,
            ..<_>::default()
        }),
    };
    let batches = call("read the logs", client.logs().subscribe_logs(request)).await?;
    Ok(send(batches.map(|batch| match batch {
        Ok(batch) => batch.messages.iter().map(line).collect(),
        Err(status) => format!("event: problem\ndata: {}\n\n", json!(status.message())),
    })))
}

/// Formats a log message as a server-sent event. The data is JSON, which has no raw line breaks, so
/// a task's output cannot end the event or forge another.
pub(crate) fn line(message: &api::LogMessage) -> String {
    let text = String::from_utf8_lossy(&message.data[..message.data.len().min(LINE_BYTES_MAX)]);
    let event = json!({
        "time": human::to_timestamp(message.timestamp.as_ref()).to_string(),
        "task": message.context.as_ref().map(|context| &context.task_id),
        "error": message.stream() == api::LogStream::Stderr,
        "text": escape::lines(text.trim_end()),
    });
    format!("data: {event}\n\n")
}
