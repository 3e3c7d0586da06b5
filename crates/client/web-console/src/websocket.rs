//! The server's side of a WebSocket. `tungstenite` reads and writes the frames in memory, and this
//! module moves the bytes.

use std::io::{self, Read, Write};
use std::time::Duration;

use aws_lc_rs::digest::{SHA1_FOR_LEGACY_USE_ONLY, digest};
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use bytes::{Buf, BytesMut};
use http::{HeaderMap, HeaderValue, StatusCode, header};
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};
use tungstenite::protocol::{Role, WebSocketConfig};
use tungstenite::{Error, Message, WebSocket};

use crate::login;
use crate::reply::{self, Reply};

/// The largest message that a browser may send.
const MESSAGE_BYTES_MAX: usize = 16 << 10;

const WRITE_TIMEOUT: Duration = Duration::from_secs(30);

/// The constant of the handshake in RFC 6455.
const GUID: &str = "258EAFA5-E914-47DA-95CA-C5AB0DC85B11";

/// Returns the response that completes a handshake, or `None` if the request is not one.
pub(crate) fn accept(headers: &HeaderMap) -> Option<Reply> {
    let given = |name| login::header(headers, name);
    if !given("upgrade")?.eq_ignore_ascii_case("websocket")
        || given("sec-websocket-version")? != "13"
    {
        return None;
    }
    let key = format!("{}{GUID}", given("sec-websocket-key")?);
    let proof = STANDARD.encode(digest(&SHA1_FOR_LEGACY_USE_ONLY, key.as_bytes()));
    let mut reply = reply::text(StatusCode::SWITCHING_PROTOCOLS, "");
    let headers = reply.headers_mut();
    headers.insert(header::CONNECTION, HeaderValue::from_static("upgrade"));
    headers.insert(header::UPGRADE, HeaderValue::from_static("websocket"));
    headers.insert(header::SEC_WEBSOCKET_ACCEPT, proof.parse().ok()?);
    Some(reply)
}

#[derive(Default)]
struct Buffers {
    received: BytesMut,
    unsent: BytesMut,
}

impl Read for Buffers {
    fn read(&mut self, to: &mut [u8]) -> io::Result<usize> {
        if self.received.is_empty() {
            return Err(io::ErrorKind::WouldBlock.into());
        }
        let count = to.len().min(self.received.len());
        self.received.copy_to_slice(&mut to[..count]);
        Ok(count)
    }
}

impl Write for Buffers {
    fn write(&mut self, data: &[u8]) -> io::Result<usize> {
        self.unsent.extend_from_slice(data);
        Ok(data.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

/// An open WebSocket. Its methods return `None` once the connection is closed or broken.
pub(crate) struct Socket<S> {
    stream: S,
    frames: WebSocket<Buffers>,
}

impl<S: AsyncRead + AsyncWrite + Unpin> Socket<S> {
    pub(crate) fn new(stream: S) -> Self {
        let config = WebSocketConfig::default()
            .read_buffer_size(MESSAGE_BYTES_MAX)
            .max_message_size(Some(MESSAGE_BYTES_MAX))
            .max_frame_size(Some(MESSAGE_BYTES_MAX));
        let frames = WebSocket::from_raw_socket(Buffers::default(), Role::Server, Some(config));
        Self { stream, frames }
    }

    /// Returns the next message. Nothing is lost if the future is dropped.
    pub(crate) async fn receive(&mut self) -> Option<Message> {
        loop {
            // Reading queues the answers to pings. Write them first, so that they cannot pile up.
            self.flush().await?;
            match self.frames.read() {
                Ok(Message::Close(_)) => return None,
                Ok(message) => return Some(message),
                Err(Error::Io(error)) if error.kind() == io::ErrorKind::WouldBlock => {}
                Err(_) => return None,
            }
            let received = &mut self.frames.get_mut().received;
            received.reserve(MESSAGE_BYTES_MAX);
            if self.stream.read_buf(received).await.ok()? == 0 {
                return None;
            }
        }
    }

    pub(crate) async fn send(&mut self, message: Message) -> Option<()> {
        self.frames.send(message).ok()?;
        self.flush().await
    }

    async fn flush(&mut self) -> Option<()> {
        let write = self.stream.write_all_buf(&mut self.frames.get_mut().unsent);
        tokio::time::timeout(WRITE_TIMEOUT, write).await.ok()?.ok()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn answers_the_sample_handshake_of_the_rfc() {
        let mut headers = HeaderMap::new();
        headers.insert("upgrade", "WebSocket".parse().unwrap());
        headers.insert("sec-websocket-version", "13".parse().unwrap());
        assert!(accept(&headers).is_none());
        let key = "dGhlIHNhbXBsZSBub25jZQ==";
        headers.insert("sec-websocket-key", key.parse().unwrap());
        let reply = accept(&headers).unwrap();
        let proof = &reply.headers()["sec-websocket-accept"];
        assert_eq!(proof, "s3pPLMBiTxaQ9kYGzzhZRbK+xOo=");
    }

    #[tokio::test]
    async fn reads_a_message_in_pieces_and_refuses_one_that_is_too_large() {
        let mut client = WebSocket::from_raw_socket(Buffers::default(), Role::Client, None);
        for size in [MESSAGE_BYTES_MAX, MESSAGE_BYTES_MAX + 1] {
            client.send(Message::binary(vec![7; size])).unwrap();
        }
        let (near, mut far) = tokio::io::duplex(100);
        let bytes = client.into_inner().unsent;
        tokio::spawn(async move { far.write_all(&bytes).await });
        let mut socket = Socket::new(near);
        assert_eq!(socket.receive().await.unwrap().len(), MESSAGE_BYTES_MAX);
        assert_eq!(socket.receive().await, None);
    }
}
