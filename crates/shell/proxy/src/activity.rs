//! Watches a connection for clients that are idle or slow.

use std::io::{self, IoSlice};
use std::pin::Pin;
use std::sync::{Arc, Mutex};
use std::task::{Context, Poll};
use std::time::Duration;

use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::net::TcpStream;
use tokio::sync::OwnedSemaphorePermit;
use tokio::time::{Instant, sleep};
use tokio_util::task::task_tracker::TaskTrackerToken;

use crate::limits::{HEADER_TIMEOUT, IDLE_TIMEOUT, STALL_TIMEOUT};
use crate::lock;

const CHECK_PERIOD: Duration = Duration::from_secs(1);

/// What a connection has done lately.
pub(crate) struct Activity(Mutex<Times>);

struct Times {
    open: usize,
    /// When the last request ended.
    idle_since: Instant,
    /// When the first byte of a request came that has not begun yet.
    head_since: Option<Instant>,
    /// Since when the client has taken no byte.
    blocked_since: Option<Instant>,
}

/// Why a connection is to be closed.
#[derive(Debug, PartialEq, Eq)]
pub(crate) enum Overdue {
    Idle,
    Slow,
}

/// An open request.
pub(crate) struct Busy(Arc<Activity>);

impl Activity {
    pub(crate) fn new() -> Arc<Self> {
        let now = Instant::now();
        Arc::new(Self(Mutex::new(Times {
            open: 0,
            idle_since: now,
            head_since: Some(now),
            blocked_since: None,
        })))
    }

    pub(crate) fn begin(self: &Arc<Self>) -> Busy {
        let mut times = lock(&self.0);
        times.open += 1;
        times.head_since = None;
        Busy(self.clone())
    }

    /// In HTTP/2, bytes between requests are normal, so they do not start the time for headers.
    fn check(&self, now: Instant, is_h2: bool) -> Option<Overdue> {
        let times = lock(&self.0);
        let is_past = |since: Option<Instant>, limit| since.is_some_and(|at| now - at >= limit);
        if is_past(times.blocked_since, STALL_TIMEOUT)
            || (!is_h2 && is_past(times.head_since, HEADER_TIMEOUT))
        {
            return Some(Overdue::Slow);
        }
        let has_begun = !is_h2 && times.head_since.is_some();
        let is_idle = times.open == 0 && !has_begun && now - times.idle_since >= IDLE_TIMEOUT;
        is_idle.then_some(Overdue::Idle)
    }

    /// Completes when the connection has passed a limit.
    pub(crate) async fn overdue(&self, is_h2: bool) -> Overdue {
        loop {
            sleep(CHECK_PERIOD).await;
            if let Some(overdue) = self.check(Instant::now(), is_h2) {
                return overdue;
            }
        }
    }

    fn received(&self) {
        let mut times = lock(&self.0);
        if times.open == 0 {
            times.head_since.get_or_insert_with(Instant::now);
        }
    }

    fn wrote<T>(&self, result: Poll<T>) -> Poll<T> {
        let mut times = lock(&self.0);
        let since = times.blocked_since;
        times.blocked_since = result
            .is_pending()
            .then(|| since.unwrap_or_else(Instant::now));
        result
    }
}

impl Drop for Busy {
    fn drop(&mut self) {
        let mut times = lock(&self.0.0);
        times.open -= 1;
        times.idle_since = Instant::now();
    }
}

/// An accepted connection. It counts as open for as long as it exists, also as a tunnel.
pub(crate) struct Watched {
    pub(crate) stream: TcpStream,
    pub(crate) activity: Arc<Activity>,
    pub(crate) _counted: (OwnedSemaphorePermit, TaskTrackerToken),
}

impl AsyncRead for Watched {
    fn poll_read(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buf: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let before = buf.filled().len();
        let result = Pin::new(&mut self.stream).poll_read(cx, buf);
        if buf.filled().len() > before {
            self.activity.received();
        }
        result
    }
}

impl AsyncWrite for Watched {
    fn poll_write(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buf: &[u8],
    ) -> Poll<io::Result<usize>> {
        let result = Pin::new(&mut self.stream).poll_write(cx, buf);
        self.activity.wrote(result)
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        bufs: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        let result = Pin::new(&mut self.stream).poll_write_vectored(cx, bufs);
        self.activity.wrote(result)
    }

    fn is_write_vectored(&self) -> bool {
        true
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_flush(cx)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_shutdown(cx)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_slow_head_an_idle_connection_and_a_client_that_does_not_read_each_have_a_limit() {
        let activity = Activity::new();
        let after = |time| activity.check(Instant::now() + time, false);
        assert_eq!(after(HEADER_TIMEOUT), Some(Overdue::Slow));
        let busy = activity.begin();
        activity.received();
        assert_eq!(after(IDLE_TIMEOUT * 100), None);
        assert!(activity.wrote(Poll::<()>::Pending).is_pending());
        assert_eq!(after(STALL_TIMEOUT), Some(Overdue::Slow));
        assert!(activity.wrote(Poll::Ready(())).is_ready());
        drop(busy);
        assert_eq!(after(HEADER_TIMEOUT), None);
        assert_eq!(after(IDLE_TIMEOUT), Some(Overdue::Idle));
        activity.received();
        assert_eq!(after(HEADER_TIMEOUT), Some(Overdue::Slow));
    }
}
