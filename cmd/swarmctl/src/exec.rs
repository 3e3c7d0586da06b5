//! `exec TASK COMMAND`: runs a command in a task on any node.

mod streams;
mod terminal;

use std::io::IsTerminal;

use clap::Args;
use tokio::sync::mpsc;
use tokio_stream::wrappers::ReceiverStream;
use wire::api;
use wire::swarm::v1::exec_input::Input;
use wire::swarm::v1::exec_output::Output;
use wire::swarm::v1::{ExecCommand, ExecInput};

use self::streams::{OutputStream, OutputWriter, StdinForwarder};
use self::terminal::RawMode;
use crate::client::{Client, call, map_transport_error};
use crate::error::{CliError, Result};
use crate::list;
use crate::resolve::{self, Named, ServiceOrTask};

/// The capacity of the queue of outgoing messages.
const QUEUE: usize = 32;

/// Flags of `exec`.
#[derive(Debug, Args)]
#[command(override_usage = "swarmctl exec [OPTIONS] TASK|SERVICE COMMAND [ARG]...")]
#[command(after_help = "The exit code is that of the command.")]
pub(crate) struct ExecArgs {
    /// Forward standard input to the command
    #[arg(short, long)]
    interactive: bool,
    /// Allocate a terminal
    #[arg(short, long)]
    tty: bool,
    /// User, or user and group (format: <name|uid>[:<group|gid>])
    #[arg(short, long, value_name = "USER")]
    user: Option<String>,
    /// Working directory of the command
    #[arg(short, long, value_name = "DIR")]
    workdir: Option<String>,
    /// Environment variable (may be repeated)
    #[arg(short, long, value_name = "KEY=VALUE")]
    env: Vec<String>,
    /// Task ID, SERVICE.SLOT or a service (any of its tasks), followed by the command and its
    /// arguments
    // A single argument, because clap would parse flags between two.
    #[arg(required = true, num_args = 2.., trailing_var_arg = true, value_name = "TASK")]
    target_and_command: Vec<String>,
}

/// Runs the command and forwards its streams until it exits.
///
/// # Errors
/// Fails if the command cannot be started or exits with a nonzero code.
pub(crate) async fn run(client: &Client, args: &ExecArgs) -> Result<()> {
    if args.tty && args.interactive && !std::io::stdin().is_terminal() {
        let text = "--tty: standard input is not a terminal; omit the flag";
        return Err(CliError::Usage(text.into()));
    }
    let [target, words @ ..] = &args.target_and_command[..] else {
        return Ok(());
    };
    let task = task(client, target).await?;
    let command = ExecCommand {
        task_id: task.id,
        words: words.to_vec(),
        env: args.env.iter().filter_map(|text| variable(text)).collect(),
        user: args.user.clone().unwrap_or_default(),
        dir: args.workdir.clone().unwrap_or_default(),
        terminal: args.tty.then(terminal::size),
        takes_input: args.interactive,
    };
    let (sender, inputs) = mpsc::channel(QUEUE);
    let _never_full = sender.try_send(input(Input::Command(command)));
    let attempt = format!("run {} in {target}", words[0]);
    let mut exec = client.exec();
    let mut outputs = call(&attempt, exec.run(ReceiverStream::new(inputs))).await?;
    let _raw = (args.tty && args.interactive)
        .then(RawMode::start)
        .transpose()?;
    let forwarder = args
        .interactive
        .then(|| StdinForwarder::start(sender.clone()));
    let _sizes = args.tty.then(|| terminal::follow_size(sender.clone()));
    let writer = OutputWriter::start();
    let mut signals = terminal::signals()?;
    let ended = loop {
        let message = tokio::select! {
            message = outputs.message() => message,
            // Exit immediately, without flushing output to a slow reader.
            signal = signals.recv() => {
                return Err(CliError::Ended(128 + signal.unwrap_or_default()));
            }
        };
        let output = match message {
            Ok(message) => message.and_then(|message| message.output),
            Err(status) => break Err(CliError::call(&attempt, &map_transport_error(status))),
        };
        let is_open = match output {
            Some(Output::Stdout(data)) => writer.write(OutputStream::Stdout, data).await,
            Some(Output::Stderr(data)) => writer.write(OutputStream::Stderr, data).await,
            Some(Output::Taken(_)) => {
                forwarder.iter().for_each(StdinForwarder::acknowledge);
                true
            }
            Some(Output::ExitCode(0)) => break Ok(()),
            Some(Output::ExitCode(code)) => break Err(CliError::Ended(code)),
            Some(Output::Failure(why)) => {
                break Err(CliError::Failed(format!("cannot {attempt}: {why}")));
            }
            Some(Output::OfferId(_) | Output::Answer(_) | Output::Examination(_)) | None => {
                let text = format!("cannot {attempt}: the node said no more");
                break Err(CliError::Failed(text));
            }
        };
        if !is_open {
            break Ok(());
        }
    };
    writer.finish()?;
    ended
}

/// Resolves a task, or picks a running task of a service.
async fn task(client: &Client, wanted: &str) -> Result<api::Task> {
    let service = match resolve::service_or_task(client, wanted).await? {
        ServiceOrTask::Task(task) => return Ok(*task),
        ServiceOrTask::Service(service) => service,
    };
    let slot_if_running = |task: &api::Task| {
        let runs = task.status.as_ref()?.state() == api::TaskState::Running;
        (runs && task.desired_state() <= api::TaskState::Complete).then_some(task.slot)
    };
    let running = list::first_task(client, &service.id, slot_if_running).await?;
    running.ok_or_else(|| {
        let name = service.name();
        CliError::Failed(format!(
            "service {name} has no task that runs (`swarmctl service ps {name}` shows why)"
        ))
    })
}

/// Completes a variable without a value from the local environment.
fn variable(text: &str) -> Option<String> {
    match text.contains('=') {
        true => Some(text.to_owned()),
        false => Some(format!("{text}={}", std::env::var(text).ok()?)),
    }
}

fn input(input: Input) -> ExecInput {
    ExecInput { input: Some(input) }
}
