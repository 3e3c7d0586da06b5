//! `swarmctl import`: reads a running Docker swarm through its Engine API, and creates the same
//! objects in this cluster.
//!
//! Existing objects are never changed, so a second run creates only what is missing.
//!
//! | Module | Purpose |
//! |---|---|
//! | `source` | reads the swarm |
//! | `convert` | converts its objects to specs, and notes the differences (pure) |
//! | `plan` | decides what happens to each object (pure) |
//! | `secrets` | reads the values of secrets, which the API does not return |
//! | `target` | finds existing objects, and creates the others |
//! | `nodes` | imports node labels |

mod convert;
mod data;
mod nodes;
mod plan;
mod secrets;
mod source;
mod target;
#[cfg(test)]
mod tests;

use std::path::PathBuf;

use manager_client::check::check;
use manager_client::client::Client;
use manager_client::error::{CliError, Result};
use manager_client::{out, registry, resolve};
use wire::swarm::v1::proposed_change::Change;

use crate::plan::{Plan, Verdict};
use crate::secrets::Secrets;
use crate::source::Source;
use crate::target::Target;

/// Flags of `import`.
#[derive(Debug, Default, clap::Args)]
#[command(after_help = "Existing objects are never changed, so you can repeat the command. \
    The exit code is 1 if something cannot be imported; the rest is still imported.")]
pub struct ImportArgs {
    /// Docker socket of a swarm manager
    #[arg(long, value_name = "ADDRESS", value_parser = source::socket)]
    #[arg(default_value = "unix:///var/run/docker.sock")]
    from: PathBuf,
    /// Preview what can and cannot be imported, without changing anything
    #[arg(long)]
    dry_run: bool,
    /// Read secrets by running `cat` in the tasks that mount them on the --from machine
    #[arg(long)]
    secrets: bool,
    /// Like --secrets, and read the remaining secrets through a temporary task of this image, which
    /// needs `cat` and `sleep`
    #[arg(long, value_name = "IMAGE")]
    secrets_image: Option<String>,
    /// Send your registry credentials with the services; the swarm does not reveal its own
    #[arg(long)]
    with_registry_auth: bool,
    /// Skip a service (may be repeated)
    #[arg(long, value_name = "SERVICE")]
    skip: Vec<String>,
    /// Import only these services and what they use (default: everything but jobs)
    #[arg(value_name = "SERVICE")]
    services: Vec<String>,
}

/// Imports, and prints a line for each object.
///
/// # Errors
/// If the swarm or the cluster is unreachable, or an object cannot be imported.
pub async fn run(client: &Client, args: &ImportArgs) -> Result<()> {
    let source = Source::new(args.from.clone());
    let swarm = source.read().await?;
    if resolve::current_cluster(client).await?.id == swarm.id {
        return Err(CliError::Failed(format!(
            "{source} belongs to this cluster; name the socket of a dockerd with --from"
        )));
    }

    let mut plan = Plan::new(convert::all(&swarm), &args.services, &args.skip)?;
    let mut target = Target::read(client).await?;
    target.mark_present(&mut plan).await?;
    let secrets = Secrets::locate(&source, &swarm, args, &mut plan).await?;
    if args.with_registry_auth {
        attach_credentials(&mut plan)?;
    }

    check_plan(client, &mut plan).await?;
    if !args.dry_run {
        secrets.read(&mut plan).await;
    }

    // Node labels come before the services, whose constraints refer to them.
    let mut refused = nodes::import(client, &swarm.nodes, args.dry_run).await?;
    for index in 0..plan.items.len() {
        if !args.dry_run {
            target.create_item(&mut plan, index).await?;
        }
        let item = &plan.items[index];
        refused += usize::from(matches!(item.verdict, Verdict::Refused(_)));
        out::print(&item.report(args.dry_run))?;
    }

    if refused == 0 {
        return Ok(());
    }
    let advice = if args.dry_run {
        "nothing was changed"
    } else {
        "remove the cause or create them yourself, then import again"
    };
    Err(CliError::Failed(format!("{refused} of the swarm's objects cannot be imported; {advice}")))
}

fn attach_credentials(plan: &mut Plan) -> Result<()> {
    for item in plan.items.iter_mut().filter(|item| item.is_wanted()) {
        if let Some(Change::Service(spec)) = &mut item.change {
            registry::attach(spec)?;
        }
    }
    Ok(())
}

/// Checks all changes in a dry run on the leader. The leader returns a limited number of refusals,
/// and none for services while it refuses a network, so the check is repeated until it finds no
/// more.
async fn check_plan(client: &Client, plan: &mut Plan) -> Result<()> {
    loop {
        let response = check(client, plan.changes()).await?;
        if !plan.apply_refusals(&response.refusals) {
            return Ok(());
        }
    }
}
