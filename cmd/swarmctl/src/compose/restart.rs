//! `compose restart`.

use clap::Args;
use compose::{Host, Project, Stack};
use wire::api::Service;

use super::lifecycle::{is_job, options_of};
use super::start::Start;
use super::{ProjectArgs, report, stop, up};
use crate::client::Client;
use crate::error::Result;
use crate::member_sets::{MemberArgs, Scope};
use crate::out;
use crate::resolve::Named;

/// Flags of `compose restart`.
#[derive(Debug, Args)]
pub(super) struct RestartArgs {
    /// Do not restart the services that depend on the named ones with "restart: true"
    #[arg(long)]
    no_deps: bool,
    /// Stop all tasks at once, and kill them after this long (default: a rolling update)
    #[arg(short, long, value_name = "SECONDS")]
    timeout: Option<u32>,
    #[command(flatten)]
    members: MemberArgs,
    /// Only these services
    #[arg(value_name = "SERVICE")]
    services: Vec<String>,
}

pub(super) async fn run(
    client: &Client,
    project: &ProjectArgs,
    args: &RestartArgs,
    dry_run: bool,
) -> Result<()> {
    let mut deployed = project.deployed(client, &[]).await?;
    deployed.require(&args.services)?;

    // Add the services that restart with a wanted one, transitively. The list is its own queue.
    let mut wanted = args.services.clone();
    let mut next = 0;
    while !args.no_deps
        && let Some(files) = &deployed.project
        && let Some(name) = wanted.get(next)
    {
        let mut dependents = files.restarted_with(name);
        dependents.retain(|dependent| !wanted.contains(dependent));
        wanted.extend(dependents);
        next += 1;
    }

    // A job runs again only if it is named, and a scheduled one only when it is due.
    deployed.services.retain(|name, service| {
        !is_job(service) || (args.services.contains(name) && options_of(service).schedule.is_none())
    });
    let mut services = deployed.enabled(&wanted);
    for service in &services {
        deploy::require_named_volumes(client, service).await?;
    }

    if let Some(files) = &mut deployed.project {
        // A restart needs no file of the project, so one that cannot be read must not prevent it.
        let _only_a_warning = warn_of_edits(client, files, &services).await;
    }

    if args.timeout.is_some() && !dry_run {
        // The members of a set are still restarted in turn.
        let mut at_once = services.clone();
        at_once.retain(|one| options_of(one).members.is_none() || args.members.ignore_members);
        stop::stop(client, at_once, args.timeout, dry_run).await?;
        let stopped = deploy::services(client, Some(&deployed.name)).await?;
        let is_selected = |id: &String| services.iter().any(|service| service.id == *id);
        services = stopped.into_iter().filter(|s| is_selected(&s.id)).collect();
    }

    if !dry_run {
        for service in &services {
            args.members.give(client, Scope::Service, &service.id).await?;
        }
    }

    let start = Start {
        forced: services.iter().map(|service| service.id.clone()).collect(),
        dry_run,
        ..Start::default()
    };
    start.run(client, &services).await
}

async fn warn_of_edits(client: &Client, project: &mut Project, services: &[Service]) -> Result<()> {
    up::set_deployed(client, project).await?;
    let stack = Stack::of(project, &Host::current()).map_err(report::error)?;

    for service in services {
        if deploy::has_edited_files(client, &stack, service).await? {
            out::note_with_hints(&format!(
                "warning: files that service {} mounts have changed, but a restart keeps their \
                 old content\nhint: deploy the project to send them",
                service.name()
            ));
        }
    }
    Ok(())
}
