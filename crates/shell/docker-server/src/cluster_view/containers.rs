//! The containers of all nodes. Requests for containers without a task go to the local engine.

use std::sync::Arc;
use std::time::Duration;

use cluster_state::State;
use docker_api::containers::{self, Listing};
use docker_api::route::Kind;
use docker_api::{ApiError, Result};
use http::{Method, StatusCode};
use percent_encoding::{NON_ALPHANUMERIC, utf8_percent_encode};
use serde_json::{Value, json};
use tokio::time::timeout;
use types::Task;

use super::engines::Engines;
use super::{remote, standalone};
use crate::body::{self, JSON, Request, Response, uri};
use crate::context::Context;
use crate::logs;

/// How long an inspect request waits for an engine before it falls back to the cluster state.
const INSPECT_TIMEOUT: Duration = Duration::from_secs(10);

/// Lists containers, querying only the nodes that have standalone containers. A worker rejects the
/// request, so that its own containers are not mistaken for the whole cluster's.
pub(crate) async fn list(cx: &Context) -> Result<Response> {
    let engines = Engines::of(cx).await?;
    let listing = Listing::new(engines.state.clone(), &cx.query)?;

    let mut local = None;
    if let Some((engine, local_node)) = cx.engine().zip(cx.local_node())
        && let Some(path) = listing.engine_path(local_node)
    {
        match engine.get_json(uri(path)?).await {
            Ok(Value::Array(rows)) => local = Some((local_node, rows)),
            Err(error) if error.status != StatusCode::SERVICE_UNAVAILABLE => return Err(error),
            _ => tracing::warn!("cannot list the engine's containers; using the cluster state"),
        }
    }

    let (path, nodes) = listing.remote_query(local.as_ref().map(|(local_node, _)| *local_node));
    let answers = engines.get_each(nodes, &path).await.found.into_iter();
    let others =
        answers.filter_map(|(node, rows)| Some((node, serde_json::from_value(rows).ok()?)));
    let rows = listing.rows(local, others.collect(), manager::clock::now());
    Ok(body::typed(JSON, body::streamed(body::array(rows))))
}

pub(crate) async fn handle(
    cx: &Context,
    name: &str,
    operation: &str,
    request: Request,
) -> Result<Response> {
    // `DELETE /containers/web/alias?link=1` names a link, which only its engine knows.
    let is_link = request.method() == Method::DELETE && cx.query.flag("link");
    let (state, task) = match find(cx, name).await? {
        Some(found) if !is_link => found,
        _ => return cx.forward(request).await,
    };

    let operation = containers::operation(&task, request.method(), operation)?;
    let method = request.method().clone();
    if task.is_standalone() && method == Method::POST && operation == "rename" {
        return standalone::rename(cx, state, task, request).await;
    }

    let response = send(cx, &state, &task, operation, request);
    match (method, operation) {
        (Method::GET, "json") => Ok(inspect(&state, &task, response).await),
        (Method::DELETE, "") if task.is_standalone() => {
            let response = response.await?;
            if response.status().is_success() {
                standalone::release(cx, task.id).await;
            }
            Ok(response)
        }
        (Method::GET, "logs") if !task.is_standalone() => match response.await {
            // Fall back to the task's logs, which are also available from nodes that cannot forward
            // engine requests: stock engines, and nodes that run host processes.
            Err(_) => logs::stream(cx, Kind::Task, &task.id.to_string()).await,
            response => response,
        },
        (Method::POST, "exec") if task.node_id != cx.local_node() => match response.await? {
            refusal if !refusal.status().is_success() => Ok(refusal),
            created => {
                let created = body::response_object(created).await?;
                let id = containers::exec_id(created["Id"].as_str().unwrap_or_default(), &task);
                Ok(body::json(StatusCode::CREATED, &json!({"Id": id})))
            }
        },
        _ => response.await,
    }
}

/// Forwards a request for an exec. The ID of an exec on another node also names its container.
pub(crate) async fn exec(
    cx: &Context,
    id: &str,
    operation: &str,
    request: Request,
) -> Result<Response> {
    let Some((of_engine, container)) = containers::split_exec_id(id) else {
        return cx.forward(request).await;
    };
    cx.shared.interrupted_execs.check(of_engine)?;
    let missing = || ApiError::not_found(format!("exec {of_engine}"));
    let (state, task) = find(cx, container).await?.ok_or_else(missing)?;
    let operation = format!("exec/{of_engine}/{operation}");
    remote::forward(cx, &state, &task, &operation, request).await
}

/// Resolves a container name or ID to its task, if it has one.
pub(crate) async fn find(cx: &Context, wanted: &str) -> Result<Option<(Arc<State>, Arc<Task>)>> {
    let Some(state) = cx.best_effort_state().await else {
        return Ok(None);
    };
    let candidates = containers::candidates(&state, wanted);
    let is_partial = |task: &&Arc<Task>| !containers::is_exact_match(task, wanted);
    let mut local = None;
    if let Some(engine) = cx.engine().filter(|_| candidates.iter().any(is_partial)) {
        let name = utf8_percent_encode(wanted, NON_ALPHANUMERIC);
        local = match engine.get_json(uri(format!("/containers/{name}/json"))?).await {
            Err(error) if error.status == StatusCode::NOT_FOUND => None,
            found => Some(found?),
        };
    }
    let task = containers::choose(wanted, candidates, local.as_ref())?.cloned();
    Ok(task.map(|task| (state, task)))
}

/// Forwards a request to the engine that has a task's container.
pub(crate) async fn send(
    cx: &Context,
    state: &State,
    task: &Task,
    operation: &str,
    mut request: Request,
) -> Result<Response> {
    if task.node_id != cx.local_node() {
        return remote::forward(cx, state, task, operation, request).await;
    }
    // Use the ID, because the engine cannot resolve `SERVICE.SLOT`.
    let (version, query) = (&cx.version_prefix, request.uri().query());
    let path = format!("{version}/containers/{}/{operation}", containers::id(task));
    let (path, query) = (path.trim_end_matches('/'), query.unwrap_or_default());
    *request.uri_mut() = uri(format!("{path}?{query}"))?;
    cx.forward(request).await
}

/// Returns the engine's inspection of a container, with details from the cluster added. If the
/// engine is unreachable, builds the inspection from the cluster state, because the Docker CLI
/// inspects a container before most commands.
async fn inspect(
    state: &State,
    task: &Task,
    response: impl Future<Output = Result<Response>>,
) -> Response {
    let of_engine = async {
        let response = response.await?;
        if !response.status().is_success() {
            return Ok(response);
        }
        let mut shown = body::response_object(response).await?;
        containers::add_to_inspection(state, task, &mut shown);
        Ok::<_, ApiError>(body::ok(&shown))
    };
    let why = match timeout(INSPECT_TIMEOUT, of_engine).await {
        Ok(Ok(response)) => return response,
        Ok(Err(error)) => error.message,
        Err(_) => "its engine does not answer".to_owned(),
    };
    body::ok(&containers::inspection(state, task, &why))
}
