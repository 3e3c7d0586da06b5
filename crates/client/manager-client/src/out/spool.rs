//! Writes to standard output in the background.

use std::io;
use std::sync::mpsc::{Sender, channel};

use tokio::task::{JoinHandle, spawn_blocking};

use crate::error::Result;

/// Buffers output for a slow reader. Otherwise, a list stream could stay open for minutes and fail
/// at the next leader change.
pub struct Spool {
    texts: Sender<String>,
    writer: JoinHandle<Result<()>>,
}

impl Spool {
    /// Starts the writer thread.
    pub fn start() -> Self {
        let (texts, queue) = channel::<String>();
        let write = move || queue.iter().try_for_each(|t| super::print_rendered(&t));
        let writer = spawn_blocking(write);
        Self { texts, writer }
    }

    /// Queues whole lines, whose values are already escaped.
    ///
    /// # Errors
    /// If the output is closed; [`Self::finish`] says why.
    pub fn write(&self, text: String) -> Result<()> {
        let closed = |_| io::Error::from(io::ErrorKind::BrokenPipe).into();
        self.texts.send(text).map_err(closed)
    }

    /// Waits until all is written.
    ///
    /// # Errors
    /// If the output is closed.
    pub async fn finish(self) -> Result<()> {
        drop(self.texts);
        self.writer.await.map_err(io::Error::other)?
    }
}
