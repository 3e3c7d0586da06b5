//! `compose up`.

use std::time::Duration;

use clap::Args;
use compose::{Dialect, Host, Pull, Stack};
use deploy::{Options, Plan};

use super::build::{self, Builds};
use super::{ProjectArgs, report};
use crate::client::Client;
use crate::error::Result;
use crate::out;
use crate::resolve::Named;
use crate::service::logs::ProjectLogsArgs;
use crate::wait::WaitArgs;

/// Flags of `compose up`.
#[derive(Debug, Args)]
pub(super) struct UpArgs {
    /// Return when the services run, instead of following their output
    #[arg(short, long)]
    detach: bool,
    /// The same as --detach, which also waits until the services are healthy
    #[arg(long)]
    wait: bool,
    /// Stop waiting after this long, with exit code 3
    #[arg(long, value_name = "SECONDS")]
    wait_timeout: Option<u32>,
    /// Return as soon as the cluster has accepted all changes
    #[arg(long, conflicts_with = "wait")]
    no_wait: bool,
    /// Remove services of the project that the files do not declare
    #[arg(long)]
    remove_orphans: bool,
    /// Replace tasks even if their service has not changed
    #[arg(long)]
    force_recreate: bool,
    /// Do not deploy the services that the named ones depend on
    #[arg(long)]
    no_deps: bool,
    /// When tags are resolved to digests (default: as pull_policy says, or missing)
    #[arg(long, value_name = "WHEN", value_parser = ["always", "missing", "never", "policy"])]
    pull: Option<String>,
    /// Set the number of replicas of a service (may be repeated)
    #[arg(long, value_name = "SERVICE=N", value_parser = scale)]
    scale: Vec<(String, u64)>,
    /// Send the registry credentials of this user to the nodes
    #[arg(long)]
    with_registry_auth: bool,
    /// Do not show progress
    #[arg(long)]
    quiet_pull: bool,
    /// Build and push the images of all services with a build section, not only missing ones
    #[arg(long)]
    build: bool,
    /// Do not build an image, even if it is missing
    #[arg(long, conflicts_with = "build")]
    no_build: bool,
    /// Only these services and those that they depend on
    #[arg(value_name = "SERVICE")]
    services: Vec<String>,
}

fn scale(text: &str) -> Result<(String, u64), &'static str> {
    let pair = text.split_once('=');
    let pair = pair.and_then(|(name, count)| Some((name.to_owned(), count.parse().ok()?)));
    pair.ok_or("expected SERVICE=N such as web=3")
}

pub(super) async fn run(
    client: Result<Client>,
    project: &ProjectArgs,
    args: &UpArgs,
    dry_run: bool,
) -> Result<()> {
    let mut stack = read(project, args)?;
    let builds = Builds::new(args.build, args.no_build, args.with_registry_auth);
    let options = Options {
        dialect: Dialect::Compose,
        prune: args.remove_orphans,
        pull: match args.pull.as_deref() {
            Some("always") => Some(Pull::Always),
            Some("missing") => Some(Pull::Changed),
            Some("never") => Some(Pull::Never),
            _ => None,
        },
        with_registry_auth: args.with_registry_auth,
        force: args.force_recreate,
    };
    if dry_run {
        Box::pin(build::preview(client.as_ref().ok(), &mut stack, builds)).await?;
        let plan = Plan::preview(client.as_ref(), stack, options).await?;
        warn_of_orphans(&plan, args);
        let lines = plan.diff(client.as_ref().ok()).await?;
        return lines
            .iter()
            .try_for_each(|line| out::print(&out::escape::line(line)));
    }
    let client = client?;
    Box::pin(build::run(&client, &stack, builds)).await?;
    let attached = stack.services.iter().filter(|service| service.is_attached);
    let attached: Vec<_> = attached.map(|service| service.name.clone()).collect();
    let (name, began) = (stack.name.clone(), out::human::now());
    let plan = Plan::prepare(&client, stack, options).await?;
    warn_of_orphans(&plan, args);
    let wait = WaitArgs {
        detach: args.no_wait,
        timeout: args
            .wait_timeout
            .filter(|s| *s > 0)
            .map(|s| Duration::from_secs(s.into())),
        quiet: args.quiet_pull,
    };
    plan.apply(&client, &wait).await?;
    if args.detach || args.wait || args.no_wait || attached.is_empty() {
        return Ok(());
    }
    let mut services = deploy::services(&client, Some(&name)).await?;
    services.retain(|service| attached.iter().any(|name| name == service.name()));
    let ids = services.into_iter().map(|service| service.id).collect();
    out::note("following the output; Ctrl+C leaves the services running");
    let logs = ProjectLogsArgs::following(began);
    tokio::select! {
        ended = Box::pin(logs.run(&client, ids)) => ended,
        _ = tokio::signal::ctrl_c() => Ok(()),
    }
}

fn read(project: &ProjectArgs, args: &UpArgs) -> Result<Stack> {
    let host = Host::current();
    let mut project = project.load(&host, &args.services, args.no_deps)?;
    for (service, replicas) in &args.scale {
        project.scale(service, *replicas).map_err(report::error)?;
    }
    report::unset(&project, "");
    report::stack(&project, &host)
}

fn warn_of_orphans(plan: &Plan, args: &UpArgs) {
    let orphans: Vec<_> = plan.orphans().map(String::as_str).collect();
    if !orphans.is_empty() && !args.remove_orphans {
        out::note(&format!(
            "warning: the files do not declare {}",
            orphans.join(", ")
        ));
        out::note("hint: remove such services with --remove-orphans");
    }
}
