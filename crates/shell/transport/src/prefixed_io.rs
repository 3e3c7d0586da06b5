//! A stream that can peek at the server's HTTP/2 preface.
//!
//! In TLS 1.3, a client finishes its handshake before the server has verified its certificate.
//! Waiting for the preface turns a rejected certificate or a wrong protocol into a dial error,
//! instead of a failure of the first call.

use std::io;
use std::pin::Pin;
use std::task::{Context, Poll};

use bytes::{Buf, Bytes};
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, ReadBuf};

/// An HTTP/2 frame header: length (3), kind (1), flags (1), stream (4).
const FRAME_HEADER_BYTES: usize = 9;
/// Kind of the frame every HTTP/2 server sends first.
const SETTINGS: u8 = 4;

/// A stream that replays the bytes that were peeked at.
#[derive(Debug)]
pub(crate) struct PrefixedIo<S> {
    first: Bytes,
    stream: S,
}

/// What the server sent first.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Preface {
    /// The beginning of HTTP/2.
    Http2,
    /// The end of the stream.
    Closed,
    /// Something else.
    Other,
}

impl<S> PrefixedIo<S> {
    /// Wraps a stream.
    pub(crate) fn new(stream: S) -> Self {
        Self { first: Bytes::new(), stream }
    }
}

impl<S: AsyncRead + Unpin> PrefixedIo<S> {
    /// Waits for the first frame header.
    ///
    /// Not cancellation-safe: bytes read before a cancellation stay in `self`, later ones follow.
    pub(crate) async fn read_preface(&mut self) -> io::Result<Preface> {
        let mut seen = [0; FRAME_HEADER_BYTES];
        let mut length = 0;
        while length < FRAME_HEADER_BYTES {
            match self.stream.read(&mut seen[length..]).await? {
                0 => {
                    return Ok(if length == 0 { Preface::Closed } else { Preface::Other });
                }
                more => length += more,
            }
            self.first = Bytes::copy_from_slice(&seen[..length]);
        }
        let stream_id = &seen[5..];
        let settings = seen[3] == SETTINGS && stream_id == [0; 4];
        Ok(if settings { Preface::Http2 } else { Preface::Other })
    }
}

impl<S: AsyncRead + Unpin> AsyncRead for PrefixedIo<S> {
    fn poll_read(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buf: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let this = self.get_mut();
        if this.first.is_empty() {
            return Pin::new(&mut this.stream).poll_read(cx, buf);
        }
        let length = this.first.len().min(buf.remaining());
        buf.put_slice(&this.first[..length]);
        this.first.advance(length);
        Poll::Ready(Ok(()))
    }
}

impl<S: AsyncWrite + Unpin> AsyncWrite for PrefixedIo<S> {
    fn poll_write(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buf: &[u8],
    ) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.get_mut().stream).poll_write(cx, buf)
    }

    fn poll_flush(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.get_mut().stream).poll_flush(cx)
    }

    fn poll_shutdown(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.get_mut().stream).poll_shutdown(cx)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    async fn words(bytes: &'static [u8]) -> (Preface, Vec<u8>) {
        let mut stream = PrefixedIo::new(bytes);
        let words = stream.read_preface().await.expect("memory");
        let mut all = Vec::new();
        stream.read_to_end(&mut all).await.expect("memory");
        (words, all)
    }

    #[tokio::test]
    async fn replays_peeked_bytes() {
        let settings = b"\0\0\x06\x04\0\0\0\0\0abcdef";
        assert_eq!(words(settings).await, (Preface::Http2, settings.to_vec()));
        let html = b"HTTP/1.1 400 Bad Request\r\n";
        assert_eq!(words(html).await, (Preface::Other, html.to_vec()));
        assert_eq!(words(b"").await, (Preface::Closed, Vec::new()));
    }
}
