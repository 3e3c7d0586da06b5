//! Limits calls without a certificate, which anyone who reaches the port can make.
//!
//! Their concurrency, size and duration are bounded, and both the request and the response are
//! fully buffered. A follower forwards all of its agents' calls over one connection, so an
//! anonymous peer must not tie up a stream or the flow-control window by stalling.

use std::time::Duration;

use http::{Request, Response};
use http_body_util::{BodyExt, LengthLimitError, Limited};
use hyper::body::Body as _;
use tokio::sync::Semaphore;
use tokio::time::timeout;
use tonic::Status;
use tonic::body::Body;

/// The maximum number of concurrent calls. Further calls wait. A legitimate call takes
/// milliseconds.
const CALLS_MAX: usize = 64;
/// The timeout of a call, including its wait. Joining nodes and stock engines retry after 5 s.
const CALL_MS_MAX: u64 = 10_000;
/// The size limit of requests and responses. Those for a certificate are about 2 KiB.
const BODY_BYTES_MAX: usize = 64 * 1024;

/// Applies the limits to anonymous calls.
#[derive(Debug)]
pub(crate) struct AnonymousCalls {
    permits: Semaphore,
}

impl Default for AnonymousCalls {
    fn default() -> Self {
        let permits = Semaphore::new(CALLS_MAX);
        Self { permits }
    }
}

impl AnonymousCalls {
    /// Buffers the request, runs the handler, and buffers the response.
    pub(crate) async fn answer<F, E>(
        &self,
        request: Request<Body>,
        answer: impl FnOnce(Request<Body>) -> F,
    ) -> Result<Response<Body>, E>
    where
        F: Future<Output = Result<Response<Body>, E>>,
    {
        let answered = async {
            // The semaphore is never closed.
            let _permit = self.permits.acquire().await;
            let (head, body) = request.into_parts();
            let body = match buffered(body).await {
                Ok(body) => body,
                Err(status) => return Ok(status.into_http()),
            };

            let answer = answer(Request::from_parts(head, body)).await?;
            let (head, body) = answer.into_parts();
            Ok(match buffered(body).await {
                Ok(body) => Response::from_parts(head, body),
                Err(status) => status.into_http(),
            })
        };

        let limit = Duration::from_millis(CALL_MS_MAX);
        match timeout(limit, answered).await {
            Ok(answered) => answered,
            Err(_) => Ok(timed_out().into_http()),
        }
    }
}

fn timed_out() -> Status {
    let limit = CALL_MS_MAX / 1_000;
    Status::deadline_exceeded(format!(
        "a call without a certificate was not over within {limit} s; try again"
    ))
}

async fn buffered(body: Body) -> Result<Body, Status> {
    // A headers-only response must stay that way, because gRPC reports errors in that form.
    if body.is_end_stream() {
        return Ok(body);
    }
    match Limited::new(body, BODY_BYTES_MAX).collect().await {
        Ok(buffered) => Ok(Body::new(buffered)),
        Err(error) if error.is::<LengthLimitError>() => Err(Status::resource_exhausted(format!(
            "a call without a certificate may carry {BODY_BYTES_MAX} bytes, and this one \
                 carries more"
        ))),
        Err(error) => Err(Status::from_error(error)),
    }
}

#[cfg(test)]
mod tests {
    use std::convert::Infallible;

    use bytes::Bytes;
    use http::HeaderMap;
    use http_body_util::StreamBody;
    use hyper::body::Frame;
    use tokio_stream::StreamExt;
    use tonic::Code;

    use super::*;

    type Answer = Result<Response<Body>, Infallible>;

    /// Returns a body that sends `data` and then hangs.
    fn unfinished(data: &'static [u8]) -> Body {
        let frames = tokio_stream::once(Ok::<_, Status>(Frame::data(Bytes::from_static(data))));
        Body::new(StreamBody::new(frames.chain(tokio_stream::pending())))
    }

    async fn code_of(request: Body, answer: Body) -> Option<Code> {
        let answer = |_| async { Answer::Ok(Response::new(answer)) };
        let calls = AnonymousCalls::default();
        let answered = calls.answer(Request::new(request), answer);
        let answered = answered.await.expect("infallible");
        Status::from_header_map(answered.headers()).map(|status| status.code())
    }

    #[tokio::test(start_paused = true)]
    async fn rejects_unfinished_and_oversized_bodies() {
        let late = Some(Code::DeadlineExceeded);
        assert_eq!(code_of(unfinished(b"a"), Body::empty()).await, late);
        assert_eq!(code_of(Body::empty(), unfinished(b"a")).await, late);
        let long = unfinished(&[0; BODY_BYTES_MAX + 1]);
        let refused = Some(Code::ResourceExhausted);
        assert_eq!(code_of(long, Body::empty()).await, refused);
        assert_eq!(code_of(Body::empty(), Body::empty()).await, None);
    }

    #[tokio::test]
    async fn returns_the_response_unchanged() {
        let calls = AnonymousCalls::default();
        let status = Status::not_found("no such node");
        let refused = |_| async { Answer::Ok(status.into_http()) };
        let answered = calls.answer(Request::new(Body::empty()), refused);
        let answer = answered.await.expect("infallible");
        let received = Status::from_header_map(answer.headers()).expect("a status");
        assert_eq!(received.message(), "no such node");
        assert!(answer.body().is_end_stream(), "more than headers");

        let mut trailers = HeaderMap::new();
        trailers.insert("grpc-status", http::HeaderValue::from_static("0"));
        let frames = [
            Frame::data(Bytes::from("to")),
            Frame::data(Bytes::from("ken")),
            Frame::trailers(trailers.clone()),
        ];
        let frames = tokio_stream::iter(frames.map(Ok::<_, Status>));
        let body = Body::new(StreamBody::new(frames));
        let granted = |_| async { Answer::Ok(Response::new(body)) };
        let answered = calls.answer(Request::new(Body::empty()), granted);
        let body = answered.await.expect("infallible").into_body();
        let body = body.collect().await.expect("whole");
        assert_eq!(body.trailers(), Some(&trailers));
        assert_eq!(body.to_bytes(), "token");
    }
}
