//! `compose rm`: removes stopped services, and keeps their networks and named volumes.

use clap::Args;
use wire::api::{Service, Task, TaskState};

use super::lifecycle::{is_job, options_of};
use super::volumes::{self, Scope};
use super::{LongSocketFlag, ProjectArgs, replicas};
use crate::client::Client;
use crate::error::Result;
use crate::resolve::Named;
use crate::wait::WaitArgs;
use crate::{confirm, out, volume};

/// Flags of `compose rm`.
#[derive(Debug, Args)]
pub(super) struct RmArgs {
    /// Do not ask
    #[arg(short, long)]
    force: bool,
    /// Also stop and remove services that run
    #[arg(short, long)]
    stop: bool,
    /// Also delete the anonymous volumes of the services, and those that their images declare
    #[arg(short, long)]
    volumes: bool,
    #[command(flatten)]
    _socket: LongSocketFlag,
    /// Only these services
    #[arg(value_name = "SERVICE")]
    services: Vec<String>,
}

pub(super) async fn run(
    client: &Client,
    project: &ProjectArgs,
    args: &RmArgs,
    dry_run: bool,
) -> Result<()> {
    let mut deployed = project.deployed(client, &args.services).await?;
    let mut services = deployed.enabled(&args.services);
    let tasks = replicas::of(client, &services).await?;

    // Other services may depend on a job that has ended, so it goes only if it is named.
    let are_named = !args.services.is_empty();
    services.retain(|service| {
        let is_one_time_job = is_job(service) && options_of(service).schedule.is_none();
        args.stop
            || (options_of(service).stopped.is_some() && !is_one_time_job)
            || (are_named && has_ended(service, &tasks))
    });
    if services.is_empty() {
        out::note("no service is stopped");
        return Ok(());
    }

    // A volume without a name is deleted with its container.
    if !args.volumes {
        for service in &services {
            deploy::require_named_volumes(client, service).await?;
        }
    }

    let names: Vec<_> = services.iter().map(|service| service.name().to_owned()).collect();
    let volumes: Vec<_> = if args.volumes {
        deployed.services.retain(|_, service| services.contains(service));
        let owners: Vec<_> = deployed.services.keys().map(String::as_str).collect();
        let found =
            volumes::to_delete(client, &deployed, &owners, &names, Scope::Anonymous).await?;
        found.into_iter().map(|volume| volume.name).collect()
    } else {
        Vec::new()
    };

    let mut objects: Vec<_> = names.iter().map(|name| format!("service {name}")).collect();
    objects.extend(volumes.iter().map(|name| format!("volume {name}")));
    if dry_run {
        return objects.iter().try_for_each(|object| out::print(&format!("- {object}")));
    }
    if !args.force && !confirm::ask(&format!("Remove {}?", objects.join(", "))) {
        out::note("nothing was changed; --force does not ask");
        return Ok(());
    }

    deploy::remove_in_order(client, &services, &WaitArgs::default()).await?;
    volume::rm::from_all_nodes(client, volumes).await
}

/// Whether a service has no task, and neither a schedule nor a request would start one.
fn has_ended(service: &Service, tasks: &[Task]) -> bool {
    let options = options_of(service);
    let has_task = tasks
        .iter()
        .any(|task| task.service_id == service.id && replicas::state(task) <= TaskState::Running);
    !has_task && options.schedule.is_none() && options.autoscale.is_none()
}
