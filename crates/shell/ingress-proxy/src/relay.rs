//! Relays a response to the caller, and ends event streams and tunnels that should not continue.

use std::io;
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::task::{Context, Poll};
use std::time::Duration;

use bytes::Bytes;
use http::header::{CONTENT_LENGTH, CONTENT_TYPE};
use http::{HeaderMap, Response, StatusCode, Version};
use hyper::body::{Body as HttpBody, Frame, Incoming};
use hyper::upgrade::OnUpgrade;
use hyper_util::rt::TokioIo;
use ingress_routes::Cause;
use tokio::io::copy_bidirectional;
use tokio::sync::watch;
use tokio::time::sleep;
use tokio_util::io::{InspectReader, InspectWriter};
use tokio_util::sync::CancellationToken;

use crate::body::{self, Body};
use crate::headers;
use crate::hop::LinkMonitor;
use crate::state::View;

/// A stream that carries nothing for this long is idle.
const IDLE_TIME: Duration = Duration::from_millis(500);

/// When the proxy itself ends an event stream or a tunnel.
pub(crate) enum StreamEnd {
    Never,
    /// When the task's node no longer answers, or a table lists the task as lost.
    TaskLost {
        monitor: Arc<LinkMonitor>,
        task: String,
        views: watch::Receiver<Option<Arc<View>>>,
    },
    /// As soon as the stream is idle after this token was canceled.
    IdleAfter(CancellationToken),
}

/// Records that a stream has carried data.
#[derive(Clone, Default)]
struct Progress(Arc<AtomicBool>);

impl Progress {
    fn record(&self) {
        self.0.store(true, Ordering::Relaxed);
    }

    async fn idle(&self) {
        loop {
            self.0.store(false, Ordering::Relaxed);
            sleep(IDLE_TIME).await;
            if !self.0.load(Ordering::Relaxed) {
                return;
            }
        }
    }
}

impl StreamEnd {
    async fn reached(self, progress: Progress) {
        match self {
            Self::Never => std::future::pending().await,
            Self::TaskLost { monitor, task, mut views } => {
                let lists_task = |view: &Option<Arc<View>>| {
                    let entry = view.as_ref().and_then(|view| view.table.entry.as_ref());
                    entry.is_some_and(|entry| entry.lost_tasks.contains(&task))
                };
                let is_listed = async { views.wait_for(lists_task).await.is_ok() };
                tokio::select! {
                    () = monitor.failed() => {}
                    true = is_listed => {}
                }
            }
            Self::IdleAfter(token) => {
                token.cancelled().await;
                progress.idle().await;
            }
        }
    }
}

/// Turns a response into the one for the caller, and keeps `guard` until it has ended. A tunnel
/// begins only if the caller asked for one and the response agrees.
pub(crate) fn relay(
    mut response: Response<Incoming>,
    caller: Option<OnUpgrade>,
    end: StreamEnd,
    guard: impl Send + 'static,
) -> Result<Response<Body>, Cause> {
    let is_upgrade = response.status() == StatusCode::SWITCHING_PROTOCOLS;
    let protocols = is_upgrade.then(|| headers::upgrade_protocols(response.headers())).flatten();
    headers::normalize_response(response.headers_mut());
    *response.version_mut() = Version::HTTP_11;

    if !is_upgrade {
        let may_end = !matches!(end, StreamEnd::Never) && is_event_stream(response.headers());
        return Ok(response.map(|incoming| {
            if may_end {
                body::with_guard(EventStream::new(incoming, end), guard)
            } else {
                body::with_guard(incoming, guard)
            }
        }));
    }

    let (caller, protocols) = caller.zip(protocols).ok_or(Cause::UnexpectedUpgrade)?;
    let callee = hyper::upgrade::on(&mut response);
    tokio::spawn(async move {
        let _held = guard;
        tunnel(caller, callee, end).await;
    });
    headers::set_upgrade(response.headers_mut(), protocols);
    Ok(response.map(|_| body::whole("")))
}

async fn tunnel(caller: OnUpgrade, callee: OnUpgrade, end: StreamEnd) {
    let Ok((caller, callee)) = tokio::try_join!(caller, callee) else {
        return;
    };
    let progress = Progress::default();
    let record = |_: &[u8]| progress.record();
    let mut caller = TokioIo::new(caller);
    let mut callee = InspectWriter::new(InspectReader::new(TokioIo::new(callee), record), record);
    tokio::select! {
        _ = copy_bidirectional(&mut caller, &mut callee) => {}
        () = end.reached(progress.clone()) => {}
    }
}

fn is_event_stream(headers: &HeaderMap) -> bool {
    let kind = headers.get(CONTENT_TYPE);
    kind.is_some_and(|kind| kind.as_bytes().starts_with(b"text/event-stream"))
        && !headers.contains_key(CONTENT_LENGTH)
}

/// Server-sent events. They can end at any time: clients discard a partial event and reconnect.
struct EventStream {
    events: Incoming,
    progress: Progress,
    /// `None` once the stream has been ended.
    end: Option<Pin<Box<dyn Future<Output = ()> + Send>>>,
}

impl EventStream {
    fn new(events: Incoming, end: StreamEnd) -> Self {
        let progress = Progress::default();
        Self { events, end: Some(Box::pin(end.reached(progress.clone()))), progress }
    }
}

impl HttpBody for EventStream {
    type Data = Bytes;
    type Error = io::Error;

    fn poll_frame(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
    ) -> Poll<Option<io::Result<Frame<Bytes>>>> {
        let this = self.get_mut();
        let Some(end) = &mut this.end else {
            return Poll::Ready(None);
        };
        if let Poll::Ready(frame) = body::poll_nonempty_frame(&mut this.events, cx) {
            this.progress.record();
            return Poll::Ready(frame.map(|frame| frame.map_err(io::Error::other)));
        }
        std::task::ready!(end.as_mut().poll(cx));
        this.end = None;
        Poll::Ready(None)
    }
}
