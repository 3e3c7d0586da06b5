//! Output that its writer does not wait for.

use std::io;
use std::sync::mpsc::{Sender, channel};

use tokio::task::{JoinHandle, spawn_blocking};

use crate::error::Result;

/// Keeps what the reader of standard output has not taken yet. A list that went at the reader's
/// pace would stay open for minutes, and break off with the next change of leaders.
pub struct Spool {
    texts: Sender<String>,
    writer: JoinHandle<Result<()>>,
}

impl Spool {
    /// Begins to write.
    pub fn start() -> Self {
        let (texts, queue) = channel::<String>();
        let write = move || queue.iter().try_for_each(|t| super::print_rendered(&t));
        let writer = spawn_blocking(write);
        Self { texts, writer }
    }

    /// Takes whole lines, whose values are escaped already.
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
