//! `compose stop`.

use clap::Args;
use types::options::STOPPED_LABEL;
use wire::api::{Service, ServiceSpec, TaskState};

use super::lifecycle::{self, is_job, options_of};
use super::{ProjectArgs, replicas};
use crate::client::Client;
use crate::error::Result;
use crate::out;
use crate::resolve::Named;
use crate::wait::{WaitArgs, removal};

/// Flags of `compose stop`.
#[derive(Debug, Args)]
pub(super) struct StopArgs {
    /// Kill tasks after this long (default: their stop_grace_period)
    #[arg(short, long, value_name = "SECONDS")]
    timeout: Option<u32>,
    /// Only these services
    #[arg(value_name = "SERVICE")]
    services: Vec<String>,
}

pub(super) async fn run(
    client: &Client,
    project: &ProjectArgs,
    args: &StopArgs,
    dry_run: bool,
) -> Result<()> {
    let services = project.deployed(client, &args.services).await?;
    let services = services.enabled(&args.services);
    for service in &services {
        deploy::require_named_volumes(client, service).await?;
    }
    stop(client, services, args.timeout, dry_run).await
}

/// Stops services, each before those that it depends on, and waits until their tasks have ended.
pub(super) async fn stop(
    client: &Client,
    mut services: Vec<Service>,
    timeout: Option<u32>,
    dry_run: bool,
) -> Result<()> {
    let tasks = replicas::of(client, &services).await?;
    // A job that has finished has nothing to stop, and the next deploy must run it again.
    services.retain(|service| {
        let mut service_tasks = tasks.iter().filter(|task| task.service_id == service.id);
        let is_active = service_tasks.any(|task| replicas::state(task) <= TaskState::Running);
        !is_job(service) || options_of(service).schedule.is_some() || is_active
    });

    // The label's value is the time after which tasks are killed, or `true` for their own setting.
    let value =
        timeout.map_or("true".to_owned(), |seconds| format!("{}ms", u64::from(seconds) * 1000));
    let mark_stopped = |spec: &mut ServiceSpec| {
        let labels = &mut spec.annotations.get_or_insert_default().labels;
        labels.insert(STOPPED_LABEL.to_owned(), value.clone());
    };

    for layer in lifecycle::layers(&services) {
        let running: Vec<_> =
            layer.iter().filter(|service| options_of(service).stopped.is_none()).collect();
        if dry_run {
            for service in &running {
                out::note(&format!("would stop service {}", service.name()));
            }
            continue;
        }

        for service in &running {
            lifecycle::update(client, ("stop", service), &mark_stopped).await?;
        }

        let tasks = removal::Tasks::OfServices(layer.iter().map(|s| s.id.clone()).collect());
        removal::wait_until_stopped(client, &tasks, "stopping", &WaitArgs::default()).await?;
        for service in running {
            out::note(&format!("stopped service {}", service.name()));
        }
    }
    Ok(())
}
