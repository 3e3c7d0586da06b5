//! Sends the cluster view's own requests to the engine of one node, or of all nodes.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use cluster_state::State;
use docker_api::{ApiError, Result, standalone};
use futures_util::{StreamExt, stream};
use http::{Method, StatusCode};
use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, utf8_percent_encode};
use serde_json::Value;
use tokio::time::timeout;
use types::{NodeId, NodeRole};

use super::remote;
use crate::body::{self, Request, Response, uri};
use crate::context::Context;

/// The maximum number of engines that one request queries concurrently.
pub(crate) const CONCURRENCY_MAX: usize = 64;

/// The timeout of a `GET`, so that one hung engine does not block the whole response.
const GET_TIMEOUT: Duration = Duration::from_secs(10);

/// The characters that cannot occur in the name of a container, image, volume or network.
const ESCAPED: &AsciiSet =
    &NON_ALPHANUMERIC.remove(b'_').remove(b'.').remove(b':').remove(b'@').remove(b'-').remove(b'/');

/// The engines of the cluster as one request sees them.
#[derive(Clone)]
pub(crate) struct Engines {
    pub(crate) cx: Context,
    pub(crate) state: Arc<State>,
}

/// The responses of several engines to one request. Engines that returned 404 are omitted.
#[derive(Default)]
pub(crate) struct Responses {
    pub(crate) found: BTreeMap<NodeId, Value>,
    pub(crate) failed: BTreeMap<NodeId, ApiError>,
}

impl Responses {
    pub(crate) fn nodes(&self) -> BTreeSet<NodeId> {
        self.found.keys().copied().collect()
    }

    /// Fails if no engine succeeded and one of them rejected the request.
    pub(crate) fn checked(self) -> Result<Self> {
        let mut errors = self.failed.values();
        match errors.find(|error| error.status != StatusCode::SERVICE_UNAVAILABLE) {
            Some(error) if self.found.is_empty() => Err(error.clone()),
            _ => Ok(self),
        }
    }
}

/// Percent-encodes user input for a path or a query.
pub(crate) fn escape(name: &str) -> String {
    utf8_percent_encode(name, ESCAPED).to_string()
}

/// Builds a request for an unversioned path. A `null` body is omitted.
pub(crate) fn request(method: Method, path: &str, body: &Value) -> Result<Request> {
    let mut request = Request::default();
    (*request.method_mut(), *request.uri_mut()) = (method, uri(path.to_owned())?);
    if !body.is_null() {
        body::replace(&mut request, body);
    }
    Ok(request)
}

/// Converts an error response into an error.
pub(crate) async fn error_for_status(response: Response) -> Result<Response> {
    let status = response.status();
    if status.is_success() {
        return Ok(response);
    }
    let error = body::response_json(response).await.unwrap_or_default();
    Err(ApiError::from_engine(status, &error))
}

impl Engines {
    pub(crate) async fn of(cx: &Context) -> Result<Self> {
        let store = cx.store()?;
        let state = cx.best_effort_state().await.unwrap_or_else(|| store.state());
        let cx = cx.clone();
        Ok(Self { cx, state })
    }

    /// Returns this node and all nodes that accept engine requests, including those that are down.
    pub(crate) fn all(&self) -> BTreeSet<NodeId> {
        let others = standalone::engines(&self.state).map(|node| node.id);
        others.chain(self.cx.local_node()).collect()
    }

    /// Returns the managers. Only they are trusted to decide what another node runs or mounts.
    pub(crate) fn managers(&self) -> BTreeSet<NodeId> {
        let role = |id: &NodeId| self.state.nodes().get(*id).map(|node| node.role);
        let all = self.all().into_iter();
        all.filter(|id| role(id) == Some(NodeRole::Manager)).collect()
    }

    pub(crate) fn name(&self, node: NodeId) -> String {
        self.state.node_name(node)
    }

    /// Sends a request with an unversioned path, using the client's API version.
    pub(crate) async fn send(&self, node: NodeId, mut request: Request) -> Result<Response> {
        if Some(node) == self.cx.local_node() {
            *request.uri_mut() = uri(format!("{}{}", self.cx.version_prefix, request.uri()))?;
            return self.cx.forward(request).await;
        }
        let has_leader = self.cx.manager()?.knows_leader();
        if !has_leader || !standalone::is_up(&self.state, node) {
            let why = if has_leader { "is down" } else { "cannot be asked without a leader" };
            return Err(ApiError::unavailable(format!("node {} {why}", self.name(node))));
        }
        remote::forward_to_node(&self.cx, &self.state, node, request).await
    }

    /// Sends a request and returns the JSON response. Fails on an error status.
    pub(crate) async fn call(
        &self,
        node: NodeId,
        method: Method,
        path: &str,
        body: &Value,
    ) -> Result<Value> {
        let response = Box::pin(self.send(node, request(method, path, body)?)).await?;
        body::response_json(error_for_status(response).await?).await
    }

    /// Sends a `GET` request. Returns `None` on a 404.
    pub(crate) async fn get(&self, node: NodeId, path: &str) -> Result<Option<Value>> {
        let late = |_| ApiError::unavailable(format!("node {} does not answer", self.name(node)));
        let response = timeout(GET_TIMEOUT, self.call(node, Method::GET, path, &Value::Null));
        ignore_not_found(response.await.map_err(late)?)
    }

    /// Sends a `DELETE` request. Returns `None` on a 404.
    pub(crate) async fn delete(&self, node: NodeId, path: &str) -> Result<Option<Value>> {
        ignore_not_found(self.call(node, Method::DELETE, path, &Value::Null).await)
    }

    /// Like [`Self::delete`], but also reaches this node through the leader if there is one. The
    /// leader keeps the data of a volume for a while.
    pub(crate) async fn delete_through_leader(&self, node: NodeId, path: &str) -> Result<()> {
        if !self.cx.manager()?.knows_leader() || !standalone::is_up(&self.state, node) {
            return self.delete(node, path).await.map(drop);
        }

        let request = request(Method::DELETE, path, &Value::Null)?;
        let response =
            Box::pin(remote::forward_to_node(&self.cx, &self.state, node, request)).await?;
        ignore_not_found(error_for_status(response).await.map(|_| Value::Null)).map(drop)
    }

    /// Sends a `GET` request to each of `nodes`.
    pub(crate) async fn get_each(&self, nodes: BTreeSet<NodeId>, path: &str) -> Responses {
        gather(nodes, |node| self.get(node, path)).await
    }

    /// Sends a `GET` request to all engines.
    pub(crate) async fn get_all(&self, path: &str) -> Responses {
        self.get_each(self.all(), path).await
    }
}

fn ignore_not_found(response: Result<Value>) -> Result<Option<Value>> {
    match response {
        Err(error) if error.status == StatusCode::NOT_FOUND => Ok(None),
        response => response.map(Some),
    }
}

/// Queries several engines concurrently.
pub(crate) async fn gather<F>(nodes: BTreeSet<NodeId>, ask: impl Fn(NodeId) -> F) -> Responses
where
    F: Future<Output = Result<Option<Value>>>,
{
    let named = |node, response: F| async move { (node, response.await) };
    let requests: Vec<_> = nodes.into_iter().map(|node| named(node, ask(node))).collect();
    let (mut results, mut all) =
        (stream::iter(requests).buffer_unordered(CONCURRENCY_MAX), Responses::default());
    while let Some((node, response)) = results.next().await {
        match response {
            Ok(found) => all.found.extend(found.map(|value| (node, value))),
            Err(error) => _ = all.failed.insert(node, error),
        }
    }
    all
}
