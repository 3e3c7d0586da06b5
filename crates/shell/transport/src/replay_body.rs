//! Buffers a request body, so that the request can be retried.
//!
//! Only short bodies are buffered. A read request has a few hundred bytes.

use std::collections::VecDeque;
use std::pin::Pin;
use std::task::{Context, Poll};

use bytes::Bytes;
use http::Request;
use http::request::Parts;
use hyper::body::{Body as HttpBody, Frame};
use tonic::Status;
use tonic::body::Body;

/// The size limit of a buffered body.
const KEPT_BYTES_MAX: usize = 64 * 1024;

/// A request that can be sent once, or repeatedly.
pub(crate) enum ReplayBody {
    Once(Request<Body>),
    Again(Parts, VecDeque<Bytes>),
}

/// A partly or fully buffered body.
struct BufferedBody {
    first: VecDeque<Bytes>,
    rest: Option<Body>,
}

impl ReplayBody {
    /// Buffers a request's body. A request with a long body or with trailers can be sent only once.
    ///
    /// # Errors
    /// If reading the body fails.
    pub(crate) async fn keep(request: Request<Body>) -> Result<Self, Status> {
        let (parts, mut body) = request.into_parts();
        let mut kept = VecDeque::new();
        let mut bytes = 0;

        while let Some(frame) = frame(&mut body).await {
            let data = frame?.into_data();
            let is_data = data.is_ok();
            if let Ok(data) = data {
                bytes += data.len();
                kept.push_back(data);
            }

            if bytes > KEPT_BYTES_MAX || !is_data {
                let rest = is_data.then_some(body);
                let body = Body::new(BufferedBody { first: kept, rest });
                return Ok(Self::Once(Request::from_parts(parts, body)));
            }
        }
        Ok(Self::Again(parts, kept))
    }

    /// Returns the request to send now, and a copy for a retry if possible.
    pub(crate) fn split(self) -> (Request<Body>, Option<Self>) {
        match self {
            Self::Once(request) => (request, None),
            Self::Again(parts, kept) => {
                let body = Body::new(BufferedBody { first: kept.clone(), rest: None });
                let request = Request::from_parts(parts.clone(), body);
                (request, Some(Self::Again(parts, kept)))
            }
        }
    }

    /// Returns the request, for serving it locally.
    pub(crate) fn into_request(self) -> Request<Body> {
        self.split().0
    }
}

async fn frame(body: &mut Body) -> Option<Result<Frame<Bytes>, Status>> {
    std::future::poll_fn(|cx| Pin::new(&mut *body).poll_frame(cx)).await
}

impl HttpBody for BufferedBody {
    type Data = Bytes;
    type Error = Status;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, Status>>> {
        if let Some(data) = self.first.pop_front() {
            return Poll::Ready(Some(Ok(Frame::data(data))));
        }
        match self.rest.as_mut() {
            Some(rest) => Pin::new(rest).poll_frame(cx),
            None => Poll::Ready(None),
        }
    }

    fn is_end_stream(&self) -> bool {
        self.first.is_empty() && self.rest.as_ref().is_none_or(HttpBody::is_end_stream)
    }
}
