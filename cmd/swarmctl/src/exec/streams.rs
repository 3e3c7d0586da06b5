//! Forwards the standard streams of `exec`. Input and output each have a thread, so that blocking
//! on them does not stall the connection.

use std::io::{self, Read, Write, stderr, stdin, stdout};
use std::thread::JoinHandle;

use bytes::Bytes;
use tokio::sync::mpsc;
use wire::swarm::v1::ExecInput;
use wire::swarm::v1::exec_input::Input;

/// The size of an input chunk.
pub(super) const READ_BYTES_MAX: usize = 16 * 1024;

/// The number of unacknowledged input chunks that `exec.proto` allows.
pub(super) const INPUT_WINDOW: usize = 16;

/// The number of output chunks to queue before applying backpressure.
const OUTPUT_QUEUE: usize = 16;

/// Forwards standard input to the remote command, with flow control.
pub(super) struct StdinForwarder(mpsc::Sender<()>);

impl StdinForwarder {
    /// Starts the reader thread. It is never joined, because a blocking read cannot be cancelled.
    pub(super) fn start(sender: mpsc::Sender<ExecInput>) -> Self {
        let (acks, mut permits) = mpsc::channel(INPUT_WINDOW);
        let forwarder = Self(acks);
        forwarder.open_window();
        std::thread::spawn(move || {
            let mut buffer = vec![0; READ_BYTES_MAX];
            while permits.blocking_recv().is_some() {
                let next = match stdin().lock().read(&mut buffer) {
                    Ok(0) | Err(_) => Input::End(true),
                    Ok(length) => Input::Data(Bytes::copy_from_slice(&buffer[..length])),
                };
                let is_last = matches!(next, Input::End(_));
                let next = ExecInput { input: Some(next) };
                if sender.blocking_send(next).is_err() || is_last {
                    return;
                }
            }
        });
        forwarder
    }

    /// Allows a whole window of chunks to be sent.
    pub(super) fn open_window(&self) {
        (0..INPUT_WINDOW).for_each(|_| self.acknowledge());
    }

    /// Records that the remote command has consumed a chunk.
    pub(super) fn acknowledge(&self) {
        let _never_full = self.0.try_send(());
    }
}

/// The destination of an output chunk.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum OutputStream {
    /// Standard output.
    Stdout,
    /// Standard error.
    Stderr,
}

/// Writes the remote command's output.
pub(super) struct OutputWriter {
    chunks: mpsc::Sender<(OutputStream, Bytes)>,
    thread: JoinHandle<io::Result<()>>,
}

impl OutputWriter {
    /// Starts the writer thread.
    pub(super) fn start() -> Self {
        let (chunks, mut queue) = mpsc::channel(OUTPUT_QUEUE);
        let thread = std::thread::spawn(move || {
            while let Some((to, data)) = queue.blocking_recv() {
                let data: Bytes = data;
                match to {
                    OutputStream::Stdout => {
                        stdout().write_all(&data)?;
                        stdout().flush()?;
                    }
                    OutputStream::Stderr => stderr().write_all(&data)?,
                }
            }
            Ok(())
        });
        Self { chunks, thread }
    }

    /// Queues a chunk. Returns `false` if the writer has failed.
    pub(super) async fn write(&self, to: OutputStream, data: Bytes) -> bool {
        self.chunks.send((to, data)).await.is_ok()
    }

    /// Waits for the queued output, and returns the first write error.
    pub(super) fn finish(self) -> io::Result<()> {
        drop(self.chunks);
        let lost = |_| Err(io::Error::other("the thread that writes failed by a bug"));
        self.thread.join().unwrap_or_else(lost)
    }
}
