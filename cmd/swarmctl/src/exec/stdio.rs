//! Connects the standard streams and the terminal of this process to a remote process.

use tokio::sync::mpsc;
use tokio_util::task::AbortOnDropHandle;
use wire::swarm::v1::ExecInput;
use wire::swarm::v1::exec_output::Output;

use super::channel::{Channel, QUEUE};
use super::streams::{OutputStream, OutputWriter, StdinForwarder};
use super::terminal::{self, RawMode};
use crate::error::Result;

/// The local side of a remote process. It can outlive a [`Channel`], and continue on the next.
pub(crate) struct Stdio {
    inputs: mpsc::Receiver<ExecInput>,
    forwarder: Option<StdinForwarder>,
    writer: OutputWriter,
    _sizes: Option<AbortOnDropHandle<()>>,
    _raw: Option<RawMode>,
}

impl Stdio {
    /// Starts to read standard input if the process takes it, in raw mode if it has a terminal.
    pub(crate) fn start(takes_input: bool, tty: bool) -> Result<Self> {
        let (sender, inputs) = mpsc::channel(QUEUE);
        Ok(Self {
            inputs,
            _raw: (tty && takes_input).then(RawMode::start).transpose()?,
            forwarder: takes_input.then(|| StdinForwarder::start(sender.clone())),
            writer: OutputWriter::start(),
            _sizes: tty.then(|| terminal::follow_size(sender)),
        })
    }

    /// Relays the streams until the call ends, and returns its exit code. Returns `None` if the
    /// local output was closed, which [`Self::finish`] then reports.
    pub(crate) async fn relay(&mut self, channel: &mut Channel) -> Result<Option<i32>> {
        loop {
            let output = tokio::select! {
                Some(ExecInput { input: Some(input) }) = self.inputs.recv() => {
                    channel.send(input).await;
                    continue;
                }
                output = channel.next() => output?,
            };

            let is_open = match output {
                Output::Stdout(data) => self.writer.write(OutputStream::Stdout, data).await,
                Output::Stderr(data) => self.writer.write(OutputStream::Stderr, data).await,
                Output::ExitCode(code) => return Ok(Some(code)),
                Output::Taken(_) => {
                    self.forwarder.iter().for_each(StdinForwarder::acknowledge);
                    true
                }
                _ => true,
            };
            if !is_open {
                return Ok(None);
            }
        }
    }

    /// Stops waiting for the acknowledgements of input that a broken call has lost.
    pub(crate) fn resume(&self) {
        self.forwarder.iter().for_each(StdinForwarder::open_window);
    }

    /// Waits for the queued output, restores the terminal, and returns the first write error.
    pub(crate) fn finish(self) -> Result<()> {
        Ok(self.writer.finish()?)
    }
}
