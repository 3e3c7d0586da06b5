//! The output of tasks as a bounded stream. Never splits or joins lines.

use bytes::Bytes;
use tokio::sync::mpsc;
use types::Timestamp;

use crate::error::ExecError;

/// The number of chunks that are queued for a slow reader before the source blocks. A chunk is a
/// line of at most 16 KiB (the engine's longest record), so a reader costs at most 1 MiB.
pub const LOG_QUEUE_CHUNKS_MAX: usize = 64;

/// An output stream of a task.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Output {
    /// Standard output.
    Stdout,
    /// Standard error.
    Stderr,
}

/// Selects the log records to read.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct LogOptions {
    /// Keep streaming until the task exits.
    pub follow: bool,
    /// Read only this many of the last records; `None` reads all.
    pub tail: Option<u64>,
    /// Read only records from this time on; zero reads all.
    pub since: Timestamp,
    /// Include standard output.
    pub stdout: bool,
    /// Include standard error.
    pub stderr: bool,
}

impl Default for LogOptions {
    fn default() -> Self {
        Self { follow: false, tail: None, since: Timestamp::ZERO, stdout: true, stderr: true }
    }
}

impl LogOptions {
    /// Whether an output stream is selected.
    pub fn wants(&self, output: Output) -> bool {
        match output {
            Output::Stdout => self.stdout,
            Output::Stderr => self.stderr,
        }
    }
}

/// A chunk of a task's output, usually a line with its line feed.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct LogChunk {
    /// When it was written.
    pub timestamp: Timestamp,
    /// Where it was written to.
    pub output: Output,
    /// What was written.
    pub data: Bytes,
}

/// The logs of a task. Dropping the stream stops the reading.
#[derive(Debug)]
pub struct LogStream {
    receiver: mpsc::Receiver<Result<LogChunk, ExecError>>,
}

/// The sending end of a [`LogStream`].
pub type LogSender = mpsc::Sender<Result<LogChunk, ExecError>>;

impl LogStream {
    /// Creates a stream and its sender, with a queue of [`LOG_QUEUE_CHUNKS_MAX`] chunks.
    pub fn channel() -> (LogSender, Self) {
        let (sender, receiver) = mpsc::channel(LOG_QUEUE_CHUNKS_MAX);
        (sender, Self { receiver })
    }

    /// Returns the next chunk, or `None` at the end. An error is the last item.
    pub async fn next(&mut self) -> Option<Result<LogChunk, ExecError>> {
        self.receiver.recv().await
    }
}
