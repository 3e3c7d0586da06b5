//! The bodies of requests and responses.

use std::io;
use std::pin::Pin;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex};
use std::task::{Context, Poll, ready};

use bytes::Bytes;
use http::header::{CONTENT_LENGTH, CONTENT_TYPE, X_CONTENT_TYPE_OPTIONS};
use http::{HeaderValue, Response, StatusCode};
use http_body_util::combinators::UnsyncBoxBody;
use http_body_util::{BodyExt, Full};
use hyper::body::{Body as HttpBody, Frame, Incoming, SizeHint};
use tokio::time::{Sleep, sleep, timeout};

use crate::abandonment::Upload;
use crate::activity::ActiveRequest;
use crate::error_page::OwnError;
use crate::limits::{REPLAY_BYTES_MAX, STALL_TIMEOUT};
use crate::lock;

pub(crate) type BoxError = Box<dyn std::error::Error + Send + Sync>;
pub(crate) type Body = UnsyncBoxBody<Bytes, io::Error>;

pub(crate) fn whole(bytes: impl Into<Bytes>) -> Body {
    let body = Full::new(bytes.into());
    body.map_err(|never| match never {}).boxed_unsync()
}

/// Builds a plain-text response.
pub(crate) fn plain(status: StatusCode, text: impl Into<Bytes>) -> Response<Body> {
    let text: Bytes = text.into();
    let mut response = Response::new(whole(text.clone()));
    *response.status_mut() = status;
    if status.is_client_error() || status.is_server_error() {
        response.extensions_mut().insert(OwnError(text));
    }

    let headers = response.headers_mut();
    headers.insert(CONTENT_TYPE, HeaderValue::from_static("text/plain"));
    headers.insert(X_CONTENT_TYPE_OPTIONS, HeaderValue::from_static("nosniff"));
    response
}

/// Removes the body from the proxy's own response to `HEAD`. hyper does that only for HTTP/1.1.
pub(crate) fn omit_for_head(response: &mut Response<Body>) {
    if let Some(length @ 1..) = response.body().size_hint().exact() {
        response.headers_mut().entry(CONTENT_LENGTH).or_insert(length.into());
        *response.body_mut() = whole("");
    }
}

/// Keeps `guard` until the body has been sent or abandoned.
pub(crate) fn with_guard<B>(body: B, guard: impl Send + 'static) -> Body
where
    B: HttpBody<Data = Bytes, Error: Into<BoxError>> + Send + 'static,
{
    // The closure captures the guard, so the body owns it even if no error ever occurs.
    let convert = move |error: B::Error| {
        let _held = &guard;
        io::Error::other(error)
    };
    body.map_err(convert).boxed_unsync()
}

/// Polls the next frame that carries data or trailers.
///
/// HTTP/2 senders commonly end a body with an empty frame. A wrapper that passed it on would send
/// it as an ordinary frame, and the receiver closes the whole connection after 100 of those.
pub(crate) fn poll_nonempty_frame(
    body: &mut Incoming,
    cx: &mut Context<'_>,
) -> Poll<Option<hyper::Result<Frame<Bytes>>>> {
    loop {
        match ready!(Pin::new(&mut *body).poll_frame(cx)) {
            Some(Ok(frame)) if frame.data_ref().is_some_and(Bytes::is_empty) => {}
            other => return Poll::Ready(other),
        }
    }
}

/// A response body that records whether it is waiting for the client or for the task.
pub(crate) struct MonitoredBody {
    pub(crate) body: Body,
    pub(crate) busy: ActiveRequest,
    /// Set on a connection between proxies, because the entry proxy monitors the client.
    pub(crate) may_stall: bool,
}

impl HttpBody for MonitoredBody {
    type Data = Bytes;
    type Error = io::Error;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
    ) -> Poll<Option<io::Result<Frame<Bytes>>>> {
        let frame = Pin::new(&mut self.body).poll_frame(cx);
        if !self.may_stall {
            self.busy.set_offered(frame.is_ready());
        }
        frame
    }

    fn is_end_stream(&self) -> bool {
        self.body.is_end_stream()
    }

    fn size_hint(&self) -> SizeHint {
        self.body.size_hint()
    }
}

/// Counts the bytes of a streamed request body against a limit.
pub(crate) struct BodyLimit {
    bytes_max: u64,
    seen: AtomicU64,
}

impl BodyLimit {
    pub(crate) fn new(bytes_max: u64) -> Arc<Self> {
        let seen = AtomicU64::new(0);
        Arc::new(Self { bytes_max, seen })
    }

    pub(crate) fn is_exceeded(&self) -> bool {
        self.seen.load(Ordering::Relaxed) > self.bytes_max
    }

    fn count(&self, frame: &Frame<Bytes>) -> io::Result<()> {
        let bytes = frame.data_ref().map_or(0, Bytes::len);
        self.seen.fetch_add(bytes as u64, Ordering::Relaxed);
        if self.is_exceeded() { Err(io::ErrorKind::FileTooLarge.into()) } else { Ok(()) }
    }
}

/// A request body that is kept across retries.
pub(crate) enum Payload {
    /// A body that is buffered in memory.
    Whole(Bytes),
    /// A streamed body, which the first attempt that reads from it consumes.
    Stream {
        unread: Arc<Mutex<Option<Incoming>>>,
        size: Option<u64>,
        may_pause: bool,
        limit: Option<Arc<BodyLimit>>,
        upload: Arc<Upload>,
    },
}

impl Payload {
    /// Streams a body. Unless it `may_pause`, it fails when its sender stalls.
    pub(crate) fn stream(body: Incoming, may_pause: bool, limit: Option<Arc<BodyLimit>>) -> Self {
        if body.is_end_stream() {
            return Self::Whole(Bytes::new());
        }
        Self::Stream {
            size: body.size_hint().exact(),
            unread: Arc::new(Mutex::new(Some(body))),
            may_pause,
            limit,
            upload: Upload::begin(),
        }
    }

    /// Returns the progress of a streamed body.
    pub(crate) fn upload(&self) -> Option<Arc<Upload>> {
        match self {
            Self::Whole(_) => None,
            Self::Stream { upload, .. } => Some(upload.clone()),
        }
    }

    /// Returns whether the client has failed to send a streamed body.
    pub(crate) fn is_broken(&self) -> bool {
        matches!(self, Self::Stream { upload, .. } if upload.is_broken())
    }

    /// Reads a small body, and streams any other. `None` if the client does not send it.
    pub(crate) async fn read(
        body: Incoming,
        may_pause: bool,
        limit: Option<Arc<BodyLimit>>,
    ) -> Option<Self> {
        if !matches!(body.size_hint().exact(), Some(1..=REPLAY_BYTES_MAX)) {
            return Some(Self::stream(body, may_pause, limit));
        }
        let read = timeout(STALL_TIMEOUT, body.collect()).await;
        Some(Self::Whole(read.ok()?.ok()?.to_bytes()))
    }

    /// Takes the body back from a failed attempt. Returns `false` if the attempt has read from it.
    pub(crate) fn reclaim(&mut self) -> bool {
        if let Self::Stream { unread, .. } = self {
            let Some(body) = lock(unread).take() else {
                return false;
            };
            // Move the body to a new cell, out of reach of the failed attempt.
            *unread = Arc::new(Mutex::new(Some(body)));
        }
        true
    }

    /// The body for one attempt.
    pub(crate) fn body(&self) -> Body {
        match self {
            // Most requests have no body, which needs no allocation.
            Self::Whole(bytes) if bytes.is_empty() => Body::default(),
            Self::Whole(bytes) => whole(bytes.clone()),
            Self::Stream { unread, size, may_pause, limit, upload } => Body::new(Streamed {
                unread: unread.clone(),
                taken: None,
                size: *size,
                may_pause: *may_pause,
                limit: limit.clone(),
                upload: upload.clone(),
                stall: None,
            }),
        }
    }
}

/// One attempt's view of a streamed body. Its first poll moves the body from `unread` to `taken`.
struct Streamed {
    unread: Arc<Mutex<Option<Incoming>>>,
    taken: Option<Incoming>,
    size: Option<u64>,
    may_pause: bool,
    limit: Option<Arc<BodyLimit>>,
    upload: Arc<Upload>,
    stall: Option<Pin<Box<Sleep>>>,
}

impl HttpBody for Streamed {
    type Data = Bytes;
    type Error = io::Error;

    fn poll_frame(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
    ) -> Poll<Option<io::Result<Frame<Bytes>>>> {
        let this = self.get_mut();
        if this.taken.is_none() {
            this.taken = lock(&this.unread).take();
        }
        let Some(body) = &mut this.taken else {
            return Poll::Ready(Some(Err(io::Error::other("another attempt has the body"))));
        };
        let polled = poll_nonempty_frame(body, cx);
        this.upload.record_read(matches!(polled, Poll::Ready(None | Some(Ok(_)))));

        let checked: Poll<Option<io::Result<_>>> = match polled {
            Poll::Ready(frame) => {
                this.stall = None;
                Poll::Ready(frame.map(|frame| {
                    let frame = frame.map_err(io::Error::other)?;
                    if let Some(limit) = &this.limit {
                        limit.count(&frame)?;
                    }
                    Ok(frame)
                }))
            }
            Poll::Pending if this.may_pause => Poll::Pending,
            Poll::Pending => {
                let stall = this.stall.get_or_insert_with(|| Box::pin(sleep(STALL_TIMEOUT)));
                let stalled = stall.as_mut().poll(cx);
                stalled.map(|()| Some(Err(io::ErrorKind::TimedOut.into())))
            }
        };

        if matches!(checked, Poll::Ready(Some(Err(_)))) {
            this.upload.record_error();
        }
        checked
    }

    fn size_hint(&self) -> SizeHint {
        match &self.taken {
            Some(body) => body.size_hint(),
            None => self.size.map(SizeHint::with_exact).unwrap_or_default(),
        }
    }
}
