//! Standard input and output of whoever runs a command elsewhere. Both may stand still for long, so
//! each has its own thread: the connection must not stand still with them.

use std::io::{self, Read, Write, stderr, stdin, stdout};
use std::thread::JoinHandle;

use bytes::Bytes;
use tokio::sync::mpsc;
use wire::swarm::v1::ExecInput;
use wire::swarm::v1::exec_input::Input;

/// Most that is read from standard input at once.
const READ_BYTES_MAX: usize = 16 * 1024;

/// Pieces of input that may be on their way; `exec.proto` says so.
const ON_THEIR_WAY_MAX: usize = 16;

/// Pieces of output that wait to be written. Then the command waits.
const UNWRITTEN_MAX: usize = 16;

/// Passes standard input on to its end, as fast as the command takes it.
pub(super) struct Feed(mpsc::Sender<()>);

impl Feed {
    /// Begins with it. Reading cannot be given up: nobody waits for the thread.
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

    /// The command took a piece.
    pub(super) fn taken(&self) {
        let _never_full = self.0.try_send(());
    }
}

/// Where a piece of output goes.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum To {
    /// Standard output.
    Stdout,
    /// Standard error.
    Stderr,
}

/// Writes what the command wrote.
pub(super) struct Writer {
    pieces: mpsc::Sender<(To, Bytes)>,
    thread: JoinHandle<io::Result<()>>,
}

impl Writer {
    /// Begins with it.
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

    /// Has a piece written; returns whether anything is written any more.
    pub(super) async fn write(&self, to: To, data: Bytes) -> bool {
        self.pieces.send((to, data)).await.is_ok()
    }

    /// Waits until all is written.
    ///
    /// # Errors
    /// If something could not be.
    pub(super) fn finish(self) -> io::Result<()> {
        drop(self.pieces);
        let lost = |_| Err(io::Error::other("the thread that writes failed by a bug"));
        self.thread.join().unwrap_or_else(lost)
    }
}
