//! One call of `Exec/Run`: a command, an attachment, a connection or a request to an engine.

use bytes::Bytes;
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};
use tokio::sync::{Semaphore, mpsc};
use tokio_stream::wrappers::ReceiverStream;
use tonic::Streaming;
use wire::swarm::v1::exec_input::Input;
use wire::swarm::v1::exec_output::Output;
use wire::swarm::v1::{EngineAnswer, ExecInput, ExecOutput};

use super::streams::{INPUT_WINDOW, READ_BYTES_MAX};
use crate::client::{Client, call, map_transport_error};
use crate::error::{CliError, Result};

/// The capacity of the queue of outgoing messages.
pub(super) const QUEUE: usize = 32;

/// An open call. Dropping it ends the call.
pub(crate) struct Channel {
    sender: mpsc::Sender<ExecInput>,
    outputs: Streaming<ExecOutput>,
    /// Describes the call in errors, as in "run sh in web".
    attempt: String,
}

impl Channel {
    /// Opens a call with its first message.
    pub(crate) async fn open(client: &Client, attempt: String, first: Input) -> Result<Self> {
        let (sender, inputs) = mpsc::channel(QUEUE);
        let _never_full = sender.try_send(ExecInput { input: Some(first) });
        let mut exec = client.exec();
        let outputs = call(&attempt, exec.run(ReceiverStream::new(inputs))).await?;
        Ok(Self { sender, outputs, attempt })
    }

    /// Sends a message. If the call has ended, [`Self::next`] says why.
    pub(crate) async fn send(&self, input: Input) {
        let _ended = self.sender.send(ExecInput { input: Some(input) }).await;
    }

    /// Returns the next message. A failure or an unannounced end is an error. This is cancel-safe.
    pub(crate) async fn next(&mut self) -> Result<Output> {
        let message = self.outputs.message().await;
        let broken = |status| CliError::call(&self.attempt, &map_transport_error(status));
        let why = match message.map_err(broken)?.and_then(|message| message.output) {
            Some(Output::Failure(why)) => why,
            Some(output) => return Ok(output),
            None => "the connection to the node ended".to_owned(),
        };
        Err(CliError::Failed(format!("cannot {}: {why}", self.attempt)))
    }

    /// Waits for the message with which the node accepts the call.
    pub(crate) async fn answer(&mut self) -> Result<EngineAnswer> {
        loop {
            if let Output::Answer(answer) = self.next().await? {
                return Ok(answer);
            }
        }
    }

    /// Sends `input` and copies the output to `output`, until the node ends the call. Returns the
    /// answer that arrived meanwhile, if any.
    pub(crate) async fn pump(
        mut self,
        mut input: impl AsyncRead + Unpin,
        mut output: impl AsyncWrite + Unpin,
    ) -> Result<EngineAnswer> {
        // Each chunk of input uses a permit, which returns when the node acknowledges the chunk.
        let window = Semaphore::new(INPUT_WINDOW);
        let sender = self.sender.clone();

        let send = async {
            let mut buffer = vec![0; READ_BYTES_MAX];
            while let Ok(permit) = window.acquire().await {
                permit.forget();
                let length = input.read(&mut buffer).await?;
                let next = match length {
                    0 => Input::End(true),
                    _ => Input::Data(Bytes::copy_from_slice(&buffer[..length])),
                };
                if sender.send(ExecInput { input: Some(next) }).await.is_err() || length == 0 {
                    break;
                }
            }

            // The end of the input does not end the call.
            std::future::pending::<Result<EngineAnswer>>().await
        };

        let receive = async {
            let mut answer = EngineAnswer::default();
            loop {
                match self.next().await? {
                    Output::Stdout(data) => output.write_all(&data).await?,
                    Output::Taken(_) => window.add_permits(1),
                    Output::Answer(given) => answer = given,
                    _ => break,
                }
            }
            output.flush().await?;
            Result::Ok(answer)
        };

        tokio::select! {
            failed = send => failed,
            ended = receive => ended,
        }
    }
}
