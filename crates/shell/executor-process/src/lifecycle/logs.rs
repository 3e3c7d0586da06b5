//! Reads a task's log files into a stream.

use std::io;
use std::time::Duration;

use executor::{ExecError, LogChunk, LogOptions, LogSender, LogStream};

use crate::logfile::LogReader;
use crate::task_dir::{Phase, TaskDir};

/// The number of chunks that are read in one batch.
const BATCH_CHUNKS: usize = 64;

/// The polling interval when logs are followed.
const FOLLOW_INTERVAL: Duration = Duration::from_millis(100);

/// The interval grows to this while a task is silent, because kept logs follow every task.
const FOLLOW_INTERVAL_MAX: Duration = Duration::from_secs(1);

/// Streams the logs of a task.
pub(super) fn open(dir: TaskDir, options: LogOptions) -> LogStream {
    let (sender, stream) = LogStream::channel();
    tokio::spawn(async move {
        if let Err(error) = send_logs(dir, options, &sender).await {
            let _reader_is_gone = sender.send(Err(error)).await;
        }
    });
    stream
}

/// Sends the logs in batches, until they end or the reader disconnects.
async fn send_logs(dir: TaskDir, options: LogOptions, sender: &LogSender) -> Result<(), ExecError> {
    let skip = blocking({
        let dir = dir.clone();
        let options = options.clone();
        move || skip_count(&dir, &options)
    })
    .await?;

    let mut cursor = Cursor { reader: LogReader::new(dir.logs()), dir, options, skip };
    let mut interval = FOLLOW_INTERVAL;
    loop {
        let (advanced, batch) = blocking(move || cursor.batch()).await?;
        cursor = advanced;

        let is_empty = batch.chunks.is_empty();
        for chunk in batch.chunks {
            if sender.send(Ok(chunk)).await.is_err() {
                return Ok(());
            }
        }
        if batch.is_last {
            return Ok(());
        }

        if is_empty {
            tokio::select! {
                () = tokio::time::sleep(interval) => {}
                () = sender.closed() => return Ok(()),
            }
            interval = FOLLOW_INTERVAL_MAX.min(interval + interval / 8);
        } else {
            interval = FOLLOW_INTERVAL;
        }
    }
}

struct Cursor {
    dir: TaskDir,
    reader: LogReader,
    options: LogOptions,
    skip: u64,
}

struct Batch {
    chunks: Vec<LogChunk>,
    is_last: bool,
}

impl Cursor {
    fn batch(mut self) -> io::Result<(Self, Batch)> {
        // Check before reading, so that no output from just before the exit is missed.
        let has_ended = !self.options.follow || has_ended(&self.dir)?;

        let mut chunks = Vec::new();
        while chunks.len() < BATCH_CHUNKS {
            let Some(chunk) = self.reader.next()? else {
                return Ok((self, Batch { chunks, is_last: has_ended }));
            };
            if !is_wanted(&chunk, &self.options) {
                continue;
            }
            if self.skip > 0 {
                self.skip -= 1;
            } else {
                chunks.push(chunk);
            }
        }

        Ok((self, Batch { chunks, is_last: false }))
    }
}

fn has_ended(dir: &TaskDir) -> io::Result<bool> {
    Ok(matches!(dir.phase()?, Phase::Exited(_) | Phase::Lost(_) | Phase::Absent))
}

fn is_wanted(chunk: &LogChunk, options: &LogOptions) -> bool {
    options.wants(chunk.output) && chunk.timestamp >= options.since
}

/// How many of the wanted records come before the tail.
fn skip_count(dir: &TaskDir, options: &LogOptions) -> io::Result<u64> {
    let Some(tail) = options.tail else {
        return Ok(0);
    };
    let mut reader = LogReader::new(dir.logs());
    let mut count = 0u64;
    while let Some(chunk) = reader.next()? {
        count += u64::from(is_wanted(&chunk, options));
    }
    Ok(count.saturating_sub(tail))
}

async fn blocking<T: Send + 'static>(
    work: impl FnOnce() -> io::Result<T> + Send + 'static,
) -> Result<T, ExecError> {
    let fail = |error: &dyn std::fmt::Display| {
        ExecError::rejected(format!("cannot read the output: {error}"))
    };
    match tokio::task::spawn_blocking(work).await {
        Ok(result) => result.map_err(|error| fail(&error)),
        Err(error) => Err(fail(&error)),
    }
}
