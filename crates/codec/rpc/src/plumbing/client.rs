//! The client's side of a call. The generated clients import everything from here.

use std::pin::Pin;
use std::task::{Context, Poll, ready};

use prost::bytes::Bytes;
use tokio_stream::{Stream, StreamExt};
pub(crate) use tonic::Streaming;
use tonic::body::Body;
use tonic::client::{Grpc, GrpcService};
use tonic::codegen::http::uri::PathAndQuery;
use tonic::codegen::{Body as HttpBody, StdError};
use tonic::{Request, Response, Status};

pub(crate) use super::Reply;
use super::codec::{AnyStream, Codec, Decode, Encode, Outgoing};
use super::final_status::KeepStatus;

/// Carries the HTTP requests of a client: a channel, or a service in the same process.
pub trait Transport: GrpcService<Body, ResponseBody: ResponseBody, Future: Send> + Send {}

impl<T: GrpcService<Body, ResponseBody: ResponseBody, Future: Send> + Send> Transport for T {}

/// The body of the responses of a [`Transport`].
pub trait ResponseBody: HttpBody<Data = Bytes, Error: Into<StdError>> + Send + 'static {}

impl<T: HttpBody<Data = Bytes, Error: Into<StdError>> + Send + 'static> ResponseBody for T {}

/// The future of a call with a single response.
#[must_use = "a call is sent only when it is awaited"]
pub struct Call<'a, M> {
    reply: Reply<'a, Bytes>,
    decode: fn(Bytes) -> Result<M, Status>,
}

impl<M> Future for Call<'_, M> {
    type Output = Result<Response<M>, Status>;

    fn poll(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Self::Output> {
        let response = ready!(self.reply.as_mut().poll(context))?;
        let (metadata, bytes, extensions) = response.into_parts();
        let message = (self.decode)(bytes)?;
        Poll::Ready(Ok(Response::from_parts(metadata, message, extensions)))
    }
}

/// Makes the four kinds of calls.
#[derive(Debug, Clone)]
pub(crate) struct Caller<T>(Grpc<KeepStatus<T>>);

impl<T: Transport> Caller<T> {
    pub(crate) fn new(transport: T) -> Self {
        Self(Grpc::new(KeepStatus(transport)))
    }

    pub(crate) fn limit_requests(self, bytes: usize) -> Self {
        Self(self.0.max_encoding_message_size(bytes))
    }

    pub(crate) fn limit_responses(self, bytes: usize) -> Self {
        Self(self.0.max_decoding_message_size(bytes))
    }

    pub(crate) fn unary<M: Decode>(
        &mut self,
        path: &'static str,
        request: Request<impl Encode>,
    ) -> Call<'_, M> {
        Call { reply: self.call(path, single(request.map(Outgoing::new))), decode: M::decode }
    }

    pub(crate) fn client_streaming<M: Decode>(
        &mut self,
        path: &'static str,
        request: Request<impl Stream<Item: Encode> + Send + 'static>,
    ) -> Call<'_, M> {
        Call { reply: self.call(path, many(request)), decode: M::decode }
    }

    pub(crate) fn server_streaming<M: Decode>(
        &mut self,
        path: &'static str,
        request: Request<impl Encode>,
    ) -> Reply<'_, Streaming<M>> {
        self.open(path, single(request.map(Outgoing::new)))
    }

    pub(crate) fn streaming<M: Decode>(
        &mut self,
        path: &'static str,
        request: Request<impl Stream<Item: Encode> + Send + 'static>,
    ) -> Reply<'_, Streaming<M>> {
        self.open(path, many(request))
    }

    /// Sends the messages, and waits for the only response.
    fn call(&mut self, path: &'static str, request: Messages) -> Reply<'_, Bytes> {
        Box::pin(async move {
            self.0.ready().await.map_err(not_ready)?;
            self.0.client_streaming(request, PathAndQuery::from_static(path), Codec::new()).await
        })
    }

    /// Sends the messages, and waits until the responses begin.
    fn open<M: Decode>(
        &mut self,
        path: &'static str,
        request: Messages,
    ) -> Reply<'_, Streaming<M>> {
        Box::pin(async move {
            self.0.ready().await.map_err(not_ready)?;
            self.0.streaming(request, PathAndQuery::from_static(path), Codec::new()).await
        })
    }
}

/// A request with any number of messages. A single message is sent like a stream of one.
type Messages = Request<AnyStream<Outgoing>>;

#[inline(never)]
fn single(request: Request<Outgoing>) -> Messages {
    request.map(|message| AnyStream::new(tokio_stream::once(message)))
}

fn many(request: Request<impl Stream<Item: Encode> + Send + 'static>) -> Messages {
    request.map(|messages| AnyStream::new(messages.map(Outgoing::new)))
}

fn not_ready(error: impl Into<StdError>) -> Status {
    Status::unknown(format!("Service was not ready: {}", error.into()))
}
