//! A connection to a task that may respond before it has read the whole request.
//!
//! A server that rejects an upload sends its response and closes the connection, so the next write
//! fails. hyper would then abandon the connection, although the response is waiting to be read.

use std::io::{self, ErrorKind, IoSlice};
use std::pin::Pin;
use std::task::{Context, Poll, ready};

use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};

/// Discards what the task no longer accepts, until everything that the task sent has been read.
pub(crate) struct TaskStream<T> {
    inner: T,
    was_reset: bool,
    is_read_closed: bool,
}

impl<T> TaskStream<T> {
    pub(crate) fn new(inner: T) -> Self {
        Self { inner, was_reset: false, is_read_closed: false }
    }

    /// Swallows a write error that means that the task has closed the connection, unless reading
    /// has ended too. A reset is remembered, and reported at the end of the response.
    fn defer_error(&mut self, error: io::Error) -> io::Result<()> {
        match error.kind() {
            _ if self.is_read_closed => return Err(error),
            ErrorKind::ConnectionReset => self.was_reset = true,
            ErrorKind::BrokenPipe => {}
            _ => return Err(error),
        }
        Ok(())
    }
}

impl<T: AsyncRead + Unpin> AsyncRead for TaskStream<T> {
    fn poll_read(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buf: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let capacity = buf.remaining();
        let result = ready!(Pin::new(&mut self.inner).poll_read(cx, buf));
        self.is_read_closed = capacity > 0 && buf.remaining() == capacity;
        // The kernel reports a reset only once. A truncated response must not look complete.
        if self.is_read_closed && self.was_reset {
            return Poll::Ready(Err(ErrorKind::ConnectionReset.into()));
        }
        Poll::Ready(result)
    }
}

impl<T: AsyncWrite + Unpin> AsyncWrite for TaskStream<T> {
    fn poll_write(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buf: &[u8],
    ) -> Poll<io::Result<usize>> {
        let result = ready!(Pin::new(&mut self.inner).poll_write(cx, buf));
        Poll::Ready(result.or_else(|error| self.defer_error(error).map(|()| buf.len())))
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

        let result = ready!(Pin::new(&mut self.inner).poll_write_vectored(cx, bufs));
        let length = |()| bufs.iter().map(|buf| buf.len()).sum();
        Poll::Ready(result.or_else(|error| self.defer_error(error).map(length)))
    }

    fn is_write_vectored(&self) -> bool {
        self.inner.is_write_vectored()
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.inner).poll_flush(cx)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.inner).poll_shutdown(cx)
    }
}
