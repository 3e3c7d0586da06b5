//! Detects idle and slow clients on a connection.

use std::io::{self, IoSlice};
use std::pin::Pin;
use std::sync::{Arc, Mutex};
use std::task::{Context, Poll, ready};

use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::net::TcpStream;
use tokio::sync::OwnedSemaphorePermit;
use tokio::time::{Instant, Sleep, sleep, sleep_until};
use tokio_util::task::task_tracker::TaskTrackerToken;

use crate::limits::{HEADER_TIMEOUT, IDLE_TIMEOUT, LINGER_TIMEOUT, PAUSE_TIMEOUT};
use crate::lock;

/// The recent activity of a connection.
pub(crate) struct Activity(Mutex<Times>);

struct Times {
    open: usize,
    /// When the last request ended.
    idle_since: Instant,
    /// When the first byte of an incomplete request head arrived.
    head_since: Option<Instant>,
    /// When writes to the client started to block.
    blocked_since: Option<Instant>,
    /// The number of open requests with *offered* data: response data that the task has produced
    /// and the client has yet to accept.
    offered: usize,
    /// When a byte was last offered or sent.
    sent_at: Instant,
    /// Whether the client may still be sending the body of its last HTTP/1 request.
    may_be_uploading: bool,
}

/// The kind of timeout that closes a connection.
#[derive(Debug, PartialEq, Eq)]
pub(crate) enum TimeoutKind {
    Idle,
    Slow,
}

/// Marks a request as open until it is dropped.
pub(crate) struct ActiveRequest {
    activity: Arc<Activity>,
    is_offered: bool,
}

impl Activity {
    pub(crate) fn new() -> Arc<Self> {
        let now = Instant::now();
        Arc::new(Self(Mutex::new(Times {
            open: 0,
            idle_since: now,
            head_since: Some(now),
            blocked_since: None,
            offered: 0,
            sent_at: now,
            may_be_uploading: false,
        })))
    }

    pub(crate) fn begin(self: &Arc<Self>) -> ActiveRequest {
        let mut times = lock(&self.0);
        times.open += 1;
        times.head_since = None;
        ActiveRequest { activity: self.clone(), is_offered: false }
    }

    /// Returns the timeout that expires first if the connection stays inactive.
    fn deadline(&self, is_h2: bool) -> Option<(Instant, TimeoutKind)> {
        let times = lock(&self.0);
        // In HTTP/2, bytes between requests are normal, so they do not start the header timeout.
        let head_since = times.head_since.filter(|_| !is_h2);
        let is_idle = times.open == 0 && head_since.is_none();
        // An HTTP/2 client stops a response by flow control, and leaves its socket writable.
        let is_held_up = times.open > 0 && times.offered == times.open;
        let held_up_since = is_held_up.then_some(times.sent_at);
        let idle_since = is_idle.then_some(times.idle_since);
        let limits = [
            (head_since, HEADER_TIMEOUT, TimeoutKind::Slow),
            (times.blocked_since, PAUSE_TIMEOUT, TimeoutKind::Slow),
            (held_up_since, PAUSE_TIMEOUT, TimeoutKind::Slow),
            (idle_since, IDLE_TIMEOUT, TimeoutKind::Idle),
        ];
        let running = limits.into_iter();
        let running = running.filter_map(|(since, limit, why)| Some((since? + limit, why)));
        running.min_by_key(|(at, _)| *at)
    }

    /// Waits until one of the connection's timeouts expires.
    pub(crate) async fn timed_out(&self, is_h2: bool) -> TimeoutKind {
        loop {
            let now = Instant::now();
            // A timeout that starts later cannot expire before this.
            let recheck = now + HEADER_TIMEOUT;
            match self.deadline(is_h2) {
                Some((at, timed_out)) if at <= now => return timed_out,
                Some((at, _)) => sleep_until(at.min(recheck)).await,
                None => sleep_until(recheck).await,
            }
        }
    }

    /// Records incoming bytes. If no request is open, they start the timeout of the next head.
    fn received(&self) {
        let mut times = lock(&self.0);
        if times.open == 0 {
            times.head_since.get_or_insert_with(Instant::now);
        }
    }

    /// Records whether a write was blocked, and returns its result unchanged.
    fn wrote<T>(&self, result: Poll<T>) -> Poll<T> {
        let mut times = lock(&self.0);
        if result.is_pending() {
            times.blocked_since.get_or_insert_with(Instant::now);
        } else {
            (times.blocked_since, times.sent_at) = (None, Instant::now());
        }
        result
    }
}

impl ActiveRequest {
    /// Makes the connection linger if it is closed after this request.
    pub(crate) fn set_uploading(&self, may_be_uploading: bool) {
        lock(&self.activity.0).may_be_uploading = may_be_uploading;
    }

    /// Records whether a part of the response is waiting for the client.
    pub(crate) fn set_offered(&mut self, is_offered: bool) {
        if std::mem::replace(&mut self.is_offered, is_offered) == is_offered {
            return;
        }
        let mut times = lock(&self.activity.0);
        if is_offered {
            (times.offered, times.sent_at) = (times.offered + 1, Instant::now())
        } else {
            times.offered -= 1;
        }
    }
}

impl Drop for ActiveRequest {
    fn drop(&mut self) {
        let mut times = lock(&self.activity.0);
        times.open -= 1;
        times.offered -= usize::from(self.is_offered);
        times.idle_since = Instant::now();
    }
}

/// An accepted connection. It counts as open for as long as it exists, also as a tunnel.
pub(crate) struct MonitoredStream {
    pub(crate) stream: TcpStream,
    pub(crate) activity: Arc<Activity>,
    /// Counts toward the port's connection limit, and keeps a retired proxy from exiting.
    pub(crate) _counted: (OwnedSemaphorePermit, TaskTrackerToken),
    /// The deadline of a lingering close in progress.
    pub(crate) linger: Option<Pin<Box<Sleep>>>,
}

impl AsyncRead for MonitoredStream {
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

impl AsyncWrite for MonitoredStream {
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
        // The kernel needs less time for a plain write than for a vectored one.
        if let [only] = bufs {
            return self.poll_write(cx, only);
        }

        let result = Pin::new(&mut self.stream).poll_write_vectored(cx, bufs);
        self.activity.wrote(result)
    }

    fn is_write_vectored(&self) -> bool {
        true
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_flush(cx)
    }

    /// Shuts down the write side, and then discards the rest of any upload for a limited time.
    /// Closing a socket with unread data would reset the connection, and the client might never
    /// read the response (RFC 9112, section 9.6).
    fn poll_shutdown(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        let this = self.get_mut();
        if this.linger.is_none() {
            ready!(Pin::new(&mut this.stream).poll_shutdown(cx))?;
            let may_be_uploading = lock(&this.activity.0).may_be_uploading;
            this.linger = may_be_uploading.then(|| Box::pin(sleep(LINGER_TIMEOUT)));
        }
        let mut discarded = [0; 16 * 1024];
        while let Some(linger) = &mut this.linger
            && linger.as_mut().poll(cx).is_pending()
        {
            let mut buf = ReadBuf::new(&mut discarded);
            ready!(Pin::new(&mut this.stream).poll_read(cx, &mut buf))?;
            if buf.filled().is_empty() {
                break;
            }
        }
        Poll::Ready(Ok(()))
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;

    fn passed(activity: &Activity, time: Duration, is_h2: bool) -> Option<TimeoutKind> {
        let (at, timed_out) = activity.deadline(is_h2)?;
        (at <= Instant::now() + time).then_some(timed_out)
    }

    #[test]
    fn stalled_response_closes_connection_unless_another_request_is_active() {
        let activity = Activity::new();
        let (mut download, long_poll) = (activity.begin(), activity.begin());
        download.set_offered(true);
        assert_eq!(passed(&activity, 2 * PAUSE_TIMEOUT, true), None);
        drop(long_poll);
        assert_eq!(passed(&activity, PAUSE_TIMEOUT / 2, true), None);
        assert_eq!(passed(&activity, PAUSE_TIMEOUT, true), Some(TimeoutKind::Slow));
        download.set_offered(false);
        assert_eq!(passed(&activity, 2 * PAUSE_TIMEOUT, true), None);
    }

    #[test]
    fn a_slow_head_an_idle_connection_and_a_client_that_does_not_read_each_have_a_limit() {
        let activity = Activity::new();
        let after = |time| passed(&activity, time, false);
        assert_eq!(after(HEADER_TIMEOUT), Some(TimeoutKind::Slow));
        let busy = activity.begin();
        activity.received();
        assert_eq!(after(IDLE_TIMEOUT * 100), None);
        assert!(activity.wrote(Poll::<()>::Pending).is_pending());
        assert_eq!(after(PAUSE_TIMEOUT), Some(TimeoutKind::Slow));
        assert!(activity.wrote(Poll::Ready(())).is_ready());
        drop(busy);
        assert_eq!(after(HEADER_TIMEOUT), None);
        assert_eq!(after(IDLE_TIMEOUT), Some(TimeoutKind::Idle));
        activity.received();
        assert_eq!(after(HEADER_TIMEOUT), Some(TimeoutKind::Slow));
    }
}
