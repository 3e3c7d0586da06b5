//! `service rm`.

use clap::Args;

use crate::client::Client;
use crate::error::Result;
use crate::wait::WaitArgs;

/// Flags of `service rm`.
#[derive(Debug, Args)]
pub(crate) struct RmArgs {
    #[command(flatten)]
    pub wait: WaitArgs,
    /// Names or IDs
    #[arg(required = true, value_name = "SERVICE")]
    pub services: Vec<String>,
}

/// Removes the services that can be removed, then waits for their tasks.
///
/// # Errors
/// Fails if a service cannot be removed, or its tasks do not stop in time.
pub(crate) async fn run(client: &Client, args: &RmArgs) -> Result<()> {
    manager_client::service::remove_all(client, &args.services, &args.wait).await
}
