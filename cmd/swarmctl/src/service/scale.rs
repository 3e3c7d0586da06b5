//! `service scale`.

use clap::Args;

use super::change::{Update, follow, send};
use crate::client::{Client, retry_on_conflict};
use crate::error::{CliError, Result};
use crate::out;
use crate::out::inspect::combine_errors;
use crate::resolve::service;
use crate::spec::mode;
use crate::wait::{Target, WaitArgs};

/// Flags of `service scale`.
#[derive(Debug, Args)]
pub(crate) struct ScaleArgs {
    #[command(flatten)]
    wait: WaitArgs,
    /// Service and number of replicas
    #[arg(required = true, value_name = "SERVICE=N", value_parser = pair)]
    scales: Vec<(String, u64)>,
}

fn pair(text: &str) -> std::result::Result<(String, u64), String> {
    let split = text.split_once('=').filter(|(name, _)| !name.is_empty());
    let (name, count) = split.ok_or("expected SERVICE=N such as web=3")?;
    let count = count.parse().map_err(|_| format!("\"{count}\" is not a number of tasks"))?;
    Ok((name.to_owned(), count))
}

/// Scales the services that can be scaled, then waits for all of them together.
///
/// # Errors
/// Fails if a service cannot be scaled, or does not converge.
pub(crate) async fn run(client: &Client, args: &ScaleArgs) -> Result<()> {
    let mut targets = Vec::new();
    let mut errors = Vec::new();
    for (name, replicas) in &args.scales {
        match retry_on_conflict(async || scale_one(client, name, *replicas).await).await {
            Ok(target) => {
                out::print(&format!("{name} scaled to {replicas}"))?;
                targets.push(target);
            }
            Err(error) => errors.push(error),
        }
    }

    let scaled: Vec<_> =
        targets.iter().map(|target| (target.id.clone(), target.name.clone())).collect();
    if let Err(error) = follow(client, targets, &args.wait).await {
        errors.push(error);
    } else if !args.wait.detach && !args.wait.quiet {
        for (id, name) in &scaled {
            manager_client::spread::explain_single_node(client, id, name).await;
        }
    }
    combine_errors(errors)
}

async fn scale_one(client: &Client, name: &str, replicas: u64) -> Result<Target> {
    let service = service(client, name).await?;
    let mut spec = service.spec.clone().unwrap_or_default();
    super::autoscale::check_manual(name, &spec)?;
    let scaled = spec.mode.as_mut().map(|mode| mode::scale(mode, replicas));
    scaled.unwrap_or(Ok(())).map_err(|_| {
        let mode = mode::name(spec.mode.as_ref());
        CliError::Failed(format!(
            "cannot scale service {name}: it is {mode}, with one task on every node that fits"
        ))
    })?;
    Ok(Target::of(&send(client, Update::spec(&service, spec), false).await?))
}
