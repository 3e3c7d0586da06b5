//! The proxy through which all client requests reach this node's engine. Requests that do not
//! involve a cluster network are forwarded unchanged.

use std::fmt::Display;
use std::io;
use std::sync::Arc;

use bytes::Bytes;
use engine_client::{CallError, LongQuery, error_message, query_of};
use executor::{BoxFuture, EngineProxy, ExecError, HttpBody};
use http::header::{CONTENT_LENGTH, CONTENT_TYPE, TRANSFER_ENCODING};
use http::request::Parts;
use http::{HeaderMap, HeaderValue, Method, StatusCode};
use http_body_util::{BodyExt, Full, Limited};
use overlay::attached_network_name;
use serde_json::{Value, json};
use types::Network;

use super::resolv;
use super::rewrite::{self, text};
use super::task_filter::TaskFilter;
use super::task_networks::TaskNetworks;
use crate::engine::{ApiVersion, Engine};
use crate::networks::Networks;
use crate::quirks::{self, API_SEVERAL_ENDPOINTS};

type Request = http::Request<HttpBody>;
type Response = http::Response<HttpBody>;

/// The maximum size of a request body that the proxy parses.
const BODY_BYTES_MAX: usize = 4 << 20;

/// The option that names an interface. The engine applies it only for its built-in drivers.
const IFNAME_OPTION: &str = "com.docker.network.endpoint.ifname";

/// The reason why the proxy could not complete a request.
pub(super) enum ProxyError {
    NoResponse(io::Error),
    Refused(StatusCode, String),
}

impl From<io::Error> for ProxyError {
    fn from(error: io::Error) -> Self {
        Self::NoResponse(error)
    }
}

impl From<CallError> for ProxyError {
    fn from(error: CallError) -> Self {
        let (CallError::Connect(error) | CallError::Http(error)) = error;
        Self::NoResponse(error)
    }
}

fn invalid(why: impl Display) -> ProxyError {
    ProxyError::Refused(StatusCode::BAD_REQUEST, why.to_string())
}

fn not_attached(name: &str, error: &ExecError) -> ProxyError {
    let status =
        if error.is_temporary() { StatusCode::SERVICE_UNAVAILABLE } else { StatusCode::FORBIDDEN };
    ProxyError::Refused(status, format!("Could not attach to network {name}: {error}"))
}

/// This node's engine, with the attachable networks of the cluster.
#[derive(Debug, Clone)]
pub(crate) struct Proxy {
    pub(crate) engine: Engine,
    networks: Arc<Networks>,
}

impl EngineProxy for Proxy {
    fn send(&self, request: Request) -> BoxFuture<'_, io::Result<Response>> {
        Box::pin(self.forward(request))
    }

    fn find<'a>(&'a self, name: &'a str) -> BoxFuture<'a, Result<Option<Network>, ExecError>> {
        Box::pin(self.networks.attachments.find(name))
    }
}

impl Proxy {
    pub(crate) fn new(engine: &Engine, networks: &Arc<Networks>) -> Self {
        Self { engine: engine.clone(), networks: networks.clone() }
    }

    /// Forwards a client's request over a new connection.
    ///
    /// # Errors
    /// If the engine does not respond.
    pub(crate) async fn forward(&self, request: Request) -> io::Result<Response> {
        let method = request.method().clone();
        let path = request.uri().path().to_owned();
        let parts: Vec<_> = path.split('/').filter(|part| !part.is_empty()).collect();
        let has_version = parts.first().is_some_and(|first| first.starts_with("v1."));

        let response = match (method.as_str(), &parts[usize::from(has_version)..]) {
            ("POST", ["containers", "create"]) => Box::pin(self.create(request)).await,
            ("POST", ["networks", "create"]) => {
                let response = self.send_unchanged(request).await;
                self.networks.created_by_client.notify_one();
                return response;
            }
            ("POST", ["networks", name, "connect"]) => Box::pin(self.connect(name, request)).await,
            ("POST", ["networks", name, "disconnect"]) => {
                Box::pin(self.disconnect(name, request)).await
            }
            ("PUT", ["containers", name, "archive"]) => Box::pin(self.copy_in(name, request)).await,
            ("GET", ["containers", "json"] | ["containers", _, "json"]) => {
                Box::pin(self.inspect_or_list(request)).await
            }
            ("GET", ["events"] | ["networks", ..]) if has_version => {
                return self.send_unchanged(self.with_supported_version(request, parts[0])).await;
            }
            _ => return self.send_unchanged(request).await,
        };

        match response {
            Ok(response) => Ok(response),
            Err(ProxyError::NoResponse(error)) => Err(error),
            Err(ProxyError::Refused(status, why)) => {
                Ok(json_response(status, &json!({"message": why})))
            }
        }
    }

    /// Extracts an archive in a container, and responds only when its files are durable.
    async fn copy_in(&self, container: &str, request: Request) -> Result<Response, ProxyError> {
        let response = self.send_unchanged(request).await?;
        if response.status().is_success()
            && let Err(error) = crate::flush::container(&self.engine, container).await
        {
            let why = format!("cannot write the copied files to the disk: {error}");
            return Err(ProxyError::Refused(StatusCode::INTERNAL_SERVER_ERROR, why));
        }
        Ok(response)
    }

    /// Raises the API version in a request's path to the oldest one that the engine supports.
    /// Traefik requests events and networks with API 1.24, which the cluster accepts but Docker 29
    /// rejects.
    fn with_supported_version(&self, mut request: Request, given: &str) -> Request {
        let (major, minor) = quirks::numbers(given.strip_prefix('v'));
        let oldest = self.engine.quirks().api_min;
        let served = format!("v{}.{}", oldest.0, oldest.1);
        if ApiVersion(major, minor) < oldest
            && let Ok(uri) = request.uri().to_string().replacen(given, &served, 1).parse()
        {
            *request.uri_mut() = uri;
        }
        request
    }

    async fn send_unchanged(&self, request: Request) -> io::Result<Response> {
        let response = self.engine.address.send(request).await?;
        Ok(response.map(|body| body.map_err(io::Error::other).boxed_unsync()))
    }

    /// Forwards a request whose body has already been read, and possibly rewritten.
    async fn resend(&self, mut head: Parts, body: Bytes) -> Result<Response, ProxyError> {
        let body = sized(&mut head.headers, body);
        Ok(self.send_unchanged(Request::from_parts(head, body)).await?)
    }

    /// Sends a request of the proxy itself. A `null` body is omitted.
    pub(super) async fn call(
        &self,
        method: Method,
        path: &str,
        body: &Value,
    ) -> Result<Value, ProxyError> {
        path.parse::<http::Uri>().map_err(invalid)?;
        let response = self.engine.address.call(method, path, body).await?;
        if response.status().is_success() {
            return Ok(parse(response.body()));
        }
        let message = error_message(response.body()).unwrap_or_default();
        Err(ProxyError::Refused(response.status(), message))
    }

    pub(super) async fn inspect(&self, container: &str) -> Result<Value, ProxyError> {
        let name = container.trim_start_matches('/').as_bytes();
        let name: String = form_urlencoded::byte_serialize(name).collect();
        let path = format!("/containers/{name}/json");
        self.call(Method::GET, &path, &Value::Null).await
    }

    /// Resolves a name to a cluster network. The engine's local networks take precedence, so that
    /// joining a cluster does not change what a name means.
    async fn resolve(&self, name: &str) -> Result<Option<Network>, ProxyError> {
        if !rewrite::may_be_cluster_network(name) {
            return Ok(None);
        }

        // The engine also finds a network by a prefix of its ID. A short prefix may be an accident,
        // so a cluster network with exactly that name wins.
        let path = format!("/networks/{name}");
        let is_local_prefix = match self.call(Method::GET, &path, &Value::Null).await {
            Ok(local) if local["Name"] == name || local["Id"] == name => return Ok(None),
            Ok(_) => true,
            Err(ProxyError::Refused(StatusCode::NOT_FOUND, _)) => false,
            Err(ProxyError::Refused(..)) => return Ok(None),
            Err(no_response) => return Err(no_response),
        };
        if is_local_prefix && name.len() >= overlay::SHORT_ID_LEN {
            return Ok(None);
        }

        match self.networks.attachments.find(name).await {
            Ok(found) => {
                Ok(found
                    .filter(|network| !is_local_prefix || network.spec.annotations.name == name))
            }
            Err(_) if is_local_prefix => Ok(None),
            Err(error) => Err(not_attached(name, &error)),
        }
    }

    async fn ensure_created(&self, network: &Network) -> Result<(), ProxyError> {
        let name = attached_network_name(network);
        let provided = self.networks.ensure_network(&self.engine, &name, network).await;
        provided.map_err(|error| not_attached(&network.spec.annotations.name, &error))
    }

    /// Runs `work` to completion even if the client disconnects, and prevents the removal of
    /// networks meanwhile.
    async fn with_networks_held<F>(
        &self,
        work: impl FnOnce(Self) -> F,
    ) -> Result<Response, ProxyError>
    where
        F: Future<Output = Result<Response, ProxyError>> + Send + 'static,
    {
        let networks = self.networks.clone();
        let work = work(self.clone());

        let done = tokio::spawn(async move {
            let held = networks.block_removal().await;
            let response = work.await;
            drop(held);
            if !response.as_ref().is_ok_and(|response| response.status().is_success()) {
                networks.released.notify_one();
            }
            response
        });
        done.await.map_err(io::Error::other)?
    }

    async fn create(&self, request: Request) -> Result<Response, ProxyError> {
        let (head, bytes) = read(request).await?;
        let mut body = parse(&bytes);

        let mut cluster_networks: Vec<(Network, Value)> = Vec::new();
        for name in rewrite::network_names(&body) {
            if let Some(network) = self.resolve(&name).await? {
                let requested = rewrite::take_endpoint(&mut body, &name, &network);
                rewrite::address(&requested).map_err(invalid)?;
                // A network may appear twice, by ID and by name.
                match cluster_networks.iter_mut().find(|(known, _)| known.id == network.id) {
                    Some((_, settings)) => *settings = requested,
                    None => cluster_networks.push((network, requested)),
                }
            }
        }
        let Some((first, _)) = cluster_networks.first() else {
            return self.resend(head, bytes).await;
        };

        rewrite::add_cluster_dns(&mut body, first, &dataplane::name_servers());
        let names =
            cluster_networks.iter().map(|(network, _)| network.spec.annotations.name.as_str());
        rewrite::add_search_domains(
            &mut body,
            &names.collect::<Vec<_>>(),
            &crate::dns_search::node_resolv_conf(),
        );

        self.with_networks_held(|this| async move {
            this.create_on(head, body, &cluster_networks).await
        })
        .await
    }

    async fn create_on(
        &self,
        head: Parts,
        mut body: Value,
        cluster_networks: &[(Network, Value)],
    ) -> Result<Response, ProxyError> {
        // In the cluster view, the client may have negotiated its API version with a newer engine.
        let later = if self.engine.api() < API_SEVERAL_ENDPOINTS {
            rewrite::keep_one_endpoint(&mut body)
        } else {
            Vec::new()
        };

        for (network, _) in cluster_networks {
            self.ensure_created(network).await?;
        }
        let response = self.resend(head, body.to_string().into()).await?;
        if !response.status().is_success() {
            return Ok(response);
        }

        let mut created = parse(&response.into_body().collect().await?.to_bytes());
        let id = text(&created["Id"]);
        if let Err(failure) = self.reconnect_with_id(id, cluster_networks, &later).await {
            let path = format!("/containers/{id}?v=1");
            let _best_effort = self.call(Method::DELETE, &path, &Value::Null).await;
            return Err(failure);
        }

        let names_interface = |settings: &Value| settings["DriverOpts"][IFNAME_OPTION].is_string();
        if cluster_networks.iter().any(|(_, settings)| names_interface(settings)) {
            let mut warnings = rewrite::texts(&created["Warnings"]);
            warnings.push(format!("{IFNAME_OPTION} has no effect on an overlay network"));
            created["Warnings"] = warnings.into();
        }
        Ok(json_response(StatusCode::CREATED, &created))
    }

    /// Reconnects a new container with its ID in each endpoint's options, because the engine does
    /// not pass the ID to the driver.
    async fn reconnect_with_id(
        &self,
        id: &str,
        ours: &[(Network, Value)],
        others: &[(String, Value)],
    ) -> Result<(), ProxyError> {
        for (name, settings) in others {
            let name: String = form_urlencoded::byte_serialize(name.as_bytes()).collect();
            let body = json!({"Container": id, "EndpointConfig": settings});
            self.call(Method::POST, &format!("/networks/{name}/connect"), &body).await?;
        }
        let container = self.inspect(id).await?;
        for (network, requested) in ours {
            let name = attached_network_name(network);
            if rewrite::endpoints(&container).any(|(on, _)| *on == name) {
                let path = format!("/networks/{name}/disconnect");
                self.call(Method::POST, &path, &json!({"Container": id})).await?;
            }
            let created = &container["NetworkSettings"]["Networks"][&name];
            let requested = rewrite::with_engine_options(requested, created);
            self.connect_to(&container, network, &requested).await?;
        }
        Ok(())
    }

    async fn connect_to(
        &self,
        container: &Value,
        network: &Network,
        requested: &Value,
    ) -> Result<(), ProxyError> {
        let body = rewrite::connect_body(container, network, requested).map_err(invalid)?;
        let path = format!("/networks/{}/connect", attached_network_name(network));
        self.call(Method::POST, &path, &body).await.map(drop)
    }

    async fn connect(&self, name: &str, request: Request) -> Result<Response, ProxyError> {
        let (head, bytes) = read(request).await?;
        let Some(network) = self.resolve(name).await? else {
            return self.resend(head, bytes).await;
        };
        let body = parse(&bytes);
        let container = self.inspect(text(&body["Container"])).await?;
        if !container["Config"]["Labels"][executor::LABEL_TASK_ID].is_null() {
            let why = "the container is a task; use `docker service update --network-add`";
            return Err(not_attached(name, &ExecError::rejected(why)));
        }

        let engine_name = attached_network_name(&network);
        let is_connected = rewrite::endpoints(&container).any(|(on, _)| *on == engine_name);
        if is_connected && container["State"]["Running"] == true {
            let container = text(&container["Name"]).trim_start_matches('/');
            let why = format!(
                "endpoint with name {container} already exists in network {name}: {container} is \
                 already attached to network {name}"
            );
            return Err(ProxyError::Refused(StatusCode::FORBIDDEN, why));
        }
        rewrite::address(&body["EndpointConfig"]).map_err(invalid)?;

        self.with_networks_held(|this| async move {
            this.ensure_created(&network).await?;
            // The engine would keep the earlier settings, which hold the aliases.
            if is_connected {
                let path = format!("/networks/{engine_name}/disconnect");
                this.call(Method::POST, &path, &json!({"Container": container["Id"]})).await?;
            }
            this.connect_to(&container, &network, &body["EndpointConfig"]).await?;
            resolv::update(&this, text(&container["Id"])).await;
            Ok(Response::default())
        })
        .await
    }

    /// Disconnects a container without asking a manager: the container lists its networks,
    /// including removed ones.
    async fn disconnect(&self, name: &str, request: Request) -> Result<Response, ProxyError> {
        let (head, bytes) = read(request).await?;
        let body = parse(&bytes);
        let container = self.inspect(text(&body["Container"])).await.unwrap_or_default();

        let is_local_network = container["NetworkSettings"]["Networks"][name].is_object();
        if is_local_network {
            return self.resend(head, bytes).await;
        }
        let found = rewrite::endpoints(&container)
            .find(|(engine_name, _)| rewrite::matches_network(name, engine_name));
        let Some((engine_name, _)) = found else {
            return self.resend(head, bytes).await;
        };

        let path = format!("/networks/{engine_name}/disconnect");
        self.call(Method::POST, &path, &body).await?;
        resolv::update(self, text(&container["Id"])).await;
        Ok(Response::default())
    }

    async fn task_networks(&self) -> Result<TaskNetworks, ProxyError> {
        let all = self.call(Method::GET, "/networks", &Value::Null).await?;
        Ok(TaskNetworks::of(&all))
    }

    async fn inspect_or_list(&self, mut request: Request) -> Result<Response, ProxyError> {
        // A filter by network must use the engine's names.
        let given = query_of(&request).to_owned();
        let filters_by_network = rewrite::filter(&given, &TaskNetworks::default()).is_some();
        if filters_by_network {
            let query = rewrite::filter(&given, &self.task_networks().await?).unwrap_or_default();
            set_query(&mut request, &query)?;
        }
        let task_filter = TaskFilter::parse(query_of(&request));
        if let Some(filter) = &task_filter {
            set_query(&mut request, &filter.engine_query)?;
        }

        let (mut head, body) = self.send_unchanged(request).await?.into_parts();
        let mut bytes = body.collect().await?.to_bytes();

        if let Some(filter) = task_filter
            && let Value::Array(mut rows) = parse(&bytes)
        {
            filter.apply(&mut rows);
            bytes = format!("{}\n", Value::Array(rows)).into();
        }

        // The response is parsed only if it may contain names that the client does not know.
        let has_tasks = TaskNetworks::may_apply(&bytes);
        if head.status.is_success() && (has_tasks || rewrite::may_differ(&bytes)) {
            let task_networks = if has_tasks {
                self.task_networks().await.unwrap_or_default()
            } else {
                TaskNetworks::default()
            };
            let restore = |container: &mut Value| {
                rewrite::restore_client_view(container);
                task_networks.restore_client_view(container);
            };

            let mut shown = parse(&bytes);
            match &mut shown {
                Value::Array(rows) => rows.iter_mut().for_each(restore),
                container => restore(container),
            }
            bytes = format!("{shown}\n").into();
        }

        let body = sized(&mut head.headers, bytes);
        Ok(Response::from_parts(head, body))
    }
}

const JSON: HeaderValue = HeaderValue::from_static("application/json");

fn set_query(request: &mut Request, query: &str) -> Result<(), ProxyError> {
    match request.extensions_mut().get_mut() {
        Some(LongQuery(long)) => *long = query.into(),
        None => {
            let uri = format!("{}?{query}", request.uri().path());
            *request.uri_mut() = uri.parse().map_err(invalid)?;
        }
    }
    Ok(())
}

async fn read(request: Request) -> Result<(Parts, Bytes), ProxyError> {
    let (head, body) = request.into_parts();
    let collected = Limited::new(body, BODY_BYTES_MAX)
        .collect()
        .await
        .map_err(|why| invalid(format!("the body cannot be read: {why}")))?;
    Ok((head, collected.to_bytes()))
}

/// Parses a JSON body. Invalid JSON becomes `null`, which names no cluster network, so an invalid
/// request is forwarded unchanged and the engine rejects it.
fn parse(bytes: &[u8]) -> Value {
    serde_json::from_slice(bytes).unwrap_or_default()
}

/// Returns `bytes` as a body, and updates the headers to state its length.
fn sized(headers: &mut HeaderMap, bytes: Bytes) -> HttpBody {
    headers.remove(TRANSFER_ENCODING);
    headers.insert(CONTENT_LENGTH, bytes.len().into());
    Full::new(bytes).map_err(|never| match never {}).boxed_unsync()
}

fn json_response(status: StatusCode, value: &Value) -> Response {
    let (mut head, ()) = http::Response::new(()).into_parts();
    head.status = status;
    head.headers.insert(CONTENT_TYPE, JSON);
    let body = sized(&mut head.headers, format!("{value}\n").into());
    Response::from_parts(head, body)
}
