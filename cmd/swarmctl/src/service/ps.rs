//! `service ps`.

use clap::Args;

use crate::client::Client;
use crate::error::Result;
use crate::out::inspect::combine_errors;
use crate::resolve;
use crate::task::query::{self, Query};

/// Flags of `service ps`.
#[derive(Debug, Args)]
pub(crate) struct PsArgs {
    #[command(flatten)]
    pub query: query::QueryArgs,
    /// Names or IDs
    #[arg(required = true, value_name = "SERVICE")]
    pub services: Vec<String>,
}

/// Lists the tasks of the services that exist, then fails if any service does not.
pub(crate) async fn run(client: &Client, args: &PsArgs) -> Result<()> {
    let mut query = Query::new(client, &args.query).await?;
    let mut missing = Vec::new();
    for name in &args.services {
        match resolve::service(client, name).await {
            Ok(service) => query.filters.service_ids.push(service.id),
            Err(error) => missing.push(error),
        }
    }
    if !query.filters.service_ids.is_empty() {
        query.print(client, &args.query).await?;
    }
    combine_errors(missing)
}
