//! The cluster view: containers of `docker run`, which the scheduler places.
//!
//! The task is created first, then the container, with the task's ID as a label. An interruption
//! therefore never leaves a container that the cluster does not know. A task without a container
//! times out.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use docker_api::standalone::{self, Demand};
use docker_api::{ApiError, Result, containers, images};
use docker_json::read::Json;
use http::{Method, StatusCode};
use serde_json::Value;
use store::{Record, State};
use tokio::time::timeout;
use types::{NodeId, Task, TaskId};
use wire::api::RemoveTaskRequest;
use wire::swarm::v1::RenameContainerRequest;
use wire::swarm::v1::cluster_client::ClusterClient;

use crate::body::{self, Request, Response};
use crate::context::Context;
use crate::engines::{self, Engines, escaped};
use crate::volumes::Volume;

/// The timeout for a status update from the scheduler, and then from the node.
const NEWS_MAX: Duration = Duration::from_secs(30);

/// The timeouts for providing the image and for creating the container. Their sum is below the five
/// minutes that the task waits for its container.
const PREPARING_MAX: Duration = Duration::from_secs(180);
const MAKING_MAX: Duration = Duration::from_secs(100);

/// How long an unschedulable container waits, in case a just removed one still holds capacity.
const ROOM_MAX: Duration = Duration::from_secs(2);

pub(crate) async fn create(cx: &Context, mut request: Request) -> Result<Response> {
    let body = body::read_json(&mut request).await?;
    let (state, cx) = (cx.view().await?.state, cx.clone());
    let demand = Demand::read(&state, &cx.query, body, manager::clock::now())?;
    let made = whole(place_and_make(Engines { cx, state }, demand)).await?;
    Ok(body::json(StatusCode::CREATED, &made))
}

/// Runs a multi-step change to completion, even if the client disconnects.
async fn whole<T: Send + 'static>(
    change: impl Future<Output = Result<T>> + Send + 'static,
) -> Result<T> {
    let done = tokio::spawn(change).await;
    done.map_err(|_| ApiError::unavailable("this node is stopping"))?
}

async fn place_and_make(engines: Engines, mut demand: Demand) -> Result<Value> {
    free_name(&engines, &demand.name).await?;
    // Compose creates containers concurrently, and two that share a new volume need the same node.
    let mut turn = None;
    if !demand.volumes.is_empty() {
        turn = Some(engines.cx.shared.new_volumes.lock().await);
    }
    let volumes = follow_volumes(&engines, &mut demand).await?;
    let _turn = turn.filter(|_| volumes.iter().any(|volume| volume.placed.found.is_empty()));
    follow_others(&engines, &mut demand).await?;
    let mut cluster = ClusterClient::new(engines.cx.channel()?);
    let placed = cluster
        .place_container(demand.request(&engines.state))
        .await?;
    let task = placed
        .into_inner()
        .task_id
        .parse()
        .map_err(ApiError::unavailable)?;
    let cx = &engines.cx;
    let prepared = timeout(
        PREPARING_MAX,
        Box::pin(prepare(cx, &demand, task, &volumes)),
    )
    .await;
    let late = |_| {
        Err(ApiError::unavailable(
            "its node did not get the image in time; pull it first",
        ))
    };
    let node = match prepared.unwrap_or_else(late) {
        Ok(node) => node,
        Err(error) => {
            release(cx, task).await;
            return Err(error);
        }
    };
    let mut made = make(&engines, &demand, task, node).await?;
    let name = engines.name(node);
    let mut warnings = made["Warnings"].as_array().cloned().unwrap_or_default();
    warnings.extend(
        volumes
            .iter()
            .filter_map(|volume| volume.warning(&name))
            .map(Value::from),
    );
    if let Some(path) = demand.paths.first().filter(|_| Some(node) != cx.here()) {
        warnings.push(format!("the container is on node {name}, and mounts {path} of that").into());
    }
    made["Warnings"] = warnings.into();
    Ok(made)
}

/// Rejects the name of a local container, and releases the name of a container that was just
/// auto-removed. The leader rejects all other conflicts.
async fn free_name(engines: &Engines, name: &str) -> Result<()> {
    let path = |name: &str| format!("/containers/{}/json", escaped(name));
    if let Some(task) = control::standalone::named(&engines.state, name) {
        let id = containers::id(task);
        if let Some(node) = task.node_id.filter(|_| !id.is_empty())
            && let Ok(None) = engines.get(node, &path(id)).await
        {
            release(&engines.cx, task.id).await;
        }
    } else if let Some(here) = engines.cx.here()
        && let Ok(Some(local)) = engines.get(here, &path(name)).await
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
async fn follow_volumes(engines: &Engines, demand: &mut Demand) -> Result<Vec<Volume>> {
    let mut volumes = Vec::new();
    for name in demand.volumes.clone() {
        let volume = Volume::find(engines, &name).await;
        volume.check()?;
        if !volume.placed.found.is_empty() {
            demand.keep_to(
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
async fn follow_others(engines: &Engines, demand: &mut Demand) -> Result<()> {
    let (cx, state) = (&engines.cx, &engines.state);
    for name in demand.beside.clone() {
        let path = format!("/containers/{}/json", escaped(&name));
        let nodes = match crate::containers::find(cx, &name).await? {
            Some((_, task)) => BTreeSet::from_iter(task.node_id),
            None => engines
                .get_each(cx.here().into_iter().collect(), &path)
                .await
                .nodes(),
        };
        if nodes.is_empty() {
            return Err(ApiError::invalid(format!("No such container: {name}")));
        }
        demand.keep_to(state, &nodes, &format!("container {name}"));
    }
    for name in demand.engine_networks.clone() {
        let nodes = engines
            .get_all(&format!("/networks/{}", escaped(&name)))
            .await
            .nodes();
        if nodes.is_empty() {
            return Err(ApiError::invalid(format!("network {name} not found")));
        }
        demand.keep_to(state, &nodes, &format!("network {name}"));
    }
    follow_images(engines, demand).await;
    // Bind-mounted files are most likely on the previous container's node, or on the client's.
    let home = demand
        .predecessor(state)
        .and_then(|old| old.node_id)
        .or(cx.here());
    if let Some(home) = home.filter(|_| !demand.paths.is_empty()) {
        demand.prefer(state, &[home].into());
    }
    Ok(())
}

async fn follow_images(engines: &Engines, demand: &mut Demand) {
    if demand.image_affinities.is_empty() {
        return;
    }
    let lists = engines.get_all("/images/json").await.found;
    for affinity in demand.image_affinities.clone() {
        let fitting = lists
            .iter()
            .filter(|(_, list)| images::satisfy(list, &affinity));
        let nodes = fitting.map(|(node, _)| *node).collect();
        match affinity.is_soft() {
            true => demand.prefer(&engines.state, &nodes),
            false => demand.keep_to(&engines.state, &nodes, &format!("affinity:{affinity}")),
        }
    }
}

/// Waits for the scheduler to choose a node, and provides the image and the volumes there.
async fn prepare(
    cx: &Context,
    demand: &Demand,
    task: TaskId,
    volumes: &[Volume],
) -> Result<NodeId> {
    let node = node_of(cx, demand, task).await?;
    let engines = Engines::of(cx).await?;
    Box::pin(crate::images::provide(&engines, node, &demand.image)).await?;
    for volume in volumes {
        volume.settle(&engines, node).await?;
    }
    Ok(node)
}

/// Creates the container and returns the engine's response. The task is kept unless the engine
/// rejects the request: it either adopts a container that was created late, or times out.
async fn make(engines: &Engines, demand: &Demand, task: TaskId, node: NodeId) -> Result<Value> {
    let cx = &engines.cx;
    let (name, platform) = (escaped(&demand.name), escaped(cx.query.text("platform")));
    let path = format!("/containers/create?name={name}&platform={platform}");
    let unclear = |why: &str| ApiError::unavailable(format!("{why}; the container may exist"));
    let body = demand.body(task);
    let made = timeout(MAKING_MAX, engines.call(node, Method::POST, &path, &body)).await;
    let made = match made.map_err(|_| unclear("the engine does not answer"))? {
        Err(error) if error.status == StatusCode::SERVICE_UNAVAILABLE => {
            Err(unclear(&error.message))
        }
        Err(refusal) => {
            release(cx, task).await;
            Err(refusal)
        }
        made => made,
    }?;
    // Once the task has the container's ID, every manager can resolve it.
    let is_known = |task: &Task| {
        made["Id"]
            .as_str()
            .is_some_and(|id| id == containers::id(task))
    };
    match until(cx, task, NEWS_MAX, is_known).await? {
        Some(task) if is_known(&task) => Ok(made),
        _ => Err(unclear(&format!(
            "node {} does not report",
            engines.name(node)
        ))),
    }
}

async fn node_of(cx: &Context, demand: &Demand, task: TaskId) -> Result<NodeId> {
    cx.view().await?;
    until(cx, task, NEWS_MAX, |task| {
        task.node_id.is_some() || !task.status.err.is_empty()
    })
    .await?;
    let task = until(cx, task, ROOM_MAX, |task| task.node_id.is_some()).await?;
    let reason = task
        .as_ref()
        .map(|task| &*task.status.err)
        .filter(|why| !why.is_empty());
    let refusal = || demand.refusal(reason.unwrap_or("the scheduler chose no node in time"));
    task.as_ref()
        .and_then(|task| task.node_id)
        .ok_or_else(refusal)
}

/// Waits until a task satisfies `is_wanted` or the time expires. Returns `None` if it was removed.
async fn until(
    cx: &Context,
    id: TaskId,
    limit: Duration,
    is_wanted: impl Fn(&Task) -> bool,
) -> Result<Option<Arc<Task>>> {
    let ledger = cx.ledger()?;
    let (_, mut cursor) = ledger.subscribe();
    let task = || ledger.state().tasks().get(id).cloned();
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
    whole(async move {
        let to = |name: &str| RenameContainerRequest {
            task_id: task.id.to_string(),
            name: name.strip_prefix('/').unwrap_or(name).to_owned(),
        };
        let mut cluster = ClusterClient::new(cx.channel()?);
        cluster.rename_container(to(cx.query.text("name"))).await?;
        let answer = crate::containers::send(&cx, &state, &task, "rename", request).await;
        if !answer.as_ref().is_ok_and(|a| a.status().is_success()) {
            cluster.rename_container(to(task.name())).await?;
        }
        answer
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
    let found = crate::containers::find(&engines.cx, &name).await?;
    let Some((_, task)) = found.filter(|(_, task)| task.is_standalone()) else {
        return engines.cx.pass(request).await;
    };
    let node = task
        .node_id
        .ok_or_else(|| ApiError::not_found(format!("container {name}")))?;
    standalone::set(&mut body, "Container", containers::id(&task).into());
    let path = format!("/networks/{}/{verb}", escaped(network));
    engines
        .send(node, engines::request(Method::POST, &path, &body)?)
        .await
}

pub(crate) async fn create_network(cx: &Context, mut request: Request) -> Result<Response> {
    let mut body = body::read_json(&mut request).await?;
    standalone::span_cluster(&mut body)?;
    body::replace(&mut request, &body);
    crate::networks::create(cx, request).await
}
