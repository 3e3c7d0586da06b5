//! Forwards the standard streams of `exec`. Input and output each have a thread, so that blocking
//! on them does not stall the connection.

use std::io::{self, Read, Write, stderr, stdin, stdout};
use std::thread::JoinHandle;

use bytes::Bytes;
use tokio::sync::mpsc;
use wire::swarm::v1::ExecInput;
use wire::swarm::v1::exec_input::Input;

/// The size of an input chunk.
const READ_BYTES_MAX: usize = 16 * 1024;

/// The number of unacknowledged input chunks that `exec.proto` allows.
const ON_THEIR_WAY_MAX: usize = 16;

/// The number of output chunks to queue before applying backpressure.
const UNWRITTEN_MAX: usize = 16;

/// Forwards standard input to the remote command, with flow control.
pub(super) struct Feed(mpsc::Sender<()>);

impl Feed {
    /// Starts the reader thread. It is never joined, because a blocking read cannot be cancelled.
    pub(super) fn begin(told: mpsc::Sender<ExecInput>) -> Self {
        let (taken, mut places) = mpsc::channel(ON_THEIR_WAY_MAX);
        let feed = Self(taken);
        (0..ON_THEIR_WAY_MAX).for_each(|_| feed.taken());
        std::thread::spawn(move || {
            let mut buffer = vec![0; READ_BYTES_MAX];
            while places.blocking_recv().is_some() {
                let next = match stdin().lock().read(&mut buffer) {
                    Ok(0) | Err(_) => Input::End(true),
                    Ok(length) => Input::Data(Bytes::copy_from_slice(&buffer[..length])),
                };
                let is_last = matches!(next, Input::End(_));
                let next = ExecInput { input: Some(next) };
                if told.blocking_send(next).is_err() || is_last {
                    return;
                }
            }
        });
        feed
    }

    /// Records that the remote command has consumed a chunk.
    pub(super) fn taken(&self) {
        let _never_full = self.0.try_send(());
    }
}

/// The destination of an output chunk.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum To {
    /// Standard output.
    Stdout,
    /// Standard error.
    Stderr,
}

/// Writes the remote command's output.
pub(super) struct Writer {
    pieces: mpsc::Sender<(To, Bytes)>,
    thread: JoinHandle<io::Result<()>>,
}

impl Writer {
    /// Starts the writer thread.
    pub(super) fn begin() -> Self {
        let (pieces, mut queue) = mpsc::channel(UNWRITTEN_MAX);
        let thread = std::thread::spawn(move || {
            while let Some((to, data)) = queue.blocking_recv() {
                let data: Bytes = data;
                match to {
                    To::Stdout => {
                        stdout().write_all(&data)?;
                        stdout().flush()?;
                    }
                    To::Stderr => stderr().write_all(&data)?,
                }
            }
            Ok(())
        });
        Self { pieces, thread }
    }

    /// Queues a chunk. Returns `false` if the writer has failed.
    pub(super) async fn write(&self, to: To, data: Bytes) -> bool {
        self.pieces.send((to, data)).await.is_ok()
    }

    /// Waits for the queued output, and returns the first write error.
    pub(super) fn finish(self) -> io::Result<()> {
        drop(self.pieces);
        let lost = |_| Err(io::Error::other("the thread that writes failed by a bug"));
        self.thread.join().unwrap_or_else(lost)
    }
}
