//! Finds and removes the objects of a stack by its label.

use std::time::Duration;

use compose::STACK_LABEL;
use deploy_plan::joined;
use docker_cli::parse::filter::Filters;
use docker_cli::spec::options;
use manager_client::client::Client;
use manager_client::error::{CliError, Result};
use manager_client::out::inspect::combine_errors;
use manager_client::resolve::Named;
use manager_client::secret_config::Kind;
use manager_client::wait::{Wait, WaitArgs, removal};
use manager_client::{list, network, out, service};
use rpc::Refusal;
use tokio::time::Instant;
use wire::api;

/// How long to retry removing a network that stopping tasks still use.
const NETWORK_TIME_MAX: Duration = Duration::from_secs(30);

/// The services of a stack, or those of all stacks, without the jobs of one-off commands.
///
/// # Errors
/// If the request fails.
pub async fn services(client: &Client, stack: Option<&str>) -> Result<Vec<api::Service>> {
    let mut services = with_one_offs(client, stack).await?;
    services.retain(|service| !crate::one_off::is_one_off(service));
    Ok(services)
}

/// Like [`services`], but includes the jobs of one-off commands.
pub(crate) async fn with_one_offs(
    client: &Client,
    stack: Option<&str>,
) -> Result<Vec<api::Service>> {
    let value = stack.unwrap_or_default().to_owned();
    let filters = api::list_services_request::Filters {
        labels: [(STACK_LABEL.to_owned(), value)].into(),
        ..Default::default()
    };
    list::services(client, filters).await
}

/// The networks of a stack, by name.
async fn network_names(client: &Client, stack: &str) -> Result<Vec<String>> {
    let filters = api::list_networks_request::Filters {
        labels: [(STACK_LABEL.to_owned(), stack.to_owned())].into(),
        ..Default::default()
    };
    let listed = list::networks(client, filters).await?;
    Ok(listed.iter().map(|n| n.name().to_owned()).collect())
}

/// Sorts the names of services into groups that stop one after the other. A service stops after all
/// that depend on it.
pub fn stop_order(services: &[api::Service]) -> Vec<Vec<String>> {
    dependents_first(services.iter().map(Dependent::of).collect())
}

/// A service, with the names of the services that must outlive it.
struct Dependent {
    name: String,
    needs: Vec<String>,
}

impl Dependent {
    fn of(service: &api::Service) -> Self {
        let spec = service.spec.clone().unwrap_or_default();
        let (options, _) = options::read(&spec);
        let dependencies = options.depends_on.into_iter().map(|dependency| dependency.service);
        let network_owner = joined(&spec).map(str::to_owned);

        Self { name: service.name().to_owned(), needs: dependencies.chain(network_owner).collect() }
    }
}

fn dependents_first(mut remaining: Vec<Dependent>) -> Vec<Vec<String>> {
    let mut groups = Vec::new();
    while !remaining.is_empty() {
        let is_needed = |name: &String| remaining.iter().any(|other| other.needs.contains(name));
        let names = remaining.iter().map(|service| service.name.clone());
        let (needed, free): (Vec<_>, Vec<_>) = names.partition(is_needed);

        // The cluster rejects cycles, but one must not keep a service from stopping.
        let group = if free.is_empty() { needed } else { free };
        remaining.retain(|service| !group.contains(&service.name));
        groups.push(group);
    }
    groups
}

/// Removes services in their [`stop_order`]. With `wait.detach`, it does not wait between groups.
///
/// # Errors
/// If a service cannot be removed or does not stop. The other services are still removed.
pub async fn remove_in_order(
    client: &Client,
    services: &[api::Service],
    wait: &WaitArgs,
) -> Result<()> {
    let began = Instant::now();
    let mut errors = Vec::new();
    let groups = if wait.detach {
        vec![services.iter().map(|s| s.name().to_owned()).collect()]
    } else {
        stop_order(services)
    };

    let detached = WaitArgs { detach: true, ..*wait };
    let mut stopping: Vec<&api::Service> = Vec::new();
    for (index, group) in groups.iter().enumerate() {
        for name in group {
            match service::remove_all(client, std::slice::from_ref(name), &detached).await {
                Ok(()) => stopping.extend(services.iter().find(|service| service.name() == name)),
                Err(error) => errors.push(error),
            }
        }

        // The next group waits only for its own dependents. The others keep stopping beside it.
        let is_awaited = |service: &mut &api::Service| {
            let needs = Dependent::of(service).needs;
            groups.get(index + 1).is_none_or(|next| next.iter().any(|name| needs.contains(name)))
        };
        let awaited: Vec<_> =
            stopping.extract_if(.., is_awaited).map(|service| service.id.clone()).collect();
        if awaited.is_empty() {
            continue;
        }

        // The timeout is for all groups together.
        let waited = Duration::from_secs(began.elapsed().as_secs());
        // After a timeout or Ctrl+C, the other groups are removed without waiting.
        let has_given_up = |error: &CliError| matches!(error, CliError::NotConverged(_));
        let group_wait = WaitArgs {
            detach: wait.detach || errors.iter().any(has_given_up),
            timeout: wait.timeout.map(|timeout| timeout.saturating_sub(waited)),
            ..*wait
        };
        let tasks = removal::Tasks::OfServices(awaited);
        errors.extend(
            removal::wait_until_stopped(client, &tasks, "stopping", &group_wait).await.err(),
        );
    }
    combine_errors(errors)
}

/// Removes a stack's services, and then its secrets, configs and networks.
///
/// # Errors
/// If the stack does not exist, or an object cannot be removed.
pub async fn remove(client: &Client, stack: &str, wait: &WaitArgs) -> Result<()> {
    let services = with_one_offs(client, Some(stack)).await?;
    let networks = network_names(client, stack).await?;
    let filter = [format!("label={STACK_LABEL}={stack}")];
    let filters = Filters::parse(&filter, &["label"])?;
    let mut files = Vec::new();
    for kind in [Kind::Secret, Kind::Config] {
        let found = kind.list(client, &filters).await?;
        files.extend(found.into_iter().map(|entry| (kind, entry.name)));
    }

    if services.is_empty() && networks.is_empty() && files.is_empty() {
        return Err(CliError::NoSuch { kind: "stack", wanted: stack.to_owned() });
    }

    let mut errors = Vec::from_iter(remove_in_order(client, &services, wait).await.err());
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
    let mut wait = Wait::begin().at_most(NETWORK_TIME_MAX);
    loop {
        match network::remove(client, name).await {
            Err(error) if error.is(Refusal::StillInUse) && !wait.is_over() => {
                wait.pause().await;
            }
            done => return done,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn order(services: &[(&str, &str)]) -> Vec<String> {
        let needs = |(name, needed): &(&str, &str)| {
            let needed = needed.split_whitespace().map(str::to_owned);
            Dependent { name: (*name).to_owned(), needs: needed.collect() }
        };
        let groups = dependents_first(services.iter().map(needs).collect());
        groups.iter().map(|group| group.join(" ")).collect()
    }

    #[test]
    fn a_service_stops_after_all_that_depend_on_it() {
        let shop = [("db", "gone"), ("proxy", "app"), ("app", "db"), ("cron", "db")];
        assert_eq!(order(&shop), ["proxy cron", "app", "db"]);
        assert_eq!(order(&[("a", "b"), ("b", "a"), ("c", "a")]), ["c", "a b"]);
    }
}
