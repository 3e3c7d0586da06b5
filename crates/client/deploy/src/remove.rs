//! Finds and removes the objects of a stack by its label.

use std::time::Duration;

use compose::STACK_LABEL;
use docker_cli::parse::filter::Filters;
use manager_client::client::Client;
use manager_client::error::{CliError, Result};
use manager_client::out::inspect::combine_errors;
use manager_client::resolve::Named;
use manager_client::secret_config::Kind;
use manager_client::wait::WaitArgs;
use manager_client::{list, network, out, service};
use rpc::Refusal;
use tokio::time::{Instant, sleep};
use wire::api;

/// How long to retry removing a network that stopping tasks still use.
const NETWORK_TIME_MAX: Duration = Duration::from_secs(30);

/// The delay between attempts to remove a network.
const NETWORK_RETRY_PAUSE: Duration = Duration::from_millis(200);

/// The services of a stack, or those of all stacks.
///
/// # Errors
/// If the request fails.
pub async fn services(client: &Client, stack: Option<&str>) -> Result<Vec<api::Service>> {
    let value = stack.unwrap_or_default().to_owned();
    let filters = api::list_services_request::Filters {
        labels: [(STACK_LABEL.to_owned(), value)].into(),
        ..Default::default()
    };
    list::services(client, filters).await
}

/// The networks of a stack, by name.
async fn networks(client: &Client, stack: &str) -> Result<Vec<String>> {
    let filters = api::list_networks_request::Filters {
        labels: [(STACK_LABEL.to_owned(), stack.to_owned())].into(),
        ..Default::default()
    };
    let listed = list::networks(client, filters).await?;
    Ok(listed.iter().map(|n| n.name().to_owned()).collect())
}

/// Removes a stack's services, and then its secrets, configs and networks.
///
/// # Errors
/// If the stack does not exist, or an object cannot be removed.
pub async fn remove(client: &Client, stack: &str, wait: &WaitArgs) -> Result<()> {
    let services = services(client, Some(stack)).await?;
    let services: Vec<_> = services.iter().map(|s| s.name().to_owned()).collect();
    let networks = networks(client, stack).await?;
    let filter = [format!("label={STACK_LABEL}={stack}")];
    let filters = Filters::parse(&filter, &["label"])?;
    let mut files = Vec::new();
    for kind in [Kind::Secret, Kind::Config] {
        let found = kind.list(client, &filters).await?;
        files.extend(found.into_iter().map(|entry| (kind, entry.name)));
    }
    if services.is_empty() && networks.is_empty() && files.is_empty() {
        return Err(CliError::NoSuch {
            kind: "stack",
            wanted: stack.to_owned(),
        });
    }
    let mut errors = Vec::from_iter(service::remove_all(client, &services, wait).await.err());
    for (kind, name) in files {
        match kind.remove(client, &name).await {
            Ok(()) => out::print(&name)?,
            Err(error) => errors.push(error),
        }
    }
    for name in networks {
        match remove_network(client, &name).await {
            Ok(()) => out::print(&name)?,
            Err(error) => errors.push(error),
        }
    }
    combine_errors(errors)
}

/// Removes a network. Retries for up to [`NETWORK_TIME_MAX`] while stopping tasks still use it.
async fn remove_network(client: &Client, name: &str) -> Result<()> {
    let until = Instant::now() + NETWORK_TIME_MAX;
    loop {
        match network::remove(client, name).await {
            Err(error) if error.is(Refusal::StillInUse) && Instant::now() < until => {
                sleep(NETWORK_RETRY_PAUSE).await;
            }
            done => return done,
        }
    }
}
