//! Reads and writes the bodies of requests and responses.

use std::io;
use std::time::Duration;

use bytes::Bytes;
use docker_api::objects::Items;
use docker_api::{ApiError, Result};
use docker_json::object::Printed;
use futures_util::{Stream, StreamExt, stream};
use http::header::{CONTENT_LENGTH, CONTENT_TYPE, TRANSFER_ENCODING};
use http::{HeaderValue, StatusCode, Uri};
use http_body_util::combinators::UnsyncBoxBody;
use http_body_util::{BodyExt, Full, Limited, StreamBody};
use hyper::body::{Frame, Incoming};
use serde_json::{Value, json};
use tokio::sync::mpsc;
use tokio_stream::wrappers::ReceiverStream;
use tokio_util::codec::{FramedRead, LinesCodec};
use tokio_util::io::StreamReader;

/// The JSON content type. The Docker CLI shows an error's message only for this exact value.
pub(crate) const JSON: &str = "application/json";

/// The size limit of a parsed body, as on the control API. Forwarded bodies have no limit.
const BODY_BYTES_MAX: usize = 4 << 20;

/// The size limit of another node's response. It allows for about ten thousand containers.
const RESPONSE_BYTES_MAX: usize = 32 << 20;

/// The timeout for reading a body.
const BODY_TIMEOUT: Duration = Duration::from_secs(30);

/// Lists are streamed in chunks of about this size.
const CHUNK_BYTES: usize = 64 << 10;

pub(crate) type Body = UnsyncBoxBody<Bytes, io::Error>;
pub(crate) type Request = http::Request<Body>;
pub(crate) type Response = http::Response<Body>;

pub(crate) fn uri(path: String) -> Result<Uri> {
    path.try_into().map_err(ApiError::invalid)
}

pub(crate) fn incoming(body: Incoming) -> Body {
    body.map_err(io::Error::other).boxed_unsync()
}

pub(crate) fn full(bytes: impl Into<Bytes>) -> Body {
    Full::new(bytes.into()).map_err(|never| match never {}).boxed_unsync()
}

/// Reads the body as JSON, and leaves it in the request for the engine.
pub(crate) async fn read_json(request: &mut Request) -> Result<Value> {
    let late = |_| ApiError::new(StatusCode::REQUEST_TIMEOUT, "the body did not come in time");
    let read = tokio::time::timeout(BODY_TIMEOUT, read(request.body_mut()));
    let bytes = read.await.map_err(late)??;
    // As Go does: invalid UTF-8 is replaced, and what follows the first value is ignored.
    let text = String::from_utf8_lossy(&bytes);
    let first = serde_json::Deserializer::from_str(&text).into_iter().next();
    let value = first.unwrap_or_else(|| serde_json::from_str(""));
    *request.body_mut() = full(bytes);
    value.map_err(|error| ApiError::invalid(format!("the body is not valid JSON: {error}")))
}

/// Reads another node's response as a JSON object.
pub(crate) async fn response_object(response: Response) -> Result<Value> {
    let value = Some(response_json(response).await?).filter(Value::is_object);
    value.ok_or_else(unreadable)
}

/// Reads another node's untrusted response as JSON, with size and time limits. An empty body yields
/// `null`.
pub(crate) async fn response_json(response: Response) -> Result<Value> {
    let read = Limited::new(response.into_body(), RESPONSE_BYTES_MAX).collect();
    let read = tokio::time::timeout(BODY_TIMEOUT, read).await;
    let bytes = read.ok().and_then(|read| Some(read.ok()?.to_bytes()));
    match bytes.ok_or_else(unreadable)? {
        bytes if bytes.is_empty() => Ok(Value::Null),
        bytes => serde_json::from_slice(&bytes).map_err(|_| unreadable()),
    }
}

/// Reads another node's response as newline-delimited JSON.
pub(crate) fn response_lines(response: Response) -> impl Stream<Item = Result<Value>> + Send {
    let bytes = StreamReader::new(response.into_body().into_data_stream());
    let lines = FramedRead::new(bytes, LinesCodec::new_with_max_length(BODY_BYTES_MAX));
    lines.map(|line| {
        serde_json::from_str(&line.map_err(ApiError::unavailable)?).map_err(|_| unreadable())
    })
}

fn unreadable() -> ApiError {
    ApiError::unavailable("the engine's answer cannot be read")
}

/// Replaces a request's body with JSON.
pub(crate) fn replace(request: &mut Request, value: &Value) {
    let headers = request.headers_mut();
    headers.insert(CONTENT_TYPE, HeaderValue::from_static(JSON));
    headers.remove(CONTENT_LENGTH);
    headers.remove(TRANSFER_ENCODING);
    *request.body_mut() = full(value.to_string());
}

/// Reads a body of at most [`BODY_BYTES_MAX`] bytes. A larger body is read to its end before it is
/// rejected, because most clients finish sending before they read a response.
async fn read(body: &mut Body) -> Result<Vec<u8>> {
    let mut bytes = Vec::new();
    while let Some(frame) = body.frame().await {
        let data = frame.map_err(ApiError::invalid)?.into_data();
        if bytes.len() <= BODY_BYTES_MAX {
            bytes.extend_from_slice(&data.unwrap_or_default());
        }
    }
    if bytes.len() > BODY_BYTES_MAX {
        let why = format!("the body has more than {} MiB", BODY_BYTES_MAX >> 20);
        return Err(ApiError::new(StatusCode::PAYLOAD_TOO_LARGE, why));
    }
    Ok(bytes)
}

pub(crate) fn typed(content_type: &'static str, body: Body) -> Response {
    let mut response = Response::new(body);
    response.headers_mut().insert(CONTENT_TYPE, HeaderValue::from_static(content_type));
    response
}

pub(crate) fn empty(status: StatusCode) -> Response {
    let mut response = Response::default();
    *response.status_mut() = status;
    response
}

pub(crate) fn json(status: StatusCode, value: &Value) -> Response {
    let mut bytes = Vec::new();
    write(value, &mut bytes);
    bytes.push(b'\n');
    let mut response = typed(JSON, full(bytes));
    *response.status_mut() = status;
    response
}

pub(crate) fn ok(value: &Value) -> Response {
    json(StatusCode::OK, value)
}

pub(crate) fn error_response(error: ApiError) -> Response {
    json(error.status, &json!({"message": error.message}))
}

fn write(value: &Value, out: &mut Vec<u8>) {
    serde_json::to_writer(out, &Printed(value)).expect("keys are texts, and memory takes all");
}

/// A JSON array, rendered only as fast as it is read.
pub(crate) fn array(items: Items) -> impl Stream<Item = Vec<u8>> + Send {
    let start = Some((items.enumerate(), b"[".to_vec()));
    stream::unfold(start, |rest| async move {
        let (mut items, mut chunk) = rest?;
        while chunk.len() < CHUNK_BYTES {
            let Some((at, item)) = items.next() else {
                chunk.extend(b"]\n");
                return Some((chunk, None));
            };
            chunk.extend((at > 0).then_some(b','));
            write(&item, &mut chunk);
        }
        // Yield, because the same threads serve heartbeats.
        tokio::task::yield_now().await;
        Some((chunk, Some((items, Vec::new()))))
    })
}

pub(crate) fn streamed(chunks: impl Stream<Item = Vec<u8>> + Send + 'static) -> Body {
    StreamBody::new(chunks.map(|chunk| Ok(Frame::data(chunk.into())))).boxed_unsync()
}

/// The writing end of a streamed body, with backpressure.
pub(crate) struct Sink(mpsc::Sender<Vec<u8>>);

impl Sink {
    pub(crate) async fn line(&self, value: &Value) {
        self.send(format!("{value}\n")).await;
    }

    pub(crate) async fn send(&self, chunk: impl Into<Vec<u8>>) {
        let chunk = chunk.into();
        if !chunk.is_empty() {
            let _gone = self.0.send(chunk).await;
        }
    }
}

/// Streams a producer's output as a body. The producer is dropped when the client disconnects.
pub(crate) fn produced<F>(produce: impl FnOnce(Sink) -> F) -> Body
where
    F: Future<Output = ()> + Send + 'static,
{
    let (out, chunks) = mpsc::channel(1);
    let producer = produce(Sink(out.clone()));
    tokio::spawn(async move {
        tokio::select! {
            () = producer => {}
            () = out.closed() => {}
        }
    });
    streamed(ReceiverStream::new(chunks))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn array_is_valid_at_any_chunk_boundary() {
        for count in 0..6 {
            let items = vec![json!("x".repeat(CHUNK_BYTES / 2)); count];
            let bytes = array(Box::new(items.clone().into_iter())).concat().await;
            assert!(serde_json::from_slice::<Vec<Value>>(&bytes).unwrap() == items);
        }
    }
}
