//! `service promote`: continues a canary update.

use clap::Args;
use wire::swarm::v1::PromoteServiceRequest;

use crate::client::{Client, call};
use crate::error::Result;
use crate::wait::{self, Target, WaitArgs};
use crate::{out, resolve};

/// Flags of `service promote`.
#[derive(Debug, Args)]
pub(crate) struct PromoteArgs {
    #[command(flatten)]
    wait: WaitArgs,
    /// Name or ID
    service: String,
}

/// Lets a canary update continue, prints the name of the service and waits.
///
/// # Errors
/// If there is no such update, or the service does not converge.
pub(crate) async fn run(client: &Client, args: &PromoteArgs) -> Result<()> {
    let mut target = Target::of(&resolve::service(client, &args.service).await?);
    let request = PromoteServiceRequest { service_id: target.id.clone(), version: None };
    let attempt = format!("promote service {}", target.name);
    target.version = call(&attempt, client.scaling().promote(request)).await?.version;
    out::print(&target.name)?;
    wait::converge(client, vec![target], &args.wait).await
}
