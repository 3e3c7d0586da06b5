//! Serves the `exec` commands, Engine API requests and `doctor` checks that the managers forward to
//! this node.
//!
//! Nodes do not listen for clients. The leader sends an *offer* on the `Listen` stream, and the
//! node accepts it by opening a `Serve` stream, which carries the request, its input and its
//! output. See "Exec" in `design/agent.md`.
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

const UNWANTED: &str = "nobody wants the command any more";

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
        // The first reply tells the leader which offer this stream belongs to.
        let (replies, queue) = mpsc::channel(COMMAND_QUEUE_MAX);
        let acceptance = to_message(Reply::OfferId(offer.id));
        let _queue_is_empty = replies.try_send(acceptance);
        let mut client = ExecClient::new(self.streams.channel().await?);
        let mut inputs = client.serve(ReceiverStream::new(queue)).await?.into_inner();

        let started = match inputs.message().await?.and_then(|message| message.input) {
            Some(Input::Command(requested)) => tokio::select! {
                started = self.start(requested) => started,
                // The start may wait for a paused container.
                () = replies.closed() => return Err(Status::cancelled(UNWANTED)),
            },
            Some(Input::Request(requested)) => self.forward(requested).await,
            Some(Input::Attach(requested)) => self.attach(requested).await,
            Some(Input::Connect(requested)) => self.connect(requested).await,
            Some(Input::Examine(requested)) => {
                return send_last_reply(self.examine(requested).await, replies, inputs).await;
            }
            _ => Err(ExecError::rejected("the first message names no command")),
        };

        let last_reply = match started {
            Ok(running) => relay(running, &mut inputs, &replies).await?,
            Err(error) => Reply::Failure(error.to_string()),
        };
        send_last_reply(last_reply, replies, inputs).await
    }

    async fn examine(&self, requested: pb::ExamineNode) -> Reply {
        let Some(examiner) = &self.examiner else {
            return Reply::Failure("a simulated node cannot be examined".to_owned());
        };
        let examination = examiner.examine(requested.request.unwrap_or_default()).await;
        Reply::Examination(examination.encode_to_vec().into())
    }

    async fn start(&self, requested: pb::ExecCommand) -> Result<RunningCommand, ExecError> {
        let task = parse_task_id(&requested.task_id)?;
        let command = ExecCommand {
            args: requested.words,
            env: requested.env,
            user: requested.user,
            dir: requested.dir,
            terminal: requested.terminal.map(terminal_size),
            takes_input: requested.takes_input,
            is_detached: requested.detach,
            is_privileged: requested.privileged,
        };
        self.executor.command(task, command).await
    }

    async fn attach(&self, requested: pb::AttachTask) -> Result<RunningCommand, ExecError> {
        let task = parse_task_id(&requested.task_id)?;
        let terminal = requested.terminal.map(terminal_size);
        self.executor.require_engine()?.attach(task, terminal).await
    }

    async fn connect(&self, requested: pb::ConnectTask) -> Result<RunningCommand, ExecError> {
        let invalid = |_| ExecError::Rejected(format!("{} is not a port", requested.port));
        let port = u16::try_from(requested.port).map_err(invalid)?;
        let task = parse_task_id(&requested.task_id)?;
        self.executor.require_engine()?.dial(task, port).await
    }

    async fn forward(&self, requested: pb::EngineRequest) -> Result<RunningCommand, ExecError> {
        let task = match requested.task_id.as_str() {
            "" => None,
            id => Some(parse_task_id(id)?),
        };

        let headers = requested.headers.into_iter();
        let request = EngineRequest {
            method: requested.method,
            operation: requested.operation,
            query: requested.query,
            headers: headers.map(|header| (header.name, header.value)).collect(),
            api_minor: requested.api_minor,
        };
        self.executor.request(task, request).await
    }
}

async fn send_last_reply(
    last: Reply,
    replies: mpsc::Sender<ExecOutput>,
    mut inputs: Streaming<ExecInput>,
) -> Result<(), Status> {
    let _receiver_dropped = replies.send(to_message(last)).await;
    drop(replies);

    // Wait for the peer to close the stream. Dropping it first would discard data in flight.
    while inputs.message().await?.is_some() {}
    Ok(())
}

fn parse_task_id(text: &str) -> Result<TaskId, ExecError> {
    let refused = |_| ExecError::Rejected(format!("\"{text}\" is not the id of a task"));
    text.parse().map_err(refused)
}

fn engine_answer(status: u16, headers: Vec<(String, String)>) -> Reply {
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
    let RunningCommand { input, output: mut outputs } = running;

    let relay_input = async {
        while let Some(message) = inputs.message().await? {
            let message = match message.input {
                Some(Input::Data(data)) => CommandInput::Data(data),
                Some(Input::End(_)) => CommandInput::End,
                Some(Input::Size(size)) => CommandInput::Size(terminal_size(size)),
                _ => continue,
            };
            if input.send(message).await.is_err() {
                // The command has exited, and `relay_output` returns its status.
                return std::future::pending().await;
            }
        }
        Err(Status::cancelled(UNWANTED))
    };

    let relay_output = async {
        while let Some(chunk) = outputs.recv().await {
            let reply = match chunk {
                Ok(CommandOutput::Data(Output::Stdout, data)) => Reply::Stdout(data),
                Ok(CommandOutput::Data(Output::Stderr, data)) => Reply::Stderr(data),
                Ok(CommandOutput::Response(status, headers)) => engine_answer(status, headers),
                Ok(CommandOutput::InputAck) => Reply::Taken(true),
                Ok(CommandOutput::Exit(code)) => return Ok(Reply::ExitCode(code)),
                Err(error) => return Ok(Reply::Failure(error.to_string())),
            };
            let sent = replies.send(to_message(reply)).await;
            sent.map_err(|_| Status::cancelled("nobody reads the command any more"))?;
        }
        Ok(Reply::Failure("the command was lost".to_owned()))
    };

    tokio::select! {
        last_reply = relay_output => last_reply,
        cancelled = relay_input => cancelled,
    }
}

fn to_message(reply: Reply) -> ExecOutput {
    ExecOutput { output: Some(reply) }
}

fn terminal_size(size: pb::TerminalSize) -> TerminalSize {
    let saturate = |n: u32| u16::try_from(n).unwrap_or(u16::MAX);
    TerminalSize { rows: saturate(size.rows), columns: saturate(size.columns) }
}
