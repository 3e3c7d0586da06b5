//! `compose down`.

use clap::Args;
use manager_client::service;

use super::{Deployed, ProjectArgs};
use crate::client::Client;
use crate::error::{CliError, Result};
use crate::out;
use crate::resolve::Named;
use crate::wait::WaitArgs;

/// Flags of `compose down`.
#[derive(Debug, Args)]
pub(super) struct DownArgs {
    /// Also remove services of the project that the files do not declare
    #[arg(long)]
    remove_orphans: bool,
    #[arg(short, long, hide = true)]
    volumes: bool,
    /// Only these services
    #[arg(value_name = "SERVICE")]
    services: Vec<String>,
}

pub(super) async fn run(
    client: &Client,
    project: &ProjectArgs,
    args: &DownArgs,
    dry_run: bool,
) -> Result<()> {
    if args.volumes {
        return Err(CliError::Usage(
            "--volumes is not supported; nothing was removed\nhint: run the command without it, \
             then remove the volumes with `swarmctl volume rm`"
                .into(),
        ));
    }
    let deployed = project.deployed(client, &args.services).await?;
    let (removed, kept): (Vec<_>, Vec<_>) = deployed
        .services
        .iter()
        .partition(|(name, _)| is_removed(&deployed, name, args));
    let removed: Vec<_> = removed
        .iter()
        .map(|(_, service)| service.name().to_owned())
        .collect();
    if dry_run {
        return removed
            .iter()
            .try_for_each(|name| out::print(&format!("- service {name}")));
    }
    let wait = WaitArgs::default();
    if args.services.is_empty() && kept.is_empty() {
        return match deploy::remove(client, &deployed.name, &wait).await {
            Err(CliError::NoSuch { kind: "stack", .. }) => {
                out::note(&format!(
                    "warning: project {} has nothing to remove",
                    deployed.name
                ));
                Ok(())
            }
            removed => removed,
        };
    }
    service::remove_all(client, &removed, &wait).await?;
    if !kept.is_empty() {
        let names: Vec<_> = kept.iter().map(|(name, _)| name.as_str()).collect();
        out::note(&format!(
            "warning: networks, secrets and configs are kept for {}",
            names.join(", ")
        ));
        out::note("hint: remove these services with --profile or --remove-orphans");
    }
    Ok(())
}

fn is_removed(deployed: &Deployed, name: &str, args: &DownArgs) -> bool {
    let Some(project) = deployed
        .project
        .as_ref()
        .filter(|_| args.services.is_empty())
    else {
        return true;
    };
    let is_orphan = !project.service_names().values().any(|known| known == name);
    project.services().any(|enabled| enabled == name) || (is_orphan && args.remove_orphans)
}
