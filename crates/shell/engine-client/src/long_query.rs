//! Queries that an engine accepts but a [`http::Uri`] cannot hold.

use std::io;
use std::sync::Arc;

use http::Request;
use tokio::io::{AsyncBufReadExt, AsyncRead, AsyncWrite, AsyncWriteExt, BufReader, DuplexStream};

const BUFFER_BYTES: usize = 64 << 10;

/// A request extension that holds a query which is too long for a [`http::Uri`].
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct LongQuery(pub Arc<str>);

/// Returns the query string of a request, including a [`LongQuery`].
pub fn query_of<B>(request: &Request<B>) -> &str {
    match request.extensions().get() {
        Some(LongQuery(query)) => query,
        None => request.uri().query().unwrap_or_default(),
    }
}

/// Wraps a connection so that the query of its first request is replaced with `query`.
pub(crate) fn with_query(
    engine: impl AsyncRead + AsyncWrite + Unpin + Send + 'static,
    query: LongQuery,
) -> DuplexStream {
    let (near, far) = tokio::io::duplex(BUFFER_BYTES);
    tokio::spawn(async move {
        if let Err(error) = forward(far, engine, &query.0).await {
            tracing::debug!(%error, "a request with a long URL failed");
        }
    });
    near
}

async fn forward(
    client: DuplexStream,
    mut engine: impl AsyncRead + AsyncWrite + Unpin,
    query: &str,
) -> io::Result<()> {
    let (mut client, mut line) = (BufReader::new(client), String::new());
    client.read_line(&mut line).await?;
    let (start, version) = line.rsplit_once(' ').ok_or(io::ErrorKind::UnexpectedEof)?;
    let start = start.split('?').next().unwrap_or_default();
    let line = format!("{start}?{query} {version}");
    engine.write_all(line.as_bytes()).await?;
    tokio::io::copy_bidirectional(&mut client, &mut engine).await?;
    Ok(())
}
