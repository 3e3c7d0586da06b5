//! `exec TASK COMMAND`: runs a command in a task on any node.

mod channel;
mod stdio;
mod streams;
pub(crate) mod terminal;

use std::io::IsTerminal;

use clap::Args;
use wire::api;
use wire::swarm::v1::ExecCommand;
use wire::swarm::v1::exec_input::Input;

pub(crate) use self::channel::Channel;
pub(crate) use self::stdio::Stdio;
use crate::client::Client;
use crate::error::{CliError, Result};
use crate::list;
use crate::resolve::{self, Named, ServiceOrTask};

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
        ..ExecCommand::default()
    };
    run_command(client, target, command).await
}

/// Runs a command in the task that `target` describes, and forwards its streams until it exits.
pub(crate) async fn run_command(client: &Client, target: &str, command: ExecCommand) -> Result<()> {
    let program = command.words.first().map_or("", String::as_str);
    let attempt = format!("run {program} in {target}");
    let takes_input = command.takes_input;
    let tty = command.terminal.is_some();
    let mut channel = Channel::open(client, attempt, Input::Command(command)).await?;
    let mut stdio = Stdio::start(takes_input, tty)?;
    let mut signals = terminal::signals()?;
    let ended = tokio::select! {
        ended = stdio.relay(&mut channel) => ended,
        // Exit immediately, without flushing output to a slow reader.
        signal = signals.recv() => return Err(CliError::Ended(128 + signal.unwrap_or_default())),
    };
    stdio.finish()?;
    match ended? {
        None | Some(0) => Ok(()),
        Some(code) => Err(CliError::Ended(code)),
    }
}

/// Resolves a task, or picks a running task of a service.
pub(crate) async fn task(client: &Client, wanted: &str) -> Result<api::Task> {
    let service = match resolve::service_or_task(client, wanted).await? {
        ServiceOrTask::Task(task) => return Ok(*task),
        ServiceOrTask::Service(service) => service,
    };
    let rank_if_running = |task: &api::Task| {
        let status = task.status.as_ref()?;
        let runs = status.state() == api::TaskState::Running;
        // A running task with an error comes last, because its node may be down.
        let rank = (!status.err.is_empty(), task.slot);
        (runs && task.desired_state() <= api::TaskState::Complete).then_some(rank)
    };
    let running = list::first_task(client, &service.id, rank_if_running).await?;
    running.ok_or_else(|| {
        let name = service.name();
        CliError::Failed(format!(
            "service {name} has no task that runs (`swarmctl service ps {name}` shows why)"
        ))
    })
}

/// Completes a variable without a value from the local environment.
pub(crate) fn variable(text: &str) -> Option<String> {
    if text.contains('=') {
        Some(text.to_owned())
    } else {
        Some(format!("{text}={}", std::env::var(text).ok()?))
    }
}
