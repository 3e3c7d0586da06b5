//! A client's connection that sends the headers of a call together with its message.
//!
//! The HTTP/2 library grants a stream send capacity only when it writes the headers. The body would
//! therefore follow in a separate TLS record and packet, which the server must acknowledge.

use std::io;
use std::pin::Pin;
use std::task::{Context, Poll};

use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};

/// See RFC 9113, sections 4.1 and 6.2.
const FRAME_HEADER_BYTES: usize = 9;
const HEADERS: u8 = 1;
const END_STREAM: u8 = 1;

/// Yields once before it writes a lone HEADERS frame, so that the body can join it. It uses no
/// timer.
#[derive(Debug)]
pub(crate) struct CoalescingIo<S> {
    inner: S,
    has_yielded: bool,
}

impl<S> CoalescingIo<S> {
    pub(crate) fn new(inner: S) -> Self {
        Self { inner, has_yielded: false }
    }
}

/// Whether this is one frame of headers that a body will follow.
fn is_lone_headers(bytes: &[u8]) -> bool {
    let [a, b, c, HEADERS, flags, ..] = *bytes else {
        return false;
    };
    let length = u32::from_be_bytes([0, a, b, c]) as usize;
    flags & END_STREAM == 0 && bytes.len() == FRAME_HEADER_BYTES + length
}

impl<S: AsyncRead + Unpin> AsyncRead for CoalescingIo<S> {
    fn poll_read(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buf: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        Pin::new(&mut self.inner).poll_read(cx, buf)
    }
}

impl<S: AsyncWrite + Unpin> AsyncWrite for CoalescingIo<S> {
    fn poll_write(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buf: &[u8],
    ) -> Poll<io::Result<usize>> {
        self.poll_write_vectored(cx, &[io::IoSlice::new(buf)])
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        bufs: &[io::IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        if !self.has_yielded && matches!(bufs, [only] if is_lone_headers(only)) {
            self.has_yielded = true;
            cx.waker().wake_by_ref();
            return Poll::Pending;
        }
        let written = Pin::new(&mut self.inner).poll_write_vectored(cx, bufs);
        self.has_yielded &= written.is_pending();
        written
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

#[cfg(test)]
mod tests {
    use std::task::Waker;

    use super::*;

    #[test]
    fn yields_once_only_for_headers_that_precede_a_body() {
        let mut io = CoalescingIo::new(Vec::new());
        let mut turns = |bytes: &[u8]| {
            let cx = &mut Context::from_waker(Waker::noop());
            (1..9).find(|_| Pin::new(&mut io).poll_write(cx, bytes).is_ready())
        };
        let frame = |kind, flags| vec![0, 0, 1, kind, flags, 0, 0, 0, 1, 0x83];
        let (headers, data) = (frame(HEADERS, 4), frame(0, 0));
        assert_eq!(turns(&headers), Some(2));
        assert_eq!(turns(&headers), Some(2));
        assert_eq!(turns(&frame(HEADERS, 4 | END_STREAM)), Some(1));
        assert_eq!(turns(&data), Some(1));
        assert_eq!(turns(&[headers, data].concat()), Some(1));
        assert_eq!(io.inner.len(), 60);
    }
}
