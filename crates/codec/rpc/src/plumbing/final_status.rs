//! Keeps the status of a response that ends within a message.
//!
//! A manager forwards the leader's responses in pieces of any size, and ends them with a status of
//! its own when the leader is lost. If a message is incomplete then, tonic ignores the trailers and
//! reports an internal error, which no caller retries. It does keep the errors of a body.

use std::pin::Pin;
use std::task::{Context, Poll, ready};

use futures_util::TryFutureExt;
use futures_util::future::MapOk;
use http_body::Frame;
use prost::bytes::Bytes;
use tonic::body::Body;
use tonic::codegen::http::{Request, Response};
use tonic::codegen::{Body as HttpBody, Service, StdError};
use tonic::{Code, Status};

use super::client::{ResponseBody, Transport};

/// A transport whose responses fail with the error in their trailers.
#[derive(Debug, Clone)]
pub(super) struct KeepStatus<T>(pub(super) T);

type WrapResponse<B> = fn(Response<B>) -> Response<FailingBody<B>>;

impl<T: Transport> Service<Request<Body>> for KeepStatus<T> {
    type Response = Response<FailingBody<T::ResponseBody>>;
    type Error = T::Error;
    type Future = MapOk<T::Future, WrapResponse<T::ResponseBody>>;

    fn poll_ready(&mut self, context: &mut Context<'_>) -> Poll<Result<(), Self::Error>> {
        self.0.poll_ready(context)
    }

    fn call(&mut self, request: Request<Body>) -> Self::Future {
        let wrap: WrapResponse<_> = |response| response.map(|body| FailingBody(Box::pin(body)));
        self.0.call(request).map_ok(wrap)
    }
}

/// A body that fails instead of yielding trailers with an error.
pub(super) struct FailingBody<B>(Pin<Box<B>>);

impl<B: ResponseBody> HttpBody for FailingBody<B> {
    type Data = Bytes;
    type Error = StdError;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, StdError>>> {
        let next = ready!(self.0.as_mut().poll_frame(context));
        Poll::Ready(next.map(|frame| frame.map_err(Into::into).and_then(fail_on_error_status)))
    }

    fn is_end_stream(&self) -> bool {
        self.0.is_end_stream()
    }
}

fn fail_on_error_status(frame: Frame<Bytes>) -> Result<Frame<Bytes>, StdError> {
    match frame.trailers_ref().and_then(Status::from_header_map) {
        Some(status) if status.code() != Code::Ok => Err(status.into()),
        _ => Ok(frame),
    }
}

#[cfg(test)]
mod tests {
    use std::convert::Infallible;

    use http_body_util::{BodyExt, Full};
    use tonic::codegen::http::HeaderMap;
    use wire::api::{GetNodeRequest, SubscribeLogsRequest};

    use super::*;
    use crate::Refusal;
    use crate::api::control_client::ControlClient;
    use crate::api::logs_client::LogsClient;

    const EMPTY_MESSAGE: &[u8] = &[0, 0, 0, 0, 0];

    /// Two of five announced bytes.
    const INCOMPLETE_MESSAGE: &[u8] = &[0, 0, 0, 0, 5, 1, 2];

    /// Answers every call with these bytes, and then with this status.
    fn server(data: &[u8], status: &Status) -> impl Transport + use<> {
        let data = Bytes::copy_from_slice(data);
        let mut trailers = HeaderMap::new();
        status.add_header(&mut trailers).unwrap();

        tower::service_fn(move |_: Request<Body>| {
            let trailers = std::future::ready(Some(Ok(trailers.clone())));
            let body = Full::new(data.clone()).with_trailers(trailers);
            std::future::ready(Ok::<_, Infallible>(Response::new(body)))
        })
    }

    #[tokio::test]
    async fn a_stream_ends_with_its_status_wherever_it_is_cut() {
        let lost = Refusal::NoQuorum.mark(Status::unavailable("the leader is gone"));
        for length in 0..=INCOMPLETE_MESSAGE.len() {
            let data = [EMPTY_MESSAGE, &INCOMPLETE_MESSAGE[..length]].concat();
            let mut client = LogsClient::new(server(&data, &lost));
            let response = client.subscribe_logs(SubscribeLogsRequest::default()).await;
            let mut stream = response.unwrap().into_inner();

            assert!(stream.message().await.unwrap().is_some(), "the whole message arrives");
            let status = stream.message().await.unwrap_err();
            assert_eq!((status.code(), status.message()), (Code::Unavailable, lost.message()));
            assert_eq!(Refusal::of(&status), Some(Refusal::NoQuorum));
            assert!(std::error::Error::source(&status).is_none(), "the connection did not break");
        }
    }

    #[tokio::test]
    async fn a_single_response_that_is_cut_fails_with_its_status() {
        let revoked = Status::permission_denied("the user was removed");
        let mut client = ControlClient::new(server(INCOMPLETE_MESSAGE, &revoked));

        let status = client.get_node(GetNodeRequest::default()).await.unwrap_err();
        assert_eq!((status.code(), status.message()), (revoked.code(), revoked.message()));
    }

    #[tokio::test]
    async fn a_response_that_claims_success_must_be_complete() {
        for (data, is_complete) in [(EMPTY_MESSAGE, true), (INCOMPLETE_MESSAGE, false)] {
            let mut client = ControlClient::new(server(data, &Status::ok("")));
            assert_eq!(client.get_node(GetNodeRequest::default()).await.is_ok(), is_complete);
        }
    }
}
