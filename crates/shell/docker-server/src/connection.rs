//! Copies bytes between a client and the HTTP server, and detects disconnects.
//!
//! hyper either treats a half-close as a disconnect, or misses a disconnect while it has nothing to
//! write. This module distinguishes the two.

use std::io;
use std::time::Duration;

use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt, DuplexStream};
use tokio::time::timeout;
use tokio_util::sync::CancellationToken;

use crate::rewrite::Rewriter;

/// The interval at which an idle connection is probed.
const PROBE_PERIOD: Duration = Duration::from_secs(1);

const COPY_BYTES: usize = 32 << 10;

/// Runs until both directions have ended, or fails when the client is gone.
pub(crate) async fn copy_bidirectional(
    client: impl AsyncRead + AsyncWrite,
    server: DuplexStream,
    rewriter: Rewriter,
    input_ended: &CancellationToken,
) -> io::Result<()> {
    let (from_client, to_client) = tokio::io::split(client);
    let (from_server, mut to_server) = tokio::io::split(server);
    let input = async {
        // The server may answer without reading everything.
        let _refused = copy_input(from_client, &mut to_server, rewriter).await;
        input_ended.cancel();
        to_server.shutdown().await
    };
    tokio::try_join!(input, copy_output(from_server, to_client)).map(drop)
}

async fn copy_input(
    mut from: impl AsyncRead + Unpin,
    mut to: impl AsyncWrite + Unpin,
    mut rewriter: Rewriter,
) -> io::Result<()> {
    let mut buffer = vec![0; COPY_BYTES];
    loop {
        let count = read_while_open(&mut from, &mut to, &mut buffer).await?;
        if count == 0 {
            return to.write_all(&rewriter.finish()).await;
        }
        let mut rewritten = Vec::with_capacity(count);
        rewriter.feed(&buffer[..count], &mut rewritten);
        to.write_all(&rewritten).await?;
    }
}

/// Copies until the source ends, and fails as soon as the destination is gone.
pub(crate) async fn copy_output(
    mut from: impl AsyncRead + Unpin,
    mut to: impl AsyncWrite + Unpin,
) -> io::Result<()> {
    let mut buffer = vec![0; COPY_BYTES];
    loop {
        match read_while_open(&mut from, &mut to, &mut buffer).await? {
            0 => return to.shutdown().await,
            count => to.write_all(&buffer[..count]).await?,
        }
    }
}

/// Reads from `from`, and fails if `to` is closed while nothing arrives.
async fn read_while_open(
    from: &mut (impl AsyncRead + Unpin),
    to: &mut (impl AsyncWrite + Unpin),
    buffer: &mut [u8],
) -> io::Result<usize> {
    loop {
        if let Ok(read) = timeout(PROBE_PERIOD, from.read(buffer)).await {
            return read;
        }
        // A read cannot distinguish a disconnect from a half-close, but a write can. On a Unix
        // socket or an in-memory pipe, an empty write is enough.
        let _nothing = to.write(&[]).await?;
    }
}
