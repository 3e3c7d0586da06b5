//! The server's side of a call. The generated servers import everything from here.

pub(crate) use std::convert::Infallible;
pub(crate) use std::sync::Arc;
pub(crate) use std::task::{Context, Poll};

use prost::bytes::Bytes;
pub(crate) use tokio_stream::Stream;
use tokio_stream::StreamExt;
use tonic::body::Body;
pub(crate) use tonic::codegen::Service;
use tonic::codegen::{BoxFuture, http};
use tonic::server::Grpc;
pub(crate) use tonic::server::NamedService;
pub(crate) use tonic::{Request, Response, Status, Streaming};

use super::Reply;
use super::codec::{AnyStream, Codec, Decode, Encode, Outgoing};

pub(crate) type HttpRequest = http::Request<Body>;
pub(crate) type HttpResponse = http::Response<Body>;
pub(crate) type HttpReply = BoxFuture<HttpResponse, Infallible>;

type Responses = AnyStream<Result<Outgoing, Status>>;

/// Calls one method of the service `T`.
type Method<T, In, Out> = fn(Arc<T>, Request<In>) -> Reply<'static, Out>;

/// Serves the four kinds of calls.
#[derive(Debug)]
pub(crate) struct Server<T> {
    service: Arc<T>,
    limits: Limits,
}

/// The sizes of the largest messages. `None` selects tonic's default.
#[derive(Debug, Clone, Copy, Default)]
struct Limits {
    request_bytes: Option<usize>,
    response_bytes: Option<usize>,
}

impl<T> Clone for Server<T> {
    fn clone(&self) -> Self {
        Self { service: self.service.clone(), limits: self.limits }
    }
}

impl<T> Server<T> {
    pub(crate) fn new(service: Arc<T>) -> Self {
        Self { service, limits: Limits::default() }
    }

    pub(crate) fn limit_requests(mut self, bytes: usize) -> Self {
        self.limits.request_bytes = Some(bytes);
        self
    }

    pub(crate) fn limit_responses(mut self, bytes: usize) -> Self {
        self.limits.response_bytes = Some(bytes);
        self
    }
}

impl<T: Send + Sync + 'static> Server<T> {
    pub(crate) fn unary(
        &self,
        request: HttpRequest,
        method: Method<T, Bytes, Outgoing>,
    ) -> HttpReply {
        serve_unary(self.grpc(), self.handler(method), request)
    }

    pub(crate) fn server_streaming(
        &self,
        request: HttpRequest,
        method: Method<T, Bytes, Responses>,
    ) -> HttpReply {
        serve_server_streaming(self.grpc(), self.handler(method), request)
    }

    pub(crate) fn client_streaming<M: Decode>(
        &self,
        request: HttpRequest,
        method: Method<T, Streaming<M>, Outgoing>,
    ) -> HttpReply {
        let (mut grpc, handler) = (self.grpc(), self.handler(method));
        Box::pin(async move { Ok(grpc.client_streaming(handler, request).await) })
    }

    pub(crate) fn streaming<M: Decode>(
        &self,
        request: HttpRequest,
        method: Method<T, Streaming<M>, Responses>,
    ) -> HttpReply {
        let (mut grpc, handler) = (self.grpc(), self.handler(method));
        Box::pin(async move { Ok(grpc.streaming(handler, request).await) })
    }

    fn grpc<M: Decode>(&self) -> Grpc<Codec<M>> {
        let Limits { request_bytes, response_bytes } = self.limits;
        Grpc::new(Codec::new()).apply_max_message_size_config(request_bytes, response_bytes)
    }

    fn handler<In: 'static, Out: 'static>(&self, method: Method<T, In, Out>) -> Handler<In, Out> {
        let service = self.service.clone();
        Handler(Box::new(move |request| method(service.clone(), request)))
    }
}

#[inline(never)]
fn serve_unary(
    mut grpc: Grpc<Codec<Bytes>>,
    handler: Handler<Bytes, Outgoing>,
    request: HttpRequest,
) -> HttpReply {
    Box::pin(async move { Ok(grpc.unary(handler, request).await) })
}

#[inline(never)]
fn serve_server_streaming(
    mut grpc: Grpc<Codec<Bytes>>,
    handler: Handler<Bytes, Responses>,
    request: HttpRequest,
) -> HttpReply {
    Box::pin(async move { Ok(grpc.server_streaming(handler, request).await) })
}

/// Answers a call of a method that this release does not have.
pub(crate) fn unknown_method() -> HttpReply {
    Box::pin(std::future::ready(Ok(Status::unimplemented("").into_http())))
}

/// A method together with its service, whose type it hides.
struct Handler<In, Out>(Box<dyn Fn(Request<In>) -> Reply<'static, Out> + Send>);

impl<In, Out> Service<Request<In>> for Handler<In, Out> {
    type Response = Response<Out>;
    type Error = Status;
    type Future = Reply<'static, Out>;

    fn poll_ready(&mut self, _: &mut Context<'_>) -> Poll<Result<(), Status>> {
        Poll::Ready(Ok(()))
    }

    fn call(&mut self, request: Request<In>) -> Self::Future {
        (self.0)(request)
    }
}

pub(crate) fn decode<M: Decode>(request: Request<Bytes>) -> Result<Request<M>, Status> {
    let (metadata, extensions, bytes) = request.into_parts();
    Ok(Request::from_parts(metadata, extensions, M::decode(bytes)?))
}

pub(crate) fn reply(
    result: Result<Response<impl Encode>, Status>,
) -> Result<Response<Outgoing>, Status> {
    let (metadata, message, extensions) = result?.into_parts();
    Ok(Response::from_parts(metadata, Outgoing::new(message), extensions))
}

pub(crate) fn reply_stream<M: Encode>(
    result: Result<Response<impl Stream<Item = Result<M, Status>> + Send + 'static>, Status>,
) -> Result<Response<Responses>, Status> {
    let (metadata, messages, extensions) = result?.into_parts();
    let responses = AnyStream::new(messages.map(|message| message.map(Outgoing::new)));
    Ok(Response::from_parts(metadata, responses, extensions))
}
