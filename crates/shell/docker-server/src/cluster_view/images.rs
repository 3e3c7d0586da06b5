//! The cluster view: the images of all nodes.

use std::pin::pin;

use docker_api::{ApiError, Result, images, standalone};
use futures_util::StreamExt;
use http::header::CONTENT_TYPE;
use http::{HeaderValue, Method, StatusCode};
use serde_json::{Value, json};
use types::NodeId;

use super::engines::{self, Engines, Responses, error_for_status, escape, gather};
use super::remote::REGISTRY_AUTH;
use crate::body::{self, JSON, Request, Response, Sink};

fn missing(name: &str) -> ApiError {
    ApiError::new(StatusCode::NOT_FOUND, format!("No such image: {name}"))
}

pub(crate) async fn list(engines: &Engines, query: &str) -> Result<Response> {
    let responses = engines.get_all(&format!("/images/json?{query}")).await;
    Ok(body::ok(&images::merged(responses.checked()?.found.into_values())))
}

/// Inspects an image, preferring this node's copy, then another manager's, then any node's.
pub(crate) async fn inspect(engines: &Engines, path: &str) -> Result<Response> {
    let name = path.trim_start_matches("images/").rsplit_once('/');
    let path = format!("/{}", escape(path));
    let found = match find_on_managers(engines, &path).await? {
        Some(found) => Some(found),
        None => engines.get_all(&path).await.found.pop_first(),
    };
    let (_, image) = found.ok_or_else(|| missing(name.unwrap_or_default().0))?;
    Ok(body::ok(&image))
}

/// This node's image, or else the newest that another manager has.
async fn find_on_managers(engines: &Engines, path: &str) -> Result<Option<(NodeId, Value)>> {
    if let Some(local_node) = engines.cx.local_node()
        && let Some(image) = engines.get(local_node, path).await?
    {
        return Ok(Some((local_node, image)));
    }
    let found = engines.get_each(engines.managers(), path).await.found.into_iter();
    Ok(found.max_by_key(|(_, image)| image["Created"].as_str().map(str::to_owned)))
}

pub(crate) async fn remove(engines: &Engines, name: &str, query: &str) -> Result<Response> {
    let path = format!("/images/{}?{query}", escape(name));
    let mut nodes = engines.all();
    nodes.retain(|node| {
        Some(*node) == engines.cx.local_node() || standalone::is_up(&engines.state, *node)
    });
    let responses = gather(nodes, |node| engines.delete(node, &path)).await;
    if let Some(refusal) = failure(engines, &responses) {
        return Err(refusal);
    }
    let mut removed = Vec::new();
    for line in responses.found.values().filter_map(Value::as_array).flatten() {
        if !removed.contains(line) {
            removed.push(line.clone());
        }
    }
    if responses.found.is_empty() { Err(missing(name)) } else { Ok(body::ok(&removed.into())) }
}

/// Combines the errors of all engines that failed. The status is that of the first.
fn failure(engines: &Engines, responses: &Responses) -> Option<ApiError> {
    let status = responses.failed.values().next()?.status;
    let failed = responses.failed.iter();
    let failed: Vec<_> = failed.map(|(node, e)| (engines.name(*node), e.message.clone())).collect();
    Some(ApiError::new(status, images::summary(&failed)))
}

/// Pulls on all nodes that are up, and fails if any pull fails.
pub(crate) fn pull(engines: Engines, request: &Request) -> Response {
    let path = format!("/images/create?{}", executor_docker::query_of(request));
    let login = request.headers().get(REGISTRY_AUTH).cloned();
    let lines = body::produced(|out| async move {
        let pull = |node| pull_on(&engines, node, &path, login.as_ref(), &out);
        let responses = gather(engines.all(), pull).await;
        let nowhere =
            || responses.found.is_empty().then(|| ApiError::unavailable("no engine is up"));
        if let Some(ApiError { message, .. }) = failure(&engines, &responses).or_else(nowhere) {
            let line = json!({"errorDetail": {"message": message}, "error": message});
            out.line(&line).await;
        }
    });
    body::typed(JSON, lines)
}

async fn pull_on(
    engines: &Engines,
    node: NodeId,
    path: &str,
    login: Option<&HeaderValue>,
    out: &Sink,
) -> Result<Option<Value>> {
    let name = engines.name(node);
    if Some(node) != engines.cx.local_node() && !standalone::is_up(&engines.state, node) {
        out.line(&json!({"id": name, "status": "Left out: the node is down"})).await;
        return Ok(None);
    }

    let mut request = engines::request(Method::POST, path, &Value::Null)?;
    if let Some(login) = login {
        request.headers_mut().insert(REGISTRY_AUTH, login.clone());
    }
    let response = error_for_status(Box::pin(engines.send(node, request)).await?).await?;

    let mut lines = pin!(body::response_lines(response));
    while let Some(line) = lines.next().await {
        if let Some(line) = images::progress(&name, line?).map_err(ApiError::unavailable)? {
            out.line(&line).await;
        }
    }
    Ok(Some(Value::Null))
}

/// Copies a manager's image, such as one that was just built, to a node. If no copy is available
/// and the node lacks the image, its engine reports that and the client pulls it.
pub(crate) async fn provide(engines: &Engines, node: NodeId, name: &str) -> Result<()> {
    let path = format!("/images/{}/json", escape(name));
    let present = engines.get(node, &path).await?;

    let described = engines.state.nodes().get(node);
    // Never copy an image that is requested by digest, because a loaded copy lacks the repository
    // digest.
    let is_better = |(_, image): &(NodeId, Value)| {
        !name.contains('@')
            && described.is_some_and(|node| images::supersedes(image, present.as_ref(), node))
    };
    let best = find_on_managers(engines, &path).await.ok().flatten();
    let Some((source, image)) = best.filter(is_better) else {
        // If only other nodes have the image, pull it for the client. Compose would not pull it,
        // because the cluster view lists the image as present.
        if present.is_none() && !engines.get_all(&path).await.found.is_empty() {
            let _reported_on_create = pull_quietly(engines, node, name).await;
        }
        return Ok(());
    };

    let copied = copy(engines, &images::tagged(name, &image), source, node).await;
    copied.map_err(|why| {
        let from = engines.name(source);
        let to = engines.name(node);
        ApiError::unavailable(format!("cannot copy image {name} from {from} to {to}: {why}"))
    })
}

async fn copy(engines: &Engines, name: &str, from: NodeId, to: NodeId) -> Result<()> {
    let path = format!("/images/{}/get", escape(name));
    let save = engines::request(Method::GET, &path, &Value::Null)?;
    let archive = error_for_status(Box::pin(engines.send(from, save)).await?).await?;
    let mut load = engines::request(Method::POST, "/images/load?quiet=1", &Value::Null)?;
    let tar = HeaderValue::from_static("application/x-tar");
    load.headers_mut().insert(CONTENT_TYPE, tar);
    *load.body_mut() = archive.into_body();
    finish(engines, to, load).await
}

async fn pull_quietly(engines: &Engines, node: NodeId, name: &str) -> Result<()> {
    // Without a tag, the engine pulls all tags.
    let has_tag = name.rsplit('/').next().is_some_and(|last| last.contains(':'));
    let tag = if has_tag { "" } else { "latest" };
    let path = format!("/images/create?fromImage={}&tag={tag}", escape(name));
    finish(engines, node, engines::request(Method::POST, &path, &Value::Null)?).await
}

/// Reads the progress of a load or a pull to its end.
async fn finish(engines: &Engines, node: NodeId, request: Request) -> Result<()> {
    let response = error_for_status(Box::pin(engines.send(node, request)).await?).await?;
    let mut lines = pin!(body::response_lines(response));
    while let Some(line) = lines.next().await {
        if let Some(why) = images::failure(&line?) {
            return Err(ApiError::unavailable(why));
        }
    }
    Ok(())
}
