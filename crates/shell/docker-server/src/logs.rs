//! Streams the logs of services and tasks, and resumes after a leader change.

use std::time::Duration;

use docker_api::Result;
use docker_api::logs::LogReader;
use docker_api::route::Kind;
use node::LocalChannel;
use rpc::api::logs_client::LogsClient;
use rpc::v1::history_client::HistoryClient;
use tokio::time::Instant;
use tonic::{Code, Status, Streaming};
use wire::api::SubscribeLogsMessage;

use crate::body::{self, Response, Sink};
use crate::context::Context;
use crate::log_end;

/// How long a broken subscription is retried. This is far longer than an election takes.
const RESUME_TIMEOUT: Duration = Duration::from_secs(60);

const RESUME_DELAY: Duration = Duration::from_millis(200);

/// After this time without output, a followed stream checks whether its tasks have ended.
const IDLE_CHECK_INTERVAL: Duration = Duration::from_secs(2);

type Client = LogsClient<LocalChannel>;
type Subscription = Streaming<SubscribeLogsMessage>;

pub(crate) async fn stream(cx: &Context, kind: Kind, name: &str) -> Result<Response> {
    let state = cx.view().await?.state;
    let mut reader = LogReader::new(&state, kind, name, &cx.query, manager::clock::now())?;
    let keeps_logs = state.cluster().is_some_and(|cluster| cluster.kept_logs.is_enabled());
    if keeps_logs && !cx.query.flag("follow") {
        return Box::pin(stream_with_kept(cx, reader)).await;
    }

    let mut client = Client::new(cx.channel()?).max_decoding_message_size(usize::MAX);
    let first = client.subscribe_logs(reader.request()).await?.into_inner();
    let stopped = cx.node()?.manager_stopped();
    let content_type = reader.content_type(cx.version);
    let cx = cx.clone();
    let lines = body::produced(|out| async move {
        let ended = tokio::select! {
            ended = relay(&cx, client, first, &mut reader, &out) => ended,
            () = stopped => Err(Status::unavailable("the manager of this node has stopped")),
        };
        out.send(reader.finish(ended.as_ref().err().map(Status::message))).await;
    });
    Ok(body::typed(content_type, lines))
}

/// Streams the lines so far, including those that only the managers still have.
async fn stream_with_kept(cx: &Context, mut reader: LogReader) -> Result<Response> {
    let mut client = HistoryClient::new(cx.channel()?).max_decoding_message_size(usize::MAX);
    let mut batches = client.read_logs(reader.request()).await?.into_inner();
    let stopped = cx.node()?.manager_stopped();
    let content_type = reader.content_type(cx.version);
    let shared = cx.shared.clone();

    let lines = body::produced(|out| async move {
        let relay = async {
            while let Some(batch) = batches.message().await? {
                shared.logged_tasks.remember(batch.tasks);
                out.send(reader.take(batch.messages)).await;
            }
            Ok(())
        };
        let ended = tokio::select! {
            ended = relay => ended,
            () = stopped => Err(Status::unavailable("the manager of this node has stopped")),
        };
        out.send(reader.finish(ended.as_ref().err().map(Status::message))).await;
    });
    Ok(body::typed(content_type, lines))
}

async fn relay(
    cx: &Context,
    mut client: Client,
    mut subscription: Subscription,
    reader: &mut LogReader,
    out: &Sink,
) -> tonic::Result<()> {
    loop {
        let Ok(message) = tokio::time::timeout(IDLE_CHECK_INTERVAL, subscription.message()).await
        else {
            if has_ended(cx, reader).await {
                // A final subscription without `follow` fetches the lines still in transit.
                reader.stop_following();
                match resubscribe(&mut client, reader).await {
                    Err(status) if status.code() == Code::NotFound => return Ok(()),
                    last => subscription = last?,
                }
            }
            continue;
        };

        match message {
            Ok(Some(batch)) => out.send(reader.take(batch.messages)).await,
            Ok(None) => return Ok(()),
            Err(status) if is_transient(&status) && reader.resume() => {
                subscription = resubscribe(&mut client, reader).await?
            }
            Err(status) => return Err(status),
        }
    }
}

async fn has_ended(cx: &Context, reader: &LogReader) -> bool {
    let Some(selector) = reader.followed() else {
        return false;
    };
    let view = cx.view().await;
    view.is_ok_and(|view| log_end::is_reached(&view.state, selector))
}

async fn resubscribe(client: &mut Client, reader: &LogReader) -> tonic::Result<Subscription> {
    let broke = Instant::now();
    loop {
        tokio::time::sleep(RESUME_DELAY).await;
        match client.subscribe_logs(reader.request()).await {
            Err(status) if is_transient(&status) && broke.elapsed() < RESUME_TIMEOUT => {}
            response => return Ok(response?.into_inner()),
        }
    }
}

/// Returns whether the leader or the connection was lost. Only transport errors have a source.
fn is_transient(status: &Status) -> bool {
    matches!(status.code(), Code::Unavailable | Code::Aborted)
        || std::error::Error::source(status).is_some()
}
