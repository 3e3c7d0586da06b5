//! A log writer that cannot block the node indefinitely.
//!
//! The log is often on the same disk whose stall the node must report, so a separate thread writes
//! it. Unless that thread is stuck, callers wait for their line, so that an exit or a kill loses
//! none.

use std::io::{self, Write};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering::Relaxed};
use std::sync::mpsc::{SyncSender, sync_channel};
use std::time::Duration;

/// How long a caller waits; less than an election timeout, since the raft thread logs too.
const WAIT_MAX: Duration = Duration::from_millis(400);

/// The number of lines that are buffered during a stall. Further lines are dropped and counted.
const BACKLOG_LINES: usize = 4_096;

#[derive(Default)]
struct Backlog {
    is_stuck: AtomicBool,
    dropped: AtomicUsize,
}

/// Hands each write to the thread.
#[derive(Clone)]
pub(crate) struct LogWriter {
    lines: SyncSender<(Vec<u8>, SyncSender<()>)>,
    backlog: Arc<Backlog>,
}

impl LogWriter {
    /// Starts the thread that writes to `out`.
    pub(crate) fn start(mut out: impl Write + Send + 'static) -> io::Result<Self> {
        let (lines, queue) = sync_channel::<(Vec<u8>, SyncSender<()>)>(BACKLOG_LINES);
        let backlog = Arc::new(Backlog::default());
        let shared = backlog.clone();
        std::thread::Builder::new().name("log".into()).spawn(move || {
            for (line, written) in queue {
                let line = String::from_utf8_lossy(&line);
                // A full disk must not stop the node.
                let _lost = out.write_all(types::text::escape_log(&line).as_bytes());
                if let dropped @ 1.. = shared.dropped.swap(0, Relaxed) {
                    let _lost = writeln!(out, r#"{{"level":"WARN","lines_dropped":{dropped}}}"#);
                }
                shared.is_stuck.store(false, Relaxed);
                let _gave_up = written.send(());
            }
        })?;
        Ok(Self { lines, backlog })
    }
}

impl Write for LogWriter {
    fn write(&mut self, line: &[u8]) -> io::Result<usize> {
        let (written, wait) = sync_channel(1);
        if self.lines.try_send((line.to_vec(), written)).is_err() {
            self.backlog.dropped.fetch_add(1, Relaxed);
        } else if !self.backlog.is_stuck.load(Relaxed) && wait.recv_timeout(WAIT_MAX).is_err() {
            self.backlog.is_stuck.store(true, Relaxed);
        }
        Ok(line.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn stalled_log_does_not_block_and_reports_dropped_lines() {
        let (reader, pipe) = io::pipe().unwrap();
        let mut log = LogWriter::start(pipe).unwrap();
        log.write_all(&vec![b'x'; 4 << 20]).unwrap();
        (0..2 * BACKLOG_LINES).for_each(|_| log.write_all(b"later\n").unwrap());
        drop(log);
        let text = io::read_to_string(reader).unwrap();
        let dropped = 2 * BACKLOG_LINES - text.matches("later\n").count();
        assert!(text.contains(&format!("\"lines_dropped\":{dropped}}}")));
    }
}
