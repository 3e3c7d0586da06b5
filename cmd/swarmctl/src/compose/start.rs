//! `compose start`.

use std::time::{Duration, Instant};

use clap::Args;
use types::options::STOPPED_LABEL;
use types::task::SERVICE_STOPPED;
use wire::api::update_status::UpdateState;
use wire::api::{Service, ServiceSpec, Task, TaskState};

use super::lifecycle::{self, is_job, options_of};
use super::{ProjectArgs, replicas};
use crate::client::Client;
use crate::error::{CliError, Result};
use crate::out;
use crate::resolve::Named;
use crate::wait::{self, Target, WaitArgs};

/// Flags of `compose start`.
#[derive(Debug, Args)]
pub(super) struct StartArgs {
    /// Wait until the services are healthy, which is the default
    #[arg(long)]
    wait: bool,
    /// Stop waiting after this long, with exit code 3
    #[arg(long, value_name = "SECONDS")]
    wait_timeout: Option<u32>,
    /// Only these services and those that they depend on
    #[arg(value_name = "SERVICE")]
    services: Vec<String>,
}

/// How services are started.
#[derive(Default)]
pub(super) struct Start {
    /// The services whose tasks are replaced, or which run again if they are jobs.
    pub forced: Vec<String>,
    /// The limit for all waits together.
    pub timeout: Option<Duration>,
    pub dry_run: bool,
}

pub(super) async fn run(
    client: &Client,
    project: &ProjectArgs,
    args: &StartArgs,
    dry_run: bool,
) -> Result<()> {
    let deployed = project.deployed(client, &args.services).await?;
    let named = deployed.enabled(&args.services);
    if named.is_empty() || named.len() < args.services.len() {
        let missing = args.services.iter().find(|s| !deployed.services.contains_key(*s));
        let what = missing.map_or(format!("project {}", deployed.name), |s| format!("service {s}"));
        return Err(CliError::Failed(format!("{what} is not deployed")));
    }

    let stack_services = deploy::services(client, Some(&deployed.name)).await?;
    let is_named = |service: &Service| {
        !args.services.is_empty() && named.iter().any(|other| other.id == service.id)
    };
    let mut services = with_dependencies(named.clone(), &stack_services);
    services.retain(|service| is_named(service) || !is_cancelled_migration(service));

    let tasks = replicas::of(client, &services).await?;

    // Starting the whole project, or a dependent service, must not repeat a migration.
    let may_repeat = |service: &Service| {
        !is_job(service) || (is_named(service) && options_of(service).schedule.is_none())
    };
    let is_forced = |service: &&Service| {
        let mut service_tasks = tasks.iter().filter(|task| task.service_id == service.id);
        may_repeat(service) && service_tasks.any(has_exited)
    };
    let forced = services.iter().filter(is_forced);

    let timeout = args.wait_timeout.filter(|seconds| *seconds > 0);
    let start = Start {
        forced: forced.map(|service| service.id.clone()).collect(),
        timeout: timeout.map(|seconds| Duration::from_secs(seconds.into())),
        dry_run,
    };
    start.run(client, &services).await
}

/// Whether a rollback has stopped the service. A stop by hand leaves no rollback status.
fn is_cancelled_migration(service: &Service) -> bool {
    let options = options_of(service);
    let update = service.update_status.as_ref().map(|status| status.state());

    is_job(service)
        && options.schedule.is_none()
        && options.stopped.is_some()
        && matches!(update, Some(UpdateState::RollbackStarted | UpdateState::RollbackCompleted))
}

/// Whether the last task of a replica has ended by itself, so that only an update replaces it.
fn has_exited(task: &Task) -> bool {
    let ended = [TaskState::Complete, TaskState::Failed, TaskState::Rejected];
    ended.contains(&replicas::state(task)) && task.status.iter().all(|s| s.err != SERVICE_STOPPED)
}

/// Adds the services among `all` that `services` depend on, directly or not.
fn with_dependencies(mut services: Vec<Service>, all: &[Service]) -> Vec<Service> {
    let mut next = 0;
    while let Some(service) = services.get(next) {
        for dependency in options_of(service).depends_on {
            let is_it = |other: &&Service| other.name() == dependency.service;
            if !services.iter().any(|known| is_it(&known)) {
                services.extend(all.iter().find(is_it).cloned());
            }
        }
        next += 1;
    }
    services
}

impl Start {
    /// Starts the services that are stopped or forced, each once its dependencies run. Their
    /// monitor periods pass beside the later starts, and are awaited together at the end.
    pub(super) async fn run(&self, client: &Client, services: &[Service]) -> Result<()> {
        let began = Instant::now();
        let rest_of_timeout = || WaitArgs {
            timeout: self.timeout.map(|all| all.saturating_sub(began.elapsed())),
            ..WaitArgs::default()
        };

        let mut started = Vec::new();
        let mut dependencies = Vec::new();
        for layer in lifecycle::layers(services).into_iter().rev() {
            wait::converge(client, std::mem::take(&mut dependencies), &rest_of_timeout()).await?;

            for service in layer {
                if let Some(target) = self.start(client, service).await? {
                    dependencies.push(Target { is_monitored_later: true, ..target.clone() });
                    started.push(target);
                }
            }
        }
        wait::converge(client, started, &rest_of_timeout()).await
    }

    async fn start(&self, client: &Client, service: &Service) -> Result<Option<Target>> {
        let is_forced = self.forced.contains(&service.id);
        let verb = match options_of(service).stopped {
            Some(_) => "start",
            None if is_forced => "restart",
            None => return Ok(None),
        };
        if self.dry_run {
            out::note(&format!("would {verb} service {}", service.name()));
            return Ok(None);
        }

        let change = |spec: &mut ServiceSpec| {
            let labels = &mut spec.annotations.get_or_insert_default().labels;
            labels.remove(STOPPED_LABEL);
            spec.task.get_or_insert_default().force_update += u64::from(is_forced);
        };
        let updated = lifecycle::update(client, (verb, service), change).await?;
        out::note(&format!("{verb}ing service {}", service.name()));

        // A one-off command of a later image may have migrated the data since the last start.
        for consequence in &updated.consequences {
            out::note(&format!("warning: {consequence}"));
        }

        // A scheduled job runs when it is due, so there is nothing to wait for.
        let is_scheduled = options_of(service).schedule.is_some();
        Ok((!is_scheduled).then(|| Target::of(&updated.service)))
    }
}
