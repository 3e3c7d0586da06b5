//! A body that can be ended early with a status: when the leader is deposed or lost, or
//! when the caller loses access.
//!
//! Otherwise a stream from a dead leader would hang until its connection times out, and a demoted
//! manager could keep watching.

use std::future::Future;
use std::pin::Pin;
use std::task::{Context, Poll};

use bytes::Bytes;
use http::HeaderMap;
use hyper::body::{Body as HttpBody, Frame, SizeHint};
use tonic::Status;
use tonic::body::Body;

/// Completes with the status that ends the response.
pub(crate) type Interrupt = Pin<Box<dyn Future<Output = Status> + Send>>;

pub(crate) struct InterruptibleBody {
    inner: Body,
    interrupt: Interrupt,
    broken: fn(Status) -> Status,
    /// Whether frames that have already arrived are still delivered.
    drains: bool,
    ended: bool,
}

impl InterruptibleBody {
    /// Wraps a leader's response. Frames that arrived before it was deposed are still delivered.
    pub(crate) fn deposed(inner: Body, interrupt: Interrupt) -> Self {
        let broken = |why: Status| {
            let why = why.message();
            Status::unavailable(format!("the connection to the leader broke ({why}); try again"))
        };
        Self { inner, interrupt, broken, drains: true, ended: false }
    }

    /// Wraps a body that ends at once, without further frames, when the caller loses access.
    pub(crate) fn access_revoked(inner: Body, interrupt: Interrupt) -> Self {
        Self { inner, interrupt, broken: |status| status, drains: false, ended: false }
    }

    fn end(&mut self, status: &Status) -> Poll<Option<Result<Frame<Bytes>, Status>>> {
        self.ended = true;
        let mut trailers = HeaderMap::new();
        let added = status.add_header(&mut trailers);
        Poll::Ready(Some(added.map(|()| Frame::trailers(trailers))))
    }
}

impl HttpBody for InterruptibleBody {
    type Data = Bytes;
    type Error = Status;

    fn poll_frame(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, Status>>> {
        let this = self.get_mut();
        if this.ended {
            return Poll::Ready(None);
        }
        if !this.drains
            && let Poll::Ready(status) = this.interrupt.as_mut().poll(cx)
        {
            return this.end(&status);
        }

        match Pin::new(&mut this.inner).poll_frame(cx) {
            Poll::Ready(Some(Ok(frame))) => {
                this.ended = frame.is_trailers();
                return Poll::Ready(Some(Ok(frame)));
            }
            Poll::Ready(Some(Err(error))) => {
                let status = (this.broken)(error);
                return this.end(&status);
            }
            Poll::Ready(None) => {
                this.ended = true;
                return Poll::Ready(None);
            }
            Poll::Pending => {}
        }

        // A body that drains is interrupted only when it has no frame ready.
        if this.drains
            && let Poll::Ready(status) = this.interrupt.as_mut().poll(cx)
        {
            return this.end(&status);
        }
        Poll::Pending
    }

    fn is_end_stream(&self) -> bool {
        self.ended || self.inner.is_end_stream()
    }

    fn size_hint(&self) -> SizeHint {
        self.inner.size_hint()
    }
}
