//! Forwards the Engine API requests that arrive from other nodes to the local engine.

use std::fmt::Display;
use std::io;

use bytes::Bytes;
use executor::{
    CHUNK_BYTES_MAX, CommandChannels, CommandInput, CommandOutput, EngineRequest, ExecError,
    Output, RunningCommand,
};
use futures_util::{Stream, StreamExt, TryStreamExt, stream};
use http::{HeaderMap, Request, Response, StatusCode};
use http_body_util::{BodyExt, StreamBody};
use hyper::body::Frame;
use hyper::upgrade::Upgraded;
use hyper_util::rt::TokioIo;
use tokio::io::{AsyncWriteExt, WriteHalf};
use tokio::sync::{mpsc, oneshot};
use tokio_util::io::ReaderStream;

use crate::attach::Proxy;
use crate::engine::{ApiVersion, Engine};

type OutputSender = mpsc::Sender<Result<CommandOutput, ExecError>>;
type Writer = WriteHalf<TokioIo<Upgraded>>;

/// Returns the names and values of the headers that are valid text.
pub fn header_pairs(headers: &HeaderMap) -> impl Iterator<Item = (String, String)> {
    let pairs = headers.iter();
    pairs.filter_map(|(name, value)| Some((name.to_string(), value.to_str().ok()?.to_owned())))
}

/// Checks that a request is allowed, and returns its path in the engine.
async fn path(
    engine: &Engine,
    container: Option<String>,
    request: &EngineRequest,
) -> Result<String, ExecError> {
    let operation = &request.operation;
    let Some(container) = container else {
        executor::check_node_request(&request.method, operation)?;
        return Ok(operation.clone());
    };
    let Some(exec) = executor::check_container_request(&request.method, operation)? else {
        return Ok(format!("containers/{container}/{operation}"));
    };

    let found = engine
        .docker()
        .inspect_exec(exec)
        .await
        .map_err(|error| engine.operation_error("cannot find the command", &error))?;
    if found.container_id == Some(container) {
        Ok(operation.clone())
    } else {
        Err(ExecError::rejected("the command is another container's"))
    }
}

/// Starts forwarding a request.
pub(crate) async fn run(
    proxy: Proxy,
    container: Option<String>,
    request: EngineRequest,
) -> Result<RunningCommand, ExecError> {
    let engine = &proxy.engine;
    if container.is_none() && request.operation == types::host_path::probe::OPERATION {
        return crate::volumes::host_path::probe(engine, request.query).await;
    }

    let path = path(engine, container, &request).await?;
    let query = &request.query;

    // The client negotiated its API version with another node's engine.
    let wanted = engine.api().min(ApiVersion(1, request.api_minor as usize));
    let ApiVersion(major, minor) = wanted.max(engine.quirks().api_min);

    let mut builder = Request::builder()
        .method(request.method.as_str())
        .uri(format!("/v{major}.{minor}/{path}?{query}"));
    for (name, value) in &request.headers {
        builder = builder.header(name, value.as_bytes());
    }
    let head =
        builder.body(()).map_err(|error| ExecError::rejected(format!("no request: {error}")))?;

    let (running, channels) = RunningCommand::channel();
    tokio::spawn(relay(proxy, head, channels));
    Ok(running)
}

/// Relays both directions until the response ends or the caller disconnects.
async fn relay(proxy: Proxy, head: Request<()>, channels: CommandChannels) {
    let CommandChannels { input, output } = channels;
    let (body, chunks) = mpsc::channel(1);
    let (upgraded, writer) = oneshot::channel();
    let request = head.map(|()| StreamBody::new(frames(chunks)).boxed_unsync());

    let answered = async { read(proxy.forward(request).await?, upgraded, &output).await };
    let ended = tokio::select! {
        ended = answered => ended,
        () = write(input, body, writer, &output) => return,
        () = output.closed() => return,
    };

    let last =
        ended.map(|()| CommandOutput::Exit(0)).map_err(|error| proxy.engine.no_response(&error));
    let _receiver_dropped = output.send(last).await;
}

/// Returns a body that ends at a `None` item. It fails if the channel closes first, so that a
/// partial upload is not mistaken for a complete one.
fn frames(chunks: mpsc::Receiver<Option<Bytes>>) -> impl Stream<Item = io::Result<Frame<Bytes>>> {
    stream::unfold(chunks, |mut chunks| async {
        let frame = match chunks.recv().await {
            Some(chunk) => Ok(Frame::data(chunk?)),
            None => Err(io::ErrorKind::UnexpectedEof.into()),
        };
        Some((frame, chunks))
    })
}

/// Forwards input until the caller disconnects. Input that the engine does not accept is discarded,
/// because the engine may still send a response.
async fn write(
    mut input: mpsc::Receiver<CommandInput>,
    body: mpsc::Sender<Option<Bytes>>,
    writer: oneshot::Receiver<Writer>,
    sender: &OutputSender,
) {
    while let Some(CommandInput::Data(chunk)) = input.recv().await {
        let _refused = body.send(Some(chunk)).await;
        let _receiver_dropped = sender.send(Ok(CommandOutput::InputAck)).await;
    }
    if input.is_closed() {
        return;
    }
    let _refused = body.send(None).await;
    // After a protocol upgrade, further input goes to the raw connection.
    if let Ok(mut writer) = writer.await {
        while let Some(CommandInput::Data(chunk)) = input.recv().await {
            let _refused = writer.write_all(&chunk).await;
            let _receiver_dropped = sender.send(Ok(CommandOutput::InputAck)).await;
        }
        let _closed = writer.shutdown().await;
    }
    // Returning would end the relay, so discard input until the caller disconnects.
    while input.recv().await.is_some() {}
}

/// Forwards the response. If the engine upgrades the connection, passes its write half to
/// `upgraded`.
async fn read(
    mut response: Response<executor::HttpBody>,
    upgraded: oneshot::Sender<Writer>,
    sender: &OutputSender,
) -> io::Result<()> {
    let headers = header_pairs(response.headers()).collect();
    send_output(sender, CommandOutput::Response(response.status().into(), headers)).await?;
    let mut chunks = if response.status() == StatusCode::SWITCHING_PROTOCOLS {
        let connection = hyper::upgrade::on(&mut response).await.map_err(broken)?;
        let (reader, writer) = tokio::io::split(TokioIo::new(connection));
        let _nobody_writes = upgraded.send(writer);
        ReaderStream::with_capacity(reader, CHUNK_BYTES_MAX).boxed()
    } else {
        let body = response.into_body().into_data_stream();
        body.map_err(broken).boxed()
    };
    while let Some(mut rest) = chunks.try_next().await? {
        while !rest.is_empty() {
            let chunk = rest.split_to(rest.len().min(CHUNK_BYTES_MAX));
            send_output(sender, CommandOutput::Data(Output::Stdout, chunk)).await?;
        }
    }
    Ok(())
}

async fn send_output(sender: &OutputSender, output: CommandOutput) -> io::Result<()> {
    sender.send(Ok(output)).await.map_err(broken)
}

fn broken(why: impl Display) -> io::Error {
    io::Error::other(why.to_string())
}
