//! Serves the `exec` commands, Engine API requests and `doctor` checks that the managers forward to
//! this node.
//!
//! A command is terminated when its client's stream ends, so that nothing keeps running unattended.

use std::sync::Arc;

use executor::{
    BoxFuture, CommandInput, CommandOutput, EngineRequest, ExecCommand, ExecError, Executor,
    Output, RunningCommand, TerminalSize,
};
use prost::Message;
use rpc::v1::exec_client::ExecClient;
use tokio::sync::mpsc;
use tokio::task::JoinSet;
use tokio_stream::wrappers::ReceiverStream;
use tonic::transport::Channel;
use tonic::{Status, Streaming};
use types::TaskId;
use wire::swarm::v1::exec_input::Input;
use wire::swarm::v1::exec_output::Output as Reply;
use wire::swarm::v1::{self as pb, ExecInput, ExecOffer, ExecOutput, ListenExecRequest};

use crate::limits::{COMMAND_QUEUE_MAX, COMMANDS_MAX};
use crate::reopen::keep_open;
use crate::stream_pool::StreamPool;

/// Measures this node for `swarmctl doctor`.
pub trait Examiner: Send + Sync {
    /// Runs the checks, within a few seconds. Failed measurements are part of the result.
    fn examine(&self, request: pb::ExamineRequest) -> BoxFuture<'_, pb::Examination>;
}

/// Serves the commands of one session.
#[derive(Clone)]
pub(crate) struct ExecServer {
    pub(crate) executor: Arc<dyn Executor>,
    pub(crate) examiner: Option<Arc<dyn Examiner>>,
    /// The session's connection, on which the manager offers commands for this node to accept.
    pub(crate) session: Channel,
    /// The connections for the input and output of commands.
    pub(crate) streams: Arc<StreamPool>,
}

impl ExecServer {
    /// Listens for commands. Never ends.
    pub(crate) async fn run(self) {
        keep_open("offers of commands", || self.listen()).await;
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
        if let Err(status) = self.accept(offer).await {
            tracing::debug!(reason = status.message(), "a command was cut off");
        }
    }

    async fn accept(&self, offer: ExecOffer) -> Result<(), Status> {
        let (replies, queue) = mpsc::channel(COMMAND_QUEUE_MAX);
        let taken = output(Reply::OfferId(offer.id));
        let _queue_is_empty = replies.try_send(taken);
        let mut client = ExecClient::new(self.streams.channel().await?);
        let inputs = client.serve(ReceiverStream::new(queue)).await?;
        let mut inputs = inputs.into_inner();
        let begun = match inputs.message().await?.and_then(|m| m.input) {
            Some(Input::Command(requested)) => self.start(requested).await,
            Some(Input::Request(requested)) => self.forward(requested).await,
            Some(Input::Attach(requested)) => self.attach(requested).await,
            Some(Input::Connect(requested)) => self.connect(requested).await,
            Some(Input::Examine(requested)) => {
                return finish(self.examine(requested).await, replies, inputs).await;
            }
            _ => Err(ExecError::rejected("the first message names no command")),
        };
        let last = match begun {
            Ok(running) => relay(running, &mut inputs, &replies).await?,
            Err(error) => Reply::Failure(error.to_string()),
        };
        finish(last, replies, inputs).await
    }

    async fn examine(&self, requested: pb::ExamineNode) -> Reply {
        let Some(examiner) = &self.examiner else {
            return Reply::Failure("a simulated node cannot be examined".to_owned());
        };
        let examination = examiner.examine(requested.request.unwrap_or_default()).await;
        Reply::Examination(examination.encode_to_vec().into())
    }

    async fn start(&self, requested: pb::ExecCommand) -> Result<RunningCommand, ExecError> {
        let task = task_id(&requested.task_id)?;
        let command = ExecCommand {
            args: requested.words,
            env: requested.env,
            user: requested.user,
            dir: requested.dir,
            terminal: requested.terminal.map(size),
            takes_input: requested.takes_input,
            is_detached: requested.detach,
            is_privileged: requested.privileged,
        };
        self.executor.command(task, command).await
    }

    async fn attach(&self, requested: pb::AttachTask) -> Result<RunningCommand, ExecError> {
        let (task, terminal) = (task_id(&requested.task_id)?, requested.terminal.map(size));
        self.executor.require_engine()?.attach(task, terminal).await
    }

    async fn connect(&self, requested: pb::ConnectTask) -> Result<RunningCommand, ExecError> {
        let invalid = |_| ExecError::Rejected(format!("{} is not a port", requested.port));
        let port = u16::try_from(requested.port).map_err(invalid)?;
        let task = task_id(&requested.task_id)?;
        self.executor.require_engine()?.dial(task, port).await
    }

    async fn forward(&self, requested: pb::EngineRequest) -> Result<RunningCommand, ExecError> {
        let task = Some(&*requested.task_id).filter(|id| !id.is_empty());
        let task = task.map(task_id).transpose()?;
        let headers = requested.headers.into_iter();
        let request = EngineRequest {
            method: requested.method,
            operation: requested.operation,
            query: requested.query,
            headers: headers.map(|h| (h.name, h.value)).collect(),
            api_minor: requested.api_minor,
        };
        self.executor.request(task, request).await
    }
}

async fn finish(
    last: Reply,
    replies: mpsc::Sender<ExecOutput>,
    mut inputs: Streaming<ExecInput>,
) -> Result<(), Status> {
    let _receiver_dropped = replies.send(output(last)).await;
    drop(replies);
    // Wait for the peer to close the stream. Dropping it first would discard data in flight.
    while inputs.message().await?.is_some() {}
    Ok(())
}

fn task_id(text: &str) -> Result<TaskId, ExecError> {
    let refused = |_| ExecError::Rejected(format!("\"{text}\" is not the id of a task"));
    text.parse().map_err(refused)
}

fn answer(status: u16, headers: Vec<(String, String)>) -> Reply {
    let header = |(name, value)| pb::Header { name, value };
    Reply::Answer(pb::EngineAnswer {
        status: status.into(),
        headers: headers.into_iter().map(header).collect(),
    })
}

/// Relays the input and output of a command, and returns its final message.
async fn relay(
    running: RunningCommand,
    inputs: &mut Streaming<ExecInput>,
    replies: &mpsc::Sender<ExecOutput>,
) -> Result<Reply, Status> {
    let RunningCommand { input, output: mut written } = running;
    let feed = async {
        while let Some(message) = inputs.message().await? {
            let message = match message.input {
                Some(Input::Data(data)) => CommandInput::Data(data),
                Some(Input::End(_)) => CommandInput::End,
                Some(Input::Size(to)) => CommandInput::Size(size(to)),
                _ => continue,
            };
            if input.send(message).await.is_err() {
                // The command has exited, and `read` returns its status.
                return std::future::pending().await;
            }
        }
        Err(Status::cancelled("nobody wants the command any more"))
    };
    let read = async {
        while let Some(chunk) = written.recv().await {
            let chunk = match chunk {
                Ok(CommandOutput::Data(Output::Stdout, data)) => Reply::Stdout(data),
                Ok(CommandOutput::Data(Output::Stderr, data)) => Reply::Stderr(data),
                Ok(CommandOutput::Response(status, headers)) => answer(status, headers),
                Ok(CommandOutput::InputAck) => Reply::Taken(true),
                Ok(CommandOutput::Exit(code)) => return Ok(Reply::ExitCode(code)),
                Err(error) => return Ok(Reply::Failure(error.to_string())),
            };
            let sent = replies.send(output(chunk)).await;
            sent.map_err(|_| Status::cancelled("nobody reads the command any more"))?;
        }
        Ok(Reply::Failure("the command was lost".to_owned()))
    };
    tokio::select! {
        last = read => last,
        cut = feed => cut,
    }
}

fn output(replies: Reply) -> ExecOutput {
    ExecOutput { output: Some(replies) }
}

fn size(size: pb::TerminalSize) -> TerminalSize {
    let fits = |n: u32| u16::try_from(n).unwrap_or(u16::MAX);
    TerminalSize { rows: fits(size.rows), columns: fits(size.columns) }
}
