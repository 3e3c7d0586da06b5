//! `compose exec`.

use clap::Args;
use wire::swarm::v1::ExecCommand;

use super::streams::StreamArgs;
use super::{ProjectArgs, replicas};
use crate::client::Client;
use crate::error::{CliError, Result};
use crate::exec::{self, terminal};

/// Flags of `compose exec`.
#[derive(Debug, Args)]
#[command(override_usage = "swarmctl compose exec [OPTIONS] SERVICE COMMAND [ARG]...")]
#[command(after_help = "The exit code is that of the command.")]
pub(super) struct ExecArgs {
    #[command(flatten)]
    streams: StreamArgs,
    /// Environment variable (may be repeated)
    #[arg(short, long, value_name = "KEY=VALUE")]
    env: Vec<String>,
    /// Replica to run the command in (default: the first that runs)
    #[arg(long, value_name = "N")]
    index: Option<u64>,
    /// Give the command all capabilities (for admins only)
    #[arg(long)]
    privileged: bool,
    /// User, or user and group (format: <name|uid>[:<group|gid>])
    #[arg(short, long, value_name = "USER")]
    user: Option<String>,
    /// Working directory of the command
    #[arg(short, long, value_name = "DIR")]
    workdir: Option<String>,
    /// Service, followed by the command and its arguments
    // A single argument, because clap would parse flags between two.
    #[arg(required = true, num_args = 2.., trailing_var_arg = true, value_name = "SERVICE")]
    service_and_command: Vec<String>,
}

pub(super) async fn run(client: &Client, project: &ProjectArgs, args: &ExecArgs) -> Result<()> {
    let [service, words @ ..] = &args.service_and_command[..] else {
        return Ok(());
    };

    let deployed = project.deployed(client, std::slice::from_ref(service)).await?;
    let tasks = replicas::select(client, deployed.services.get(service), args.index).await?;

    // A running task with an error comes last, because its node may be down.
    let running = tasks.into_iter().filter(replicas::runs);
    let first = running.min_by_key(|task| task.status.iter().any(|status| !status.err.is_empty()));
    let Some(task) = first else {
        let replica = args.index.map(|index| format!("replica {index} of ")).unwrap_or_default();
        return Err(CliError::Failed(format!("{replica}service {service} is not running")));
    };

    let command = ExecCommand {
        task_id: task.id,
        words: words.to_vec(),
        env: args.env.iter().filter_map(|text| exec::variable(text)).collect(),
        user: args.user.clone().unwrap_or_default(),
        dir: args.workdir.clone().unwrap_or_default(),
        terminal: args.streams.has_terminal().then(terminal::size),
        takes_input: args.streams.takes_input(),
        detach: args.streams.detach,
        privileged: args.privileged,
    };
    exec::run_command(client, service, command).await
}
