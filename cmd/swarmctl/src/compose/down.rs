//! `compose down`.

use std::io::{IsTerminal, stderr, stdin};

use clap::Args;
use deploy::release::with_lease;
use wire::api;
use wire::swarm::v1::LocalVolume;

use super::{Deployed, ProjectArgs, stop, volumes};
use crate::client::Client;
use crate::error::{CliError, Result};
use crate::resolve::Named;
use crate::wait::WaitArgs;
use crate::{out, volume};

/// Flags of `compose down`.
#[derive(Debug, Args)]
pub(super) struct DownArgs {
    /// Also remove services of the project that the files do not declare
    #[arg(long)]
    remove_orphans: bool,
    /// Kill tasks after this long (default: their stop_grace_period)
    #[arg(short, long, value_name = "SECONDS")]
    timeout: Option<u32>,
    /// Also delete the named and anonymous volumes of the services, on all nodes
    #[arg(short, long)]
    volumes: bool,
    /// Do not ask before deleting volumes of a remote cluster that cannot be undeleted
    #[arg(short, long)]
    yes: bool,
    /// Only these services
    #[arg(value_name = "SERVICE")]
    services: Vec<String>,
}

impl DownArgs {
    /// Whether the command names no service.
    pub(super) fn is_for_all(&self) -> bool {
        self.services.is_empty()
    }
}

pub(super) async fn run(
    client: &Client,
    project: &ProjectArgs,
    args: &DownArgs,
    dry_run: bool,
) -> Result<()> {
    let identified = project.identify(client).await?;
    let name = identified.name.clone();

    // The services are listed only after the earlier deploys have ended.
    let removal = Box::pin(async {
        let deployed = identified.fetch(client, &args.services).await?;
        take_down(client, deployed, args, dry_run).await
    });
    if dry_run { removal.await } else { with_lease(client, (&name, None), removal).await }
}

async fn take_down(
    client: &Client,
    deployed: Deployed,
    args: &DownArgs,
    dry_run: bool,
) -> Result<()> {
    let (removed, kept): (Vec<_>, Vec<_>) =
        deployed.services.iter().partition(|(name, _)| is_removed(&deployed, name, args));
    let mut services: Vec<_> = removed.iter().map(|(_, service)| (*service).clone()).collect();

    // The jobs of one-off commands go with their service, or with the whole project.
    for (origin, job) in deploy::one_offs(client, &deployed.name).await? {
        let is_named = |name: &String| deployed.full_name(name) == origin;
        if args.services.is_empty() || args.services.iter().any(is_named) {
            services.push(job);
        }
    }

    let removed: Vec<_> = services.iter().map(|service| service.name().to_owned()).collect();
    let kept: Vec<_> = kept.iter().map(|(name, _)| name.as_str()).collect();
    let found = if args.volumes {
        let owners = owners(&deployed, args);
        volumes::to_delete(client, &deployed, &owners, &removed, volumes::Scope::All).await?
    } else {
        Vec::new()
    };
    let volumes: Vec<_> = found.iter().map(|volume| volume.name.clone()).collect();

    if dry_run {
        let services = removed.iter().map(|name| format!("- service {name}"));
        let volumes = volumes.iter().map(|name| format!("- volume {name}"));
        return services.chain(volumes).try_for_each(|line| out::print(&line));
    }

    if !args.yes {
        confirm_deletion(client, &deployed.name, &found)?;
    }

    if args.timeout.is_some() {
        stop::stop(client, services.clone(), args.timeout, false).await?;
    }

    match remove(client, &deployed.name, (&services, &kept), args).await {
        Err(CliError::NoSuch { kind: "stack", .. }) if volumes.is_empty() => {
            let project = &deployed.name;
            out::note(&format!("warning: project {project} has nothing to remove"));
        }
        Err(CliError::NoSuch { kind: "stack", .. }) => {}
        result => result?,
    }
    volume::rm::from_all_nodes(client, volumes).await
}

/// Asks a person before the data of another machine is deleted for good, because the same command
/// is routine in development. A script is never asked.
fn confirm_deletion(client: &Client, project: &str, volumes: &[LocalVolume]) -> Result<()> {
    let Some(url) = client.remote_url() else { return Ok(()) };
    let is_final = |volume: &&LocalVolume| volume.locations.iter().any(|at| !at.can_undo_removal);
    let volumes: Vec<_> = volumes.iter().filter(is_final).map(|volume| &volume.name).collect();
    if volumes.is_empty() || !stdin().is_terminal() || !stderr().is_terminal() {
        return Ok(());
    }

    out::note(&format!("This deletes the data of project {project} in the cluster at {url}:"));
    for volume in volumes {
        out::note(&format!("  volume {volume}"));
    }
    if crate::confirm::ask("Remove the services, and delete these volumes?") {
        Ok(())
    } else {
        Err(CliError::Failed("nothing was changed; --yes does not ask".to_owned()))
    }
}

/// Removes the services in `removed`. If the whole project is being removed, also removes its
/// networks, secrets and configs.
async fn remove(
    client: &Client,
    project: &str,
    (removed, kept): (&[api::Service], &[&str]),
    args: &DownArgs,
) -> Result<()> {
    let wait = WaitArgs::default();
    if args.services.is_empty() && kept.is_empty() {
        // `pull`, `down` and `up` is a common way to upgrade, so the pull must outlive the project.
        let pulled = deploy::pulls::pending(client, project).await?;
        deploy::remove(client, project, &wait).await?;
        if pulled.is_empty() || args.volumes {
            return Ok(());
        }
        return deploy::pulls::edit(client, project, |pending| pending.extend(pulled)).await;
    }
    deploy::remove_in_order(client, removed, &wait).await?;
    if !kept.is_empty() {
        out::note(&format!(
            "warning: networks, secrets and configs are kept for {}",
            kept.join(", ")
        ));
        out::note("hint: remove these services with --profile or --remove-orphans");
    }
    Ok(())
}

/// The services whose volumes are deleted, whether or not they are still deployed.
fn owners<'a>(deployed: &'a Deployed, args: &'a DownArgs) -> Vec<&'a str> {
    match &deployed.project {
        _ if !args.services.is_empty() => args.services.iter().map(String::as_str).collect(),
        Some(project) => project.services().collect(),
        None => deployed.services.keys().map(String::as_str).collect(),
    }
}

fn is_removed(deployed: &Deployed, name: &str, args: &DownArgs) -> bool {
    let Some(project) = deployed.project.as_ref().filter(|_| args.services.is_empty()) else {
        return true;
    };
    let is_orphan = !project.service_names().values().any(|known| known == name);
    project.services().any(|enabled| enabled == name) || (is_orphan && args.remove_orphans)
}
