//! Creating and removing networks.

use types::Subnet;
use wire::api;

use crate::client::{Client, call};
use crate::error::Result;
use crate::{out, resolve};

/// Creates a network and returns its ID.
///
/// # Errors
/// If the cluster refuses.
pub async fn create(client: &Client, spec: api::NetworkSpec) -> Result<String> {
    let name = spec.annotations.as_ref().map_or("", |a| &a.name);
    let attempt = format!("create network {name}");
    let request = api::CreateNetworkRequest { spec: Some(spec) };
    let created = call(&attempt, client.control().create_network(request)).await?;
    let created = created.network.unwrap_or_default();
    let given = created.spec.iter().flat_map(|spec| &spec.ipam);
    for config in given.flat_map(|ipam| &ipam.configs) {
        warn_of_taken_pool(client, &config.subnet).await;
    }
    Ok(created.id)
}

/// Warns if a subnet covers all of the cluster's address pools.
async fn warn_of_taken_pool(client: &Client, subnet: &str) {
    let Ok(subnet) = subnet.parse::<Subnet>() else {
        return;
    };
    let Ok(cluster) = resolve::current_cluster(client).await else {
        return;
    };
    let mut pools = cluster.default_address_pool;
    if pools.is_empty() {
        pools.push(allocator::POOL_DEFAULT.to_owned());
    }
    let is_taken = |pool: &String| pool.parse().is_ok_and(|pool| subnet.includes(pool));
    if pools.iter().all(is_taken) {
        out::note(&format!(
            "warning: {subnet} takes the cluster's whole address pool ({}): while this network \
             exists, every other needs a subnet of its own from outside of it",
            pools.join(", ")
        ));
    }
}

/// Removes a network.
///
/// # Errors
/// Fails if the network does not exist or is in use.
pub async fn remove(client: &Client, name: &str) -> Result<()> {
    let request = api::RemoveNetworkRequest {
        network_id: resolve::network(client, name).await?.id,
        ..api::RemoveNetworkRequest::default()
    };
    let attempt = format!("remove network {name}");
    let removed = call(&attempt, client.control().remove_network(request)).await;
    removed.map(drop)
}
