//! Networks of the cluster and of the engine, as one list.

use std::sync::Arc;
use std::time::Duration;

use cluster_state::Record;
use docker_api::networks::{self, Owner};
use docker_api::{ApiError, Result};
use executor_docker::LABEL_NETWORK_ID;
use http::{StatusCode, Uri};
use node::Handle;
use percent_encoding::{NON_ALPHANUMERIC, utf8_percent_encode};
use serde_json::{Value, json};
use types::Network;
use wire::api;

use crate::body::{self, Request, Response, uri};
use crate::context::Context;

/// How long a removal waits for tasks to end. `docker stack rm` removes networks right after
/// services.
const DRAIN_TIMEOUT: Duration = Duration::from_secs(60);

/// The interval at which a removal checks whether the tasks have ended. Each check scans all tasks,
/// so checking after every state change would be too slow.
const DRAIN_PERIOD: Duration = Duration::from_millis(100);

/// How long a worker waits for managers before it creates a local network.
const LOOKUP_TIMEOUT: Duration = Duration::from_secs(2);

pub(crate) async fn list(cx: &Context, request: Request) -> Result<Response> {
    let mut listed = match (cx.best_effort_state().await, attached_networks(cx)) {
        (Some(state), _) => networks::list(&state, &cx.query)?,
        (None, known) if known.is_empty() => return cx.forward(request).await,
        (None, known) => networks::list_of_worker(&known, &cx.query)?,
    };

    if let Some(engine) = cx.engine()
        && !networks::is_cluster_only(&cx.query)
    {
        // Omit the client's API version from the path, because the engine may not support it.
        let query = executor_docker::query_of(&request);
        match engine.get_json(uri(format!("/networks?{query}"))?).await {
            Ok(local) => {
                let local = local.as_array().into_iter().flatten();
                listed.extend(
                    local.filter(|network| network["Labels"][LABEL_NETWORK_ID].is_null()).cloned(),
                );
            }
            Err(error) if error.status.is_client_error() => return Err(error),
            Err(error) => tracing::warn!(%error, "only the cluster's networks are listed"),
        }
    }
    Ok(body::ok(&listed.into()))
}

pub(crate) async fn inspect(cx: &Context, name: &str, request: Request) -> Result<Response> {
    let (state, local) = match cx.query.text("scope") {
        "swarm" => match networks::predefined(name) {
            Some(network) => return Ok(body::ok(&network)),
            None if cx.manager().is_err() && is_on_node(cx, name) => (None, None),
            None => (Some(cx.view().await?.state), None),
        },
        "" => (cx.best_effort_state().await, inspect_local(cx, name).await),
        _ => (None, None),
    };

    // A local network takes precedence, unless it matches only by ID prefix.
    let is_local = local.as_ref().is_some_and(|local| local["Name"] == name || !has_name(cx, name));
    if (state.is_none() && !is_local && ["", "swarm"].contains(&cx.query.text("scope")))
        && let Some(network) = inspect_on_worker(cx, name, local.is_none()).await
    {
        return Ok(body::ok(&network));
    }

    if let Some(state) = state
        && let Owner::Cluster(network) = networks::owner(&state, name, local.as_ref())?
    {
        let local_node = cx.node()?.id();
        let verbose = cx.query.flag("verbose");
        return Ok(body::ok(&networks::inspect(&state, &network, local_node, verbose)));
    }
    cx.forward(request).await
}

pub(crate) async fn create(cx: &Context, mut request: Request) -> Result<Response> {
    let body = body::read_json(&mut request).await?;
    let Some(mut spec) = networks::to_create(&body)? else {
        reject_duplicate_name(cx, body["Name"].as_str().unwrap_or_default()).await?;
        return cx.forward(request).await;
    };

    let mut control = cx.control()?;
    let name = spec.annotations.clone().unwrap_or_default().name;
    if inspect_local(cx, &name).await.is_some_and(|local| local["Name"] == name) {
        return Err(name_taken(&name));
    }

    let warning = networks::drop_foreign_options(&mut spec);
    let created = control.create_network(api::CreateNetworkRequest { spec: Some(spec) }).await;

    let refused = |status| ApiError::from_write(status, Some(format!("network with name {name}")));
    let id = created.map_err(refused)?.into_inner().network.map(|network| network.id);
    Ok(body::json(StatusCode::CREATED, &json!({"Id": id, "Warning": warning})))
}

pub(crate) async fn remove(cx: &Context, name: &str, request: Request) -> Result<Response> {
    let Some(state) = cx.best_effort_state().await else {
        return cx.forward(request).await;
    };
    let local = inspect_local(cx, name).await;
    let Owner::Cluster(network) = networks::owner(&state, name, local.as_ref())? else {
        return cx.forward(request).await;
    };
    let drained = async {
        while (cx.local_state()).is_ok_and(|state| networks::is_draining(&state, &network)) {
            tokio::time::sleep(DRAIN_PERIOD).await;
        }
    };
    // If tasks remain, the removal fails with an error that names one.
    let _late = tokio::time::timeout(DRAIN_TIMEOUT, drained).await;
    remove_from_cluster(cx, &network).await?;
    Ok(body::empty(StatusCode::NO_CONTENT))
}

pub(crate) async fn prune(cx: &Context, request: Request) -> Result<Response> {
    let Some(state) = cx.best_effort_state().await else {
        return cx.forward(request).await;
    };
    let unused = networks::to_prune(&state, &cx.query)?;

    let mut removed = Vec::new();
    if let Some(engine) = cx.engine() {
        let response = engine.error_for_status(engine.forward(request).await?).await?;
        let report = engine.json(response.into_body()).await?;
        removed = report["NetworksDeleted"].as_array().cloned().unwrap_or_default();
    }

    for network in unused {
        match remove_from_cluster(cx, &network).await {
            Ok(()) => removed.push(network.name().into()),
            // The network has come into use, or was already removed.
            Err(error) if error.status.is_client_error() => {}
            Err(error) => return Err(error),
        }
    }
    Ok(body::ok(&json!({"NetworksDeleted": removed})))
}

pub(crate) async fn create_container(cx: &Context, mut request: Request) -> Result<Response> {
    // Read the body here to enforce the size limit and the timeout.
    body::read_json(&mut request).await?;
    cx.forward(request).await
}

/// The networks of the cluster that this node's containers are on. A worker knows no others.
fn attached_networks(cx: &Context) -> Vec<Arc<Network>> {
    let node = cx.engine().and(cx.node().ok());
    node.map(Handle::networks).unwrap_or_default()
}

fn is_on_node(cx: &Context, wanted: &str) -> bool {
    networks::find_on_worker(&attached_networks(cx), wanted).is_some()
}

/// Whether this node's containers are on a cluster network with exactly this name.
fn has_name(cx: &Context, name: &str) -> bool {
    attached_networks(cx).iter().any(|network| network.name() == name)
}

/// Asks the managers for an attachable network, because a worker has no cluster state.
async fn find_on_managers(cx: &Context, name: &str) -> Option<Network> {
    let proxy = cx.engine().and(cx.node().ok())?.engine_proxy()?;
    proxy.find(name).await.ok()?
}

/// A network that this node's containers are on, or else an attachable one.
async fn inspect_on_worker(cx: &Context, name: &str, may_ask: bool) -> Option<Value> {
    let network = match networks::find_on_worker(&attached_networks(cx), name).cloned() {
        Some(network) => network,
        None if may_ask => Arc::new(find_on_managers(cx, name).await?),
        None => return None,
    };
    let all = cx.engine()?.get_json(Uri::from_static("/networks")).await;
    let (id, mut local) = (network.id.to_string(), Vec::new());
    for row in all.unwrap_or_default().as_array().into_iter().flatten() {
        if row["Labels"][LABEL_NETWORK_ID] == id {
            // Inspect the network, because the engine's list omits its containers.
            local.extend(inspect_local(cx, row["Id"].as_str().unwrap_or_default()).await);
        }
    }
    Some(networks::of_worker(&network, &local))
}

/// Refuses a local network that would hide one of the cluster, as far as this node knows. The
/// engine must stay usable without managers, so a worker asks them only briefly.
async fn reject_duplicate_name(cx: &Context, name: &str) -> Result<()> {
    let is_named = |network: &Network| network.name() == name;
    let is_taken = match cx.best_effort_state().await {
        Some(state) => state.networks().by_name(name).any(|n| is_named(n)),
        None if has_name(cx, name) => true,
        None => {
            let found = tokio::time::timeout(LOOKUP_TIMEOUT, find_on_managers(cx, name)).await;
            found.ok().flatten().as_ref().is_some_and(is_named)
        }
    };
    if is_taken { Err(name_taken(name)) } else { Ok(()) }
}

fn name_taken(name: &str) -> ApiError {
    ApiError::new(StatusCode::CONFLICT, format!("network with name {name} already exists"))
}

async fn remove_from_cluster(cx: &Context, network: &Network) -> Result<()> {
    let request =
        api::RemoveNetworkRequest { network_id: network.id.to_string(), name: String::new() };
    cx.control()?.remove_network(request).await?;
    Ok(())
}

async fn inspect_local(cx: &Context, name: &str) -> Option<Value> {
    let path = format!("/networks/{}", utf8_percent_encode(name, NON_ALPHANUMERIC));
    cx.engine()?.get_json(uri(path).ok()?).await.ok()
}
