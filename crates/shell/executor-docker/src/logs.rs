//! Reads container logs from the engine's log driver.

use std::io::ErrorKind;

use bollard::container::LogOutput;
use bollard::errors::Error;
use bollard::query_parameters::{LogsOptions, LogsOptionsBuilder};
use bytes::{Bytes, BytesMut};
use executor::{LogChunk, LogOptions, LogSender, LogStream, Output};
use futures_util::{Stream, StreamExt};
use types::Timestamp;

use crate::engine::Engine;
use crate::repeated_lines::{API_WITHOUT_REPEATS, RecentLines};
use crate::time;

/// The maximum line length of terminal output, the same as for other output.
const LINE_BYTES_MAX: usize = 16 * 1024;

/// Streams the logs of a container once it has started, because the engine immediately ends the
/// stream of a container that is not running. The stream is empty if it never starts.
pub(crate) fn open(
    engine: Engine,
    container: String,
    options: LogOptions,
    begun: impl Future<Output = bool> + Send + 'static,
) -> LogStream {
    let (sender, stream) = LogStream::channel();
    tokio::spawn(async move {
        let read = async {
            if !begun.await {
                return Ok(());
            }
            let query = query(&options);
            let source = Box::pin(engine.docker().logs(&container, Some(query)));

            let may_repeat = options.follow && engine.api() < API_WITHOUT_REPEATS;
            let recent = may_repeat.then(RecentLines::default);
            copy(source, Sink { sender: &sender, since: options.since, recent }).await
        };

        let outcome = tokio::select! {
            result = read => result,
            () = sender.closed() => return,
        };
        if let Err(error) = outcome {
            let error = engine.operation_error("cannot read the output", &error);
            let _reader_is_gone = sender.send(Err(error)).await;
        }
    });
    stream
}

fn query(options: &LogOptions) -> LogsOptions {
    let tail = options.tail.map_or_else(|| "all".to_owned(), |tail| tail.to_string());
    LogsOptionsBuilder::default()
        .follow(options.follow)
        .stdout(options.stdout)
        .stderr(options.stderr)
        .since(i32::try_from(options.since.secs()).unwrap_or(i32::MAX))
        .timestamps(true)
        .tail(&tail)
        .build()
}

async fn copy(
    mut source: impl Stream<Item = Result<LogOutput, Error>> + Unpin,
    mut sink: Sink<'_>,
) -> Result<(), Error> {
    let mut terminal = BytesMut::new();
    while let Some(item) = source.next().await {
        let (output, data) = match item.map_err(recognize_error_frame)? {
            LogOutput::StdErr { message } => (Output::Stderr, message),
            LogOutput::StdOut { message } => (Output::Stdout, message),
            LogOutput::Console { message } => {
                // A terminal's output comes in pieces of any size.
                terminal.extend_from_slice(&message);
                while let Some(line) = take_line(&mut terminal) {
                    sink.send(chunk(Output::Stdout, line)).await;
                }
                continue;
            }
            LogOutput::StdIn { .. } => continue,
        };
        sink.send(chunk(output, data)).await;
    }

    if !terminal.is_empty() {
        sink.send(chunk(Output::Stdout, terminal.freeze())).await;
    }
    Ok(())
}

/// bollard rejects the frame in which the engine reports its own errors. Reading the log again
/// would end at the same place, so this must not look like a lost connection.
fn recognize_error_frame(error: Error) -> Error {
    match error {
        Error::IOError { err } if err.kind() == ErrorKind::InvalidData => {
            let error = "the Docker Engine cannot read the log, which may be damaged".to_owned();
            Error::DockerStreamError { error }
        }
        other => other,
    }
}

/// Forwards the chunks that the reader has asked for.
struct Sink<'a> {
    sender: &'a LogSender,
    /// The engine filters by whole seconds only.
    since: Timestamp,
    /// `None` if the engine repeats no lines.
    recent: Option<RecentLines>,
}

impl Sink<'_> {
    async fn send(&mut self, chunk: LogChunk) {
        let is_new = self.recent.as_mut().is_none_or(|recent| recent.insert(&chunk));
        if is_new && chunk.timestamp >= self.since {
            // `open` cancels the copy when the reader disconnects.
            let _ = self.sender.send(Ok(chunk)).await;
        }
    }
}

fn take_line(buffer: &mut BytesMut) -> Option<Bytes> {
    let end = match buffer.iter().position(|byte| *byte == b'\n') {
        Some(line_feed) => line_feed + 1,
        None if buffer.len() >= LINE_BYTES_MAX => LINE_BYTES_MAX,
        None => return None,
    };
    Some(buffer.split_to(end).freeze())
}

/// Splits the engine's `TIMESTAMP DATA`.
fn chunk(output: Output, line: Bytes) -> LogChunk {
    let space = line.iter().position(|byte| *byte == b' ');
    let stamped = space.and_then(|space| {
        let text = std::str::from_utf8(&line[..space]).ok()?;
        let timestamp = time::parse(text);
        timestamp.is_set().then(|| (timestamp, line.slice(space + 1..)))
    });
    let (timestamp, data) = stamped.unwrap_or((Timestamp::ZERO, line));
    LogChunk { timestamp, output, data }
}

#[cfg(test)]
mod tests {
    use bollard::Docker;
    use tokio::io::{AsyncReadExt, AsyncWriteExt};
    use tokio::net::UnixListener;

    use super::*;

    fn console(text: &'static str) -> Result<LogOutput, Error> {
        Ok(LogOutput::Console { message: Bytes::from_static(text.as_bytes()) })
    }

    #[tokio::test]
    async fn splits_terminal_output_into_timestamped_lines() {
        let chunks = [
            console("2026-01-01T00:00:00Z he"),
            console("llo\n2026-01-01T00:00:01Z wor"),
            console("ld"),
        ];
        let (sender, mut stream) = LogStream::channel();
        let source = futures_util::stream::iter(chunks);
        copy(source, Sink { sender: &sender, since: Timestamp::ZERO, recent: None }).await.unwrap();
        drop(sender);
        let mut lines = Vec::new();
        while let Some(chunk) = stream.next().await {
            let chunk = chunk.unwrap();
            lines.push((chunk.timestamp.secs() % 60, chunk.data));
        }
        assert_eq!(lines, [(0, Bytes::from("hello\n")), (1, Bytes::from("world"))]);
    }

    #[tokio::test]
    async fn an_error_frame_of_the_engine_is_not_taken_for_a_lost_connection() {
        const RESPONSE: &[u8] = b"HTTP/1.1 200 OK\r\nContent-Length: 12\r\n\
            Content-Type: application/vnd.docker.multiplexed-stream\r\n\r\n\
            \x03\0\0\0\0\0\0\x04torn";
        let dir = tempfile::tempdir().unwrap();
        let socket = dir.path().join("engine.sock").display().to_string();
        let listener = UnixListener::bind(&socket).unwrap();
        let serve = async {
            let (mut stream, _) = listener.accept().await.unwrap();
            assert_ne!(stream.read(&mut [0; 4096]).await.unwrap(), 0);
            stream.write_all(RESPONSE).await.unwrap();
            stream
        };

        let docker = Docker::connect_with_unix(&socket, 60, bollard::API_DEFAULT_VERSION).unwrap();
        let source = Box::pin(docker.logs("task", None::<LogsOptions>));
        let (sender, _stream) = LogStream::channel();
        let sink = Sink { sender: &sender, since: Timestamp::ZERO, recent: None };
        let (result, _connection) = tokio::join!(copy(source, sink), serve);

        assert!(matches!(result, Err(Error::DockerStreamError { .. })), "{result:?}");
    }

    #[test]
    fn a_line_without_a_time_is_kept_whole() {
        let line = chunk(Output::Stderr, Bytes::from_static(b"no time here"));
        assert_eq!(line.data, "no time here");
        assert_eq!(line.timestamp, Timestamp::ZERO);
    }
}
