//! Serves the `exec` commands, Engine API requests and `doctor` checks that the managers forward to
//! this node.
//!
//! A command is terminated when its client's stream ends, so that nothing keeps running unattended.

use std::sync::Arc;

use executor::{
    BoxFuture, Command, CommandInput, CommandOutput, EngineRequest, ExecError, Executor, Output,
    RunningCommand, TerminalSize,
};
use prost::Message;
use tokio::sync::mpsc;
use tokio::task::JoinSet;
use tokio_stream::wrappers::ReceiverStream;
use tonic::transport::Channel;
use tonic::{Status, Streaming};
use types::TaskId;
use wire::swarm::v1::exec_client::ExecClient;
use wire::swarm::v1::exec_input::Input;
use wire::swarm::v1::exec_output::Output as Said;
use wire::swarm::v1::{self as pb, ExecInput, ExecOffer, ExecOutput, ListenExecRequest};

use crate::limits::{COMMAND_QUEUE_MAX, COMMANDS_MAX};
use crate::reopen::anew;
use crate::stream_pool::OwnConnection;

/// Measures this node for `swarmctl doctor`.
pub trait Examiner: Send + Sync {
    /// Runs the checks, within a few seconds. Failed measurements are part of the result.
    fn examine(&self, request: pb::ExamineRequest) -> BoxFuture<'_, pb::Examination>;
}

/// Serves the commands of one session.
#[derive(Clone)]
pub(crate) struct Runner {
    pub(crate) executor: Arc<dyn Executor>,
    pub(crate) examiner: Option<Arc<dyn Examiner>>,
    /// The session's connection, which receives the offers.
    pub(crate) session: Channel,
    /// The connections for the input and output of commands.
    pub(crate) lane: Arc<OwnConnection>,
}

impl Runner {
    /// Listens for commands. Never ends.
    pub(crate) async fn run(self) {
        anew("offers of commands", || self.listen()).await;
    }

    async fn listen(&self) -> Result<(), Status> {
        let mut client = ExecClient::new(self.session.clone());
        let mut offers = client.listen(ListenExecRequest {}).await?.into_inner();
        // Dropping the set ends all commands of this session.
        let mut running = JoinSet::new();
        while let Some(offer) = offers.message().await? {
            while running.try_join_next().is_some() {}
            // Above the limit, the manager reports to the client that the offer was not accepted.
            if running.len() < COMMANDS_MAX {
                running.spawn(self.clone().serve(offer));
            }
        }
        Ok(())
    }

    async fn serve(self, offer: ExecOffer) {
        if let Err(status) = self.take(offer).await {
            tracing::debug!(reason = status.message(), "a command was cut off");
        }
    }

    async fn take(&self, offer: ExecOffer) -> Result<(), Status> {
        let (said, queue) = mpsc::channel(COMMAND_QUEUE_MAX);
        let taken = output(Said::OfferId(offer.id));
        let _room = said.try_send(taken);
        let mut client = ExecClient::new(self.lane.channel().await?);
        let inputs = client.serve(ReceiverStream::new(queue)).await?;
        let mut inputs = inputs.into_inner();
        let begun = match inputs.message().await?.and_then(|m| m.input) {
            Some(Input::Command(asked)) => self.start(asked).await,
            Some(Input::Request(asked)) => self.ask(asked).await,
            Some(Input::Examine(asked)) => {
                return finish(self.examine(asked).await, said, inputs).await;
            }
            _ => Err(ExecError::rejected("the first message names no command")),
        };
        let last = match begun {
            Ok(running) => carry(running, &mut inputs, &said).await?,
            Err(error) => Said::Failure(error.to_string()),
        };
        finish(last, said, inputs).await
    }

    async fn examine(&self, asked: pb::ExamineNode) -> Said {
        let Some(examiner) = &self.examiner else {
            return Said::Failure("a simulated node cannot be examined".to_owned());
        };
        let examination = examiner.examine(asked.request.unwrap_or_default()).await;
        Said::Examination(examination.encode_to_vec().into())
    }

    async fn start(&self, asked: pb::ExecCommand) -> Result<RunningCommand, ExecError> {
        let task = task_id(&asked.task_id)?;
        let command = Command {
            words: asked.words,
            env: asked.env,
            user: asked.user,
            dir: asked.dir,
            terminal: asked.terminal.map(size),
            takes_input: asked.takes_input,
        };
        self.executor.command(task, command).await
    }

    async fn ask(&self, asked: pb::EngineRequest) -> Result<RunningCommand, ExecError> {
        let task = Some(&*asked.task_id).filter(|id| !id.is_empty());
        let task = task.map(task_id).transpose()?;
        let headers = asked.headers.into_iter();
        let request = EngineRequest {
            method: asked.method,
            operation: asked.operation,
            query: asked.query,
            headers: headers.map(|h| (h.name, h.value)).collect(),
            api_minor: asked.api_minor,
        };
        self.executor.request(task, request).await
    }
}

async fn finish(
    last: Said,
    said: mpsc::Sender<ExecOutput>,
    mut inputs: Streaming<ExecInput>,
) -> Result<(), Status> {
    let _nobody_reads = said.send(output(last)).await;
    drop(said);
    // Wait for the peer to close the stream. Dropping it first would discard data in flight.
    while inputs.message().await?.is_some() {}
    Ok(())
}

fn task_id(text: &str) -> Result<TaskId, ExecError> {
    let refused = |_| ExecError::Rejected(format!("\"{text}\" is not the id of a task"));
    text.parse().map_err(refused)
}

fn answer(status: u16, headers: Vec<(String, String)>) -> Said {
    let header = |(name, value)| pb::Header { name, value };
    Said::Answer(pb::EngineAnswer {
        status: status.into(),
        headers: headers.into_iter().map(header).collect(),
    })
}

/// Relays the input and output of a command, and returns its final message.
async fn carry(
    running: RunningCommand,
    inputs: &mut Streaming<ExecInput>,
    said: &mpsc::Sender<ExecOutput>,
) -> Result<Said, Status> {
    let RunningCommand {
        input,
        output: mut written,
    } = running;
    let feed = async {
        while let Some(told) = inputs.message().await? {
            let told = match told.input {
                Some(Input::Data(data)) => CommandInput::Data(data),
                Some(Input::End(_)) => CommandInput::End,
                Some(Input::Size(to)) => CommandInput::Size(size(to)),
                _ => continue,
            };
            if input.send(told).await.is_err() {
                // The command has exited, and `read` returns its status.
                return std::future::pending().await;
            }
        }
        Err(Status::cancelled("nobody wants the command any more"))
    };
    let read = async {
        while let Some(piece) = written.recv().await {
            let piece = match piece {
                Ok(CommandOutput::Data(Output::Stdout, data)) => Said::Stdout(data),
                Ok(CommandOutput::Data(Output::Stderr, data)) => Said::Stderr(data),
                Ok(CommandOutput::Answer(status, headers)) => answer(status, headers),
                Ok(CommandOutput::Taken) => Said::Taken(true),
                Ok(CommandOutput::Exit(code)) => return Ok(Said::ExitCode(code)),
                Err(error) => return Ok(Said::Failure(error.to_string())),
            };
            let sent = said.send(output(piece)).await;
            sent.map_err(|_| Status::cancelled("nobody reads the command any more"))?;
        }
        Ok(Said::Failure("the command was lost".to_owned()))
    };
    tokio::select! {
        last = read => last,
        cut = feed => cut,
    }
}

fn output(said: Said) -> ExecOutput {
    ExecOutput { output: Some(said) }
}

fn size(size: pb::TerminalSize) -> TerminalSize {
    let fits = |n: u32| u16::try_from(n).unwrap_or(u16::MAX);
    TerminalSize {
        rows: fits(size.rows),
        columns: fits(size.columns),
    }
}
