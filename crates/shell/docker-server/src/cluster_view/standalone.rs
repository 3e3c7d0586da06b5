//! The cluster view: containers of `docker run`, which the scheduler places.
//!
//! The task is created first, then the container, with the task's ID as a label. An interruption
//! therefore never leaves a container that the cluster does not know. A task without a container
//! times out.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use cluster_state::{Record, State};
use docker_api::standalone::{self, PlacementRequest};
use docker_api::{ApiError, Result, containers, images};
use docker_json::read::Json;
use http::{Method, StatusCode};
use rpc::v1::cluster_client::ClusterClient;
use serde_json::Value;
use tokio::time::timeout;
use types::{NodeId, Task, TaskId};
use wire::api::RemoveTaskRequest;
use wire::swarm::v1::RenameContainerRequest;

use super::engines::{self, Engines, escape};
use super::volumes::Volume;
use crate::body::{self, Request, Response};
use crate::context::Context;

/// The timeout for a status update from the scheduler, and then from the node.
const STATUS_TIMEOUT: Duration = Duration::from_secs(30);

/// The timeouts for providing the image and for creating the container. Their sum is below the five
/// minutes that the task waits for its container.
const PREPARE_TIMEOUT: Duration = Duration::from_secs(180);
const CREATE_TIMEOUT: Duration = Duration::from_secs(100);

/// How long an unschedulable container waits, in case a just removed one still holds capacity.
const CAPACITY_TIMEOUT: Duration = Duration::from_secs(2);

pub(crate) async fn create(cx: &Context, mut request: Request) -> Result<Response> {
    let body = body::read_json(&mut request).await?;
    let (state, cx) = (cx.view().await?.state, cx.clone());
    let placement = PlacementRequest::read(&state, &cx.query, body, manager::clock::now())?;
    let created = run_to_completion(place_and_create(Engines { cx, state }, placement)).await?;
    Ok(body::json(StatusCode::CREATED, &created))
}

/// Runs a multi-step change to completion, even if the client disconnects.
async fn run_to_completion<T: Send + 'static>(
    change: impl Future<Output = Result<T>> + Send + 'static,
) -> Result<T> {
    let done = tokio::spawn(change).await;
    done.map_err(|_| ApiError::unavailable("this node is stopping"))?
}

async fn place_and_create(engines: Engines, mut placement: PlacementRequest) -> Result<Value> {
    free_name(&engines, &placement.name).await?;

    // Hold a lock while placing a container with a new volume. Compose creates containers
    // concurrently, and two that share such a volume must be placed on the same node.
    let mut guard = None;
    if !placement.volumes.is_empty() {
        guard = Some(engines.cx.shared.new_volumes.lock().await);
    }
    let volumes = constrain_by_volumes(&engines, &mut placement).await?;
    let has_new_volume = volumes.iter().any(|volume| volume.placed.found.is_empty());
    if !has_new_volume {
        drop(guard.take());
    }
    constrain_by_references(&engines, &mut placement).await?;

    let mut cluster = ClusterClient::new(engines.cx.channel()?);
    let placed = cluster.place_container(placement.request(&engines.state)).await?;
    let task = placed.into_inner().task_id.parse().map_err(ApiError::unavailable)?;

    let cx = &engines.cx;
    let prepared =
        timeout(PREPARE_TIMEOUT, Box::pin(prepare(cx, &placement, task, &volumes))).await;
    let late =
        |_| Err(ApiError::unavailable("its node did not get the image in time; pull it first"));
    let node = match prepared.unwrap_or_else(late) {
        Ok(node) => node,
        Err(error) => {
            release(cx, task).await;
            return Err(error);
        }
    };

    let mut created = create_on_node(&engines, &placement, task, node).await?;
    let name = engines.name(node);
    let mut warnings = created["Warnings"].as_array().cloned().unwrap_or_default();
    warnings.extend(volumes.iter().filter_map(|volume| volume.warning(&name)).map(Value::from));
    if let Some(path) = placement.paths.first()
        && Some(node) != cx.local_node()
    {
        warnings.push(format!("the container is on node {name}, and mounts {path} of that").into());
    }
    created["Warnings"] = warnings.into();
    Ok(created)
}

/// Checks the name of a new container. Fails if a container on the local engine has the name. If a
/// task holds the name but its container is gone, as after `--rm`, removes that task. The leader
/// rejects all other conflicts.
async fn free_name(engines: &Engines, name: &str) -> Result<()> {
    let path = |name: &str| format!("/containers/{}/json", escape(name));
    if let Some(task) = control::task::standalone::named(&engines.state, name) {
        let id = containers::id(task);
        if !id.is_empty()
            && let Some(node) = task.node_id
            && let Ok(None) = engines.get(node, &path(id)).await
        {
            release(&engines.cx, task.id).await;
        }
    } else if let Some(local_node) = engines.cx.local_node()
        && let Ok(Some(local)) = engines.get(local_node, &path(name)).await
        && local["Name"] == format!("/{name}")
    {
        let why = format!(
            "Conflict. The container name \"/{name}\" is already in use by container {}; remove \
             or rename that",
            local["Id"]
        );
        return Err(ApiError::new(StatusCode::CONFLICT, why));
    }
    Ok(())
}

/// Constrains a container to the nodes that have its volumes.
async fn constrain_by_volumes(
    engines: &Engines,
    placement: &mut PlacementRequest,
) -> Result<Vec<Volume>> {
    let mut volumes = Vec::new();
    for name in placement.volumes.clone() {
        let volume = Volume::find(engines, &name).await;
        volume.check()?;
        if !volume.placed.found.is_empty() {
            placement.restrict_to(
                &engines.state,
                &volume.placed.nodes(),
                &format!("volume {name}"),
            );
        }
        volumes.push(volume);
    }
    Ok(volumes)
}

/// Constrains a container by the containers, networks, images and paths that it references. Never
/// returns a 404, which the Docker CLI would treat as a missing image.
async fn constrain_by_references(
    engines: &Engines,
    placement: &mut PlacementRequest,
) -> Result<()> {
    let Engines { cx, state } = engines;

    for name in placement.colocate_with.clone() {
        let path = format!("/containers/{}/json", escape(&name));
        let nodes = match super::containers::find(cx, &name).await? {
            Some((_, task)) => BTreeSet::from_iter(task.node_id),
            None => engines.get_each(cx.local_node().into_iter().collect(), &path).await.nodes(),
        };
        if nodes.is_empty() {
            return Err(ApiError::invalid(format!("No such container: {name}")));
        }
        placement.restrict_to(state, &nodes, &format!("container {name}"));
    }

    for name in placement.engine_networks.clone() {
        let nodes = engines.get_all(&format!("/networks/{}", escape(&name))).await.nodes();
        if nodes.is_empty() {
            return Err(ApiError::invalid(format!("network {name} not found")));
        }
        placement.restrict_to(state, &nodes, &format!("network {name}"));
    }

    constrain_by_images(engines, placement).await;
    // Bind-mounted files are most likely on the previous container's node, or on the client's.
    let home = placement.predecessor(state).and_then(|old| old.node_id).or(cx.local_node());
    if !placement.paths.is_empty()
        && let Some(home) = home
    {
        placement.prefer(state, &[home].into());
    }
    Ok(())
}

async fn constrain_by_images(engines: &Engines, placement: &mut PlacementRequest) {
    if placement.image_affinities.is_empty() {
        return;
    }
    let lists = engines.get_all("/images/json").await.found;
    for affinity in placement.image_affinities.clone() {
        let fitting = lists.iter().filter(|(_, list)| images::satisfy(list, &affinity));
        let nodes = fitting.map(|(node, _)| *node).collect();
        if affinity.is_soft() {
            placement.prefer(&engines.state, &nodes)
        } else {
            placement.restrict_to(&engines.state, &nodes, &format!("affinity:{affinity}"))
        }
    }
}

/// Waits for the scheduler to choose a node, and provides the image and the volumes there.
async fn prepare(
    cx: &Context,
    placement: &PlacementRequest,
    task: TaskId,
    volumes: &[Volume],
) -> Result<NodeId> {
    let node = wait_for_node(cx, placement, task).await?;
    let engines = Engines::of(cx).await?;
    Box::pin(super::images::provide(&engines, node, &placement.image)).await?;
    for volume in volumes {
        volume.materialize(&engines, node).await?;
    }
    Ok(node)
}

/// Creates the container and returns the engine's response. The task is kept unless the engine
/// rejects the request: it either adopts a container that was created late, or times out.
async fn create_on_node(
    engines: &Engines,
    placement: &PlacementRequest,
    task: TaskId,
    node: NodeId,
) -> Result<Value> {
    let cx = &engines.cx;
    let name = escape(&placement.name);
    let platform = escape(cx.query.text("platform"));
    let path = format!("/containers/create?name={name}&platform={platform}");
    let unclear = |why: &str| ApiError::unavailable(format!("{why}; the container may exist"));
    let body = placement.body(task);

    let answer = timeout(CREATE_TIMEOUT, engines.call(node, Method::POST, &path, &body)).await;
    let created = match answer.map_err(|_| unclear("the engine does not answer"))? {
        Ok(created) => created,
        Err(error) if error.status == StatusCode::SERVICE_UNAVAILABLE => {
            return Err(unclear(&error.message));
        }
        Err(refusal) => {
            release(cx, task).await;
            return Err(refusal);
        }
    };

    // Once the task has the container's ID, every manager can resolve it.
    let is_known =
        |task: &Task| created["Id"].as_str().is_some_and(|id| id == containers::id(task));
    match wait_for_task(cx, task, STATUS_TIMEOUT, is_known).await? {
        Some(task) if is_known(&task) => Ok(created),
        _ => Err(unclear(&format!("node {} does not report", engines.name(node)))),
    }
}

/// Waits for the scheduler's decision. If it finds no node, waits briefly for capacity to be freed.
async fn wait_for_node(cx: &Context, placement: &PlacementRequest, task: TaskId) -> Result<NodeId> {
    cx.view().await?;
    wait_for_task(cx, task, STATUS_TIMEOUT, |task| {
        task.node_id.is_some() || !task.status.err.is_empty()
    })
    .await?;
    let task = wait_for_task(cx, task, CAPACITY_TIMEOUT, |task| task.node_id.is_some()).await?;
    let reason = task.as_ref().map(|task| &*task.status.err).filter(|why| !why.is_empty());
    let refusal =
        || placement.unschedulable(reason.unwrap_or("the scheduler chose no node in time"));
    task.as_ref().and_then(|task| task.node_id).ok_or_else(refusal)
}

/// Waits until a task satisfies `is_wanted` or the time expires. Returns `None` if it was removed.
async fn wait_for_task(
    cx: &Context,
    id: TaskId,
    limit: Duration,
    is_wanted: impl Fn(&Task) -> bool,
) -> Result<Option<Arc<Task>>> {
    let store = cx.store()?;
    let (_, mut cursor) = store.subscribe();
    let task = || store.state().tasks().get(id).cloned();
    let wanted = async {
        while task().is_some_and(|task| !is_wanted(&task)) && cursor.next().await.is_some() {}
    };
    let _late = timeout(limit, wanted).await;
    Ok(task())
}

/// Releases a task's name and resources immediately. If that fails, the task ends on its own later.
pub(crate) async fn release(cx: &Context, task: TaskId) {
    if let Ok(mut control) = cx.control() {
        let task_id = task.to_string();
        let _ends_anyway = control.remove_task(RemoveTaskRequest { task_id }).await;
    }
}

/// Reserves the new name in the cluster, then renames the container on its engine.
pub(crate) async fn rename(
    cx: &Context,
    state: Arc<State>,
    task: Arc<Task>,
    request: Request,
) -> Result<Response> {
    let cx = cx.clone();
    run_to_completion(async move {
        let to = |name: &str| RenameContainerRequest {
            task_id: task.id.to_string(),
            name: name.strip_prefix('/').unwrap_or(name).to_owned(),
        };
        let mut cluster = ClusterClient::new(cx.channel()?);
        cluster.rename_container(to(cx.query.text("name"))).await?;
        let response = super::containers::send(&cx, &state, &task, "rename", request).await;
        if !response.as_ref().is_ok_and(|a| a.status().is_success()) {
            cluster.rename_container(to(task.name())).await?;
        }
        response
    })
    .await
}

/// Connects a container to a network, or disconnects it, on the node that has the container.
pub(crate) async fn attach(
    engines: &Engines,
    network: &str,
    verb: &str,
    mut request: Request,
) -> Result<Response> {
    let mut body = body::read_json(&mut request).await?;
    let name: String = Json::new(&body).get("Container")?;
    let found = super::containers::find(&engines.cx, &name).await?;
    let Some((_, task)) = found.filter(|(_, task)| task.is_standalone()) else {
        return engines.cx.forward(request).await;
    };
    let node = task.node_id.ok_or_else(|| ApiError::not_found(format!("container {name}")))?;
    standalone::set(&mut body, "Container", containers::id(&task).into());
    let path = format!("/networks/{}/{verb}", escape(network));
    engines.send(node, engines::request(Method::POST, &path, &body)?).await
}

pub(crate) async fn create_network(cx: &Context, mut request: Request) -> Result<Response> {
    let mut body = body::read_json(&mut request).await?;
    standalone::default_to_overlay(&mut body)?;
    body::replace(&mut request, &body);
    crate::networks::create(cx, request).await
}
