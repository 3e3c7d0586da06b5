//! `compose kill`: stops services without a grace period, or sends their tasks a signal.

use clap::Args;
use manager_client::node_engine;
use wire::api::{Service, Task, TaskState};
use wire::swarm::v1::EngineRequest;

use super::lifecycle::options_of;
use super::{LongSocketFlag, ProjectArgs, replicas, stop};
use crate::client::{Client, call};
use crate::error::{CliError, Result};
use crate::out;
use crate::out::inspect::combine_errors;
use crate::resolve::Named;

/// Flags of `compose kill`.
#[derive(Debug, Args)]
pub(super) struct KillArgs {
    /// Signal to send; any other than SIGKILL leaves the services running
    #[arg(short, long, value_name = "SIGNAL", default_value = "SIGKILL")]
    #[arg(value_parser = clap::builder::NonEmptyStringValueParser::new())]
    signal: String,
    #[command(flatten)]
    _socket: LongSocketFlag,
    /// Only these services
    #[arg(value_name = "SERVICE")]
    services: Vec<String>,
}

pub(super) async fn run(
    client: &Client,
    project: &ProjectArgs,
    args: &KillArgs,
    dry_run: bool,
) -> Result<()> {
    let services = project.deployed(client, &args.services).await?.enabled(&args.services);
    let signal = args.signal.to_uppercase();

    // Docker does not restart a container that was killed, but the cluster would replace its task.
    if ["SIGKILL", "KILL", "9"].contains(&signal.as_str()) {
        return kill(client, services, dry_run).await;
    }

    let mut errors = Vec::new();
    for service in &services {
        errors.extend(signal_tasks(client, service, &signal, dry_run).await?);
    }
    combine_errors(errors)
}

async fn kill(client: &Client, services: Vec<Service>, dry_run: bool) -> Result<()> {
    for service in &services {
        deploy::require_named_volumes(client, service).await?;
    }

    // A task that is already stopping keeps its grace period, so only a signal ends it sooner. That
    // fails if the task has just ended, or the user is not an admin.
    for service in services.iter().filter(|service| options_of(service).stopped.is_some()) {
        for error in signal_tasks(client, service, "SIGKILL", dry_run).await? {
            out::note_with_hints(&format!("warning: {error}"));
        }
    }

    stop::stop(client, services, Some(0), dry_run).await
}

/// Sends a signal to each task of a service that has a process, and returns the failures.
async fn signal_tasks(
    client: &Client,
    service: &Service,
    signal: &str,
    dry_run: bool,
) -> Result<Vec<CliError>> {
    let mut tasks = replicas::of(client, [service]).await?;
    tasks.retain(|task| matches!(replicas::state(task), TaskState::Starting | TaskState::Running));

    let mut errors = Vec::new();
    for task in &tasks {
        if dry_run {
            out::note(&format!("would send {signal} to {}", describe(service, task)));
        } else {
            errors.extend(send_signal(client, service, task, signal).await.err());
        }
    }
    Ok(errors)
}

fn describe(service: &Service, task: &Task) -> String {
    format!("task {:.12} of service {}", task.id, service.name())
}

async fn send_signal(client: &Client, service: &Service, task: &Task, signal: &str) -> Result<()> {
    let target = describe(service, task);
    let attempt = format!("send {signal} to {target}");
    let request = EngineRequest {
        task_id: task.id.clone(),
        query: form_urlencoded::Serializer::new(String::new())
            .append_pair("signal", signal)
            .finish(),
        ..node_engine::request("", "POST", "kill")
    };

    let response = call(&attempt, node_engine::send(client, request, None)).await?;
    if response.status >= 300 {
        return Err(CliError::Failed(format!("cannot {attempt}: {}", response.message())));
    }

    out::note(&format!("sent {signal} to {target}"));
    Ok(())
}
