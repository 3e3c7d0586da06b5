//! Proxies requests to another node's engine, over `swarm.v1.Exec` through the leader.
//!
//! The response body, or the task that serves the upgraded connection, owns the call. The call
//! therefore ends when the client disconnects, and both directions have backpressure.

use std::io;
use std::pin::pin;
use std::sync::Arc;

use bytes::Bytes;
use cluster_state::State;
use docker_api::{ApiError, Result, containers};
use executor::{CHUNK_BYTES_MAX, INPUT_CHUNKS_MAX};
use futures_util::{Stream, StreamExt, TryStreamExt, stream};
use http::header::{CONNECTION, CONTENT_LENGTH, CONTENT_TYPE, UPGRADE, VIA};
use http::{HeaderName, StatusCode};
use http_body_util::{BodyExt, StreamBody};
use hyper::body::{Body as _, Frame};
use hyper::upgrade::{self, OnUpgrade};
use hyper_util::rt::TokioIo;
use rpc::v1::exec_client::ExecClient;
use tokio::io::AsyncWriteExt;
use tokio::sync::{Semaphore, mpsc};
use tokio_stream::wrappers::ReceiverStream;
use tokio_util::io::ReaderStream;
use tokio_util::sync::CancellationToken;
use tokio_util::task::AbortOnDropHandle;
use tonic::{Code, Streaming};
use types::{NodeId, Task};
use wire::swarm::v1::exec_input::Input;
use wire::swarm::v1::exec_output::Output;
use wire::swarm::v1::{self as pb, ExecInput, ExecOutput};

use crate::body::{Body, Request, Response};
use crate::context::Context;
use crate::engine;

/// The header with a client's credentials for a registry.
pub(crate) const REGISTRY_AUTH: HeaderName = HeaderName::from_static("x-registry-auth");

/// Proxies a request for a task's container.
pub(crate) async fn forward(
    cx: &Context,
    state: &State,
    task: &Task,
    operation: &str,
    request: Request,
) -> Result<Response> {
    let exec = executor::check_container_request(request.method().as_str(), operation);
    let mut head = head(cx, operation, &request);
    if task.is_standalone()
        && let Some(node) = task.node_id
    {
        head.node_id = node.to_string();
        if !matches!(exec, Ok(Some(_))) {
            let path = format!("containers/{}/{operation}", containers::id(task));
            head.operation = path.trim_end_matches('/').to_owned();
        }
        executor::check_node_request(&head.method, &head.operation)
            .map_err(ApiError::unsupported)?;
    } else {
        exec.as_ref().map_err(ApiError::unsupported)?;
        head.task_id = task.id.to_string();
    }

    let node = containers::reachable(state, task.node_id)?;
    let exec = exec.ok().flatten().map(str::to_owned);
    exchange(cx, node, head, exec, request).await
}

/// Proxies a request with an unversioned path to a node.
pub(crate) async fn forward_to_node(
    cx: &Context,
    state: &State,
    node: NodeId,
    request: Request,
) -> Result<Response> {
    let head = pb::EngineRequest {
        node_id: node.to_string(),
        ..head(cx, request.uri().path().trim_start_matches('/'), &request)
    };
    // The operation can only be rejected for an invalid name, so the object cannot exist.
    let unknown = |_| ApiError::not_found(&head.operation);
    executor::check_node_request(&head.method, &head.operation).map_err(unknown)?;
    exchange(cx, containers::reachable(state, Some(node))?, head, None, request).await
}

fn head(cx: &Context, operation: &str, request: &Request) -> pb::EngineRequest {
    pb::EngineRequest {
        method: request.method().to_string(),
        operation: operation.to_owned(),
        query: executor_docker::query_of(request).to_owned(),
        headers: headers(request),
        api_minor: cx.version.1,
        ..Default::default()
    }
}

/// Sends a request and returns the response. After a 101, relays bytes in both directions.
async fn exchange(
    cx: &Context,
    node: &str,
    head: pb::EngineRequest,
    exec: Option<String>,
    mut request: Request,
) -> Result<Response> {
    let client = upgrade::on(&mut request);
    let mut call = Call::begin(cx, node, head, request.into_body()).await?;
    let mut response = call.head().await?;
    if response.status() != StatusCode::SWITCHING_PROTOCOLS {
        *response.body_mut() = call.into_body();
        return Ok(response);
    }
    let shared = cx.shared.clone();
    tokio::spawn(call.serve(client, move || {
        if let Some(exec) = exec {
            shared.interrupted_execs.add(exec);
        }
    }));
    Ok(response)
}

/// Returns the headers to forward: those for the body, the upgrade and the registry credentials.
fn headers(request: &Request) -> Vec<pb::Header> {
    let mut headers = request.headers().clone();
    // An engine refuses some requests whose body has no known length.
    if let Some(length) = request.body().size_hint().exact() {
        headers.insert(CONTENT_LENGTH, length.into());
    }
    // Prevent a loop if the node's engine is misconfigured as a cluster socket.
    headers.insert(VIA, engine::VIA_SWARMD);
    let passed = [VIA, CONNECTION, CONTENT_LENGTH, CONTENT_TYPE, UPGRADE, REGISTRY_AUTH];
    executor_docker::header_pairs(&headers)
        .filter(|(name, _)| passed.iter().any(|passed| passed == name.as_str()))
        .map(|(name, value)| pb::Header { name, value })
        .collect()
}

/// The sending half of a call.
struct InputSender {
    inputs_tx: mpsc::Sender<ExecInput>,
    /// The flow control window: chunks that may be sent before the next acknowledgement.
    window: Semaphore,
    /// Canceled if the client disconnects during an upload. The call must then end, because the
    /// engine keeps the container locked while it waits for the rest.
    broken: CancellationToken,
}

impl InputSender {
    async fn send_input(&self, input: Input) -> Option<()> {
        let input = Some(input);
        self.inputs_tx.send(ExecInput { input }).await.ok()
    }

    /// Sends a stream, followed by an end marker unless the stream fails.
    async fn send(&self, bytes: impl Stream<Item = io::Result<Bytes>>) -> Option<()> {
        let mut bytes = pin!(bytes);
        while let Some(rest) = bytes.next().await {
            let mut rest = rest.inspect_err(|_| self.broken.cancel()).ok()?;
            while !rest.is_empty() {
                self.window.acquire().await.ok()?.forget();
                let piece = rest.split_to(rest.len().min(CHUNK_BYTES_MAX));
                self.send_input(Input::Data(piece)).await?;
            }
        }
        self.send_input(Input::End(true)).await
    }
}

/// A request in flight. Dropping it cancels the request on the node.
struct Call {
    node: String,
    received: Streaming<ExecOutput>,
    feed: Arc<InputSender>,
    /// Sends the body.
    upload: Option<AbortOnDropHandle<Option<()>>>,
}

impl Call {
    async fn begin(cx: &Context, node: &str, head: pb::EngineRequest, body: Body) -> Result<Self> {
        let (inputs_tx, inputs) = mpsc::channel(1);
        let feed = Arc::new(InputSender {
            inputs_tx,
            window: Semaphore::new(INPUT_CHUNKS_MAX),
            broken: CancellationToken::new(),
        });
        feed.send_input(Input::Request(head)).await;

        let mut client = ExecClient::new(cx.channel()?);
        let received = match client.run(ReceiverStream::new(inputs)).await {
            Err(status) if status.code() == Code::InvalidArgument => {
                let why = "the leader runs a version of swarmd without the cluster view";
                return Err(ApiError::unsupported(why));
            }
            received => received?.into_inner(),
        };

        let sender = feed.clone();
        let upload = tokio::spawn(async move { sender.send(body.into_data_stream()).await });
        Ok(Self {
            node: node.to_owned(),
            received,
            feed,
            upload: Some(AbortOnDropHandle::new(upload)),
        })
    }

    /// Returns the next part of the response.
    async fn next(&mut self) -> Result<Output> {
        loop {
            let received = self
                .feed
                .broken
                .run_until_cancelled(self.received.message())
                .await
                .ok_or_else(|| ApiError::invalid("the request's body broke off"))?
                .map_err(|status| self.failed(status.message()))?;

            match received.and_then(|received| received.output) {
                // Excess acknowledgements must not grow the window.
                Some(Output::Taken(_)) => {
                    let is_owed = self.feed.window.available_permits() < INPUT_CHUNKS_MAX;
                    self.feed.window.add_permits(is_owed.into());
                }
                Some(Output::Failure(why)) => return Err(self.failed(&why)),
                Some(output) => return Ok(output),
                None => return Err(self.failed("the answer broke off")),
            }
        }
    }

    async fn head(&mut self) -> Result<Response> {
        let Output::Answer(response) = self.next().await? else {
            return Err(self.failed("the answer has no head"));
        };
        let status = u16::try_from(response.status).unwrap_or_default();
        let mut head = http::Response::builder().status(status);
        for header in response.headers {
            head = head.header(header.name, header.value.as_bytes());
        }
        head.body(Body::default()).map_err(|error| self.failed(&error.to_string()))
    }

    /// Returns the next bytes, or `None` at the regular end of the response.
    async fn data(&mut self) -> Result<Option<Bytes>> {
        Ok(match self.next().await? {
            Output::Stdout(bytes) => Some(bytes),
            _ => None,
        })
    }

    /// Returns a body that fails if the call does, so that a truncated archive is detected.
    fn into_body(self) -> Body {
        let frames = stream::try_unfold(self, |mut call| async {
            let frame = call.data().await?.map(Frame::data);
            Ok::<_, ApiError>(frame.map(|frame| (frame, call)))
        });
        StreamBody::new(frames.map_err(io::Error::other)).boxed_unsync()
    }

    /// Connects the call to an upgraded connection. If the call fails, `on_interrupt` runs before
    /// the client sees the end.
    async fn serve(mut self, client: OnUpgrade, on_interrupt: impl FnOnce()) {
        let Ok(client) = client.await else { return };
        let (near, far) = tokio::io::duplex(CHUNK_BYTES_MAX);
        let (reader, mut writer) = tokio::io::split(far);

        let feed = self.feed.clone();
        let upload = self.upload.take();
        let input = async move {
            // The request's body must be sent completely before the raw input follows it.
            upload?.await.ok()??;
            feed.send(ReaderStream::with_capacity(reader, CHUNK_BYTES_MAX)).await
        };

        let output = async move {
            loop {
                match self.data().await {
                    Ok(Some(bytes)) if writer.write_all(&bytes).await.is_ok() => {}
                    Ok(_) => break,
                    Err(_) => break on_interrupt(),
                }
            }
            let _gone = writer.shutdown().await;
        };

        // The call ends with its output, but the connection stays open until the client closes it.
        let call = async move {
            let mut output = pin!(output);
            tokio::select! {
                () = &mut output => {}
                _ = input => output.await,
            }
            std::future::pending().await
        };
        tokio::select! {
            _ = engine::relay(TokioIo::new(client), near) => {}
            () = call => {}
        }
    }

    fn failed(&self, why: &str) -> ApiError {
        ApiError::unavailable(format!("node {}: {why}", self.node))
    }
}
