//! Sends the cluster view's own requests to the engine of one node, or of all nodes.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use docker_api::{ApiError, Result, standalone};
use futures_util::{StreamExt, stream};
use http::{Method, StatusCode};
use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, utf8_percent_encode};
use serde_json::Value;
use store::State;
use tokio::time::timeout;
use types::{NodeId, NodeRole};

use crate::body::{self, Request, Response};
use crate::context::Context;
use crate::networks::{tables, uri};
use crate::remote;

/// The maximum number of engines that one request queries concurrently.
pub(crate) const AT_ONCE_MAX: usize = 64;

/// The timeout of a `GET`, so that one hung engine does not block the whole response.
const LOOK_MAX: Duration = Duration::from_secs(10);

/// The characters that cannot occur in the name of a container, image, volume or network.
const NO_NAME: &AsciiSet = &NON_ALPHANUMERIC
    .remove(b'_')
    .remove(b'.')
    .remove(b':')
    .remove(b'@')
    .remove(b'-')
    .remove(b'/');

/// The engines of the cluster as one request sees them.
#[derive(Clone)]
pub(crate) struct Engines {
    pub(crate) cx: Context,
    pub(crate) state: Arc<State>,
}

/// The responses of several engines to one request. Engines that returned 404 are omitted.
#[derive(Default)]
pub(crate) struct Answers {
    pub(crate) found: BTreeMap<NodeId, Value>,
    pub(crate) failed: BTreeMap<NodeId, ApiError>,
}

impl Answers {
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
pub(crate) fn escaped(name: &str) -> String {
    utf8_percent_encode(name, NO_NAME).to_string()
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
pub(crate) async fn success(answer: Response) -> Result<Response> {
    let status = answer.status();
    if status.is_success() {
        return Ok(answer);
    }
    let said = body::answered(answer).await.unwrap_or_default();
    Err(ApiError::of_engine(status, &said))
}

impl Engines {
    pub(crate) async fn of(cx: &Context) -> Result<Self> {
        let ledger = cx.ledger()?;
        let state = tables(cx).await.unwrap_or_else(|| ledger.state());
        let cx = cx.clone();
        Ok(Self { cx, state })
    }

    /// Returns this node and all nodes that accept engine requests, including those that are down.
    pub(crate) fn all(&self) -> BTreeSet<NodeId> {
        let others = standalone::engines(&self.state).map(|node| node.id);
        others.chain(self.cx.here()).collect()
    }

    /// Returns the managers. Only they are trusted to decide what another node runs or mounts.
    pub(crate) fn managers(&self) -> BTreeSet<NodeId> {
        let role = |id: &NodeId| self.state.nodes().get(*id).map(|node| node.role);
        let all = self.all().into_iter();
        all.filter(|id| role(id) == Some(NodeRole::Manager))
            .collect()
    }

    pub(crate) fn name(&self, node: NodeId) -> String {
        self.state.node_name(node)
    }

    /// Sends a request with an unversioned path, using the client's API version.
    pub(crate) async fn send(&self, node: NodeId, mut request: Request) -> Result<Response> {
        if Some(node) == self.cx.here() {
            *request.uri_mut() = uri(format!("{}{}", self.cx.version_prefix, request.uri()))?;
            return self.cx.pass(request).await;
        }
        let has_leader = self.cx.manager()?.knows_leader();
        if !has_leader || !standalone::is_up(&self.state, node) {
            let why = if has_leader {
                "is down"
            } else {
                "cannot be asked without a leader"
            };
            return Err(ApiError::unavailable(format!(
                "node {} {why}",
                self.name(node)
            )));
        }
        remote::pass_to_node(&self.cx, &self.state, node, request).await
    }

    /// Sends a request and returns the JSON response. Fails on an error status.
    pub(crate) async fn call(
        &self,
        node: NodeId,
        method: Method,
        path: &str,
        body: &Value,
    ) -> Result<Value> {
        let answer = Box::pin(self.send(node, request(method, path, body)?)).await?;
        body::answered(success(answer).await?).await
    }

    /// Sends a `GET` request. Returns `None` on a 404.
    pub(crate) async fn get(&self, node: NodeId, path: &str) -> Result<Option<Value>> {
        let late = |_| ApiError::unavailable(format!("node {} does not answer", self.name(node)));
        let answer = timeout(LOOK_MAX, self.call(node, Method::GET, path, &Value::Null));
        known(answer.await.map_err(late)?)
    }

    /// Sends a `DELETE` request. Returns `None` on a 404.
    pub(crate) async fn delete(&self, node: NodeId, path: &str) -> Result<Option<Value>> {
        known(self.call(node, Method::DELETE, path, &Value::Null).await)
    }

    /// Sends a `GET` request to each of `nodes`.
    pub(crate) async fn get_each(&self, nodes: BTreeSet<NodeId>, path: &str) -> Answers {
        gather(nodes, |node| self.get(node, path)).await
    }

    /// Sends a `GET` request to all engines.
    pub(crate) async fn get_all(&self, path: &str) -> Answers {
        self.get_each(self.all(), path).await
    }
}

fn known(answer: Result<Value>) -> Result<Option<Value>> {
    match answer {
        Err(error) if error.status == StatusCode::NOT_FOUND => Ok(None),
        answer => answer.map(Some),
    }
}

/// Queries several engines concurrently.
pub(crate) async fn gather<F>(nodes: BTreeSet<NodeId>, ask: impl Fn(NodeId) -> F) -> Answers
where
    F: Future<Output = Result<Option<Value>>>,
{
    let named = |node, answer: F| async move { (node, answer.await) };
    let asked: Vec<_> = nodes
        .into_iter()
        .map(|node| named(node, ask(node)))
        .collect();
    let (mut answered, mut all) = (
        stream::iter(asked).buffer_unordered(AT_ONCE_MAX),
        Answers::default(),
    );
    while let Some((node, answer)) = answered.next().await {
        match answer {
            Ok(found) => all.found.extend(found.map(|value| (node, value))),
            Err(error) => _ = all.failed.insert(node, error),
        }
    }
    all
}
