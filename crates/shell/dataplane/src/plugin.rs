//! The adapter between the data plane and Docker.
//!
//! It implements libnetwork's remote driver protocol, which is JSON over a Unix socket.
//!
//! The driver needs state only from `CreateEndpoint` to `Join`. The engine makes these calls in
//! sequence when a container starts, and starts over if they are interrupted.

use std::collections::HashMap;
use std::io;
use std::net::Ipv4Addr;
use std::os::unix::fs::FileTypeExt;
use std::path::{Path, PathBuf};
use std::pin::Pin;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use bytes::Bytes;
use http::{Request, Response};
use http_body_util::{BodyExt, Full, Limited};
use hyper::body::Incoming;
use hyper::service::service_fn;
use hyper_util::rt::TokioIo;
use serde_json::{Value, json};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{UnixListener, UnixStream};
use tokio::time::Instant;
use tokio_util::task::AbortOnDropHandle;
use types::network::ipv4_without_prefix;
use types::{NetworkId, TaskId};

use crate::namespace::CommandError;
use crate::plane::{self, LazyPlane, Plane};
use crate::ports::Ports;
use crate::script::mac;

/// Name of the driver, as engines list it.
pub const DRIVER: &str = types::node::NETWORK_PLUGIN;

/// Where engines look for plugins.
pub const PLUGIN_DIR: &str = "/run/docker/plugins";

/// Endpoint option with the id of the cluster's network.
pub const NETWORK_OPTION: &str = "swarmd.network";

/// Endpoint option with the address of the task, in CIDR notation.
pub const ADDRESS_OPTION: &str = "swarmd.address";

/// Endpoint option with the IPv6 address of the task, on a dual-stack network.
pub const IPV6_ADDRESS_OPTION: &str = "swarmd.ipv6-address";

/// Endpoint option with an address that the engine is to take for the container's gateway.
pub const GATEWAY_OPTION: &str = "swarmd.gateway";

/// Endpoint option with the id of the task. Containers of older versions lack it.
pub const TASK_OPTION: &str = "swarmd.task";

/// Endpoint option of a standalone container, which is passed to the [`AttachmentHandler`].
pub const ATTACHMENT_OPTION: &str = "swarmd.attachment";

/// The suffix of a transient start error. Engines store it as the container's error.
pub const TRY_AGAIN: &str = "start it again when the cluster answers";

/// Why `--mac-address` is refused.
pub const NO_OWN_MAC: &str = "on networks of the cluster hardware addresses cannot be chosen";

/// How long a standalone container waits for its network. Engines time out after 30 s.
const UPDATE_TIMEOUT: Duration = Duration::from_secs(20);

/// A future that an object-safe trait can return.
pub type HandlerFuture<'a, T> = Pin<Box<dyn Future<Output = T> + Send + 'a>>;

/// The addresses that the managers allocated to a standalone container.
#[derive(Debug)]
pub struct GrantedAddress {
    /// The network.
    pub network: NetworkId,
    /// The attachment task.
    pub task: TaskId,
    /// Its address in CIDR notation.
    pub address: String,
    /// Its IPv6 address, on a dual-stack network.
    pub ipv6_address: Option<String>,
}

/// Registers standalone containers with the managers, regardless of who starts and stops them.
pub trait AttachmentHandler: Send + Sync {
    /// Called when the engine creates an endpoint with this [`ATTACHMENT_OPTION`].
    fn begin<'a>(
        &'a self,
        endpoint: &'a str,
        option: &'a str,
    ) -> HandlerFuture<'a, Result<GrantedAddress, String>>;

    /// Called when the engine deletes such an endpoint.
    fn end<'a>(&'a self, endpoint: &'a str) -> HandlerFuture<'a, ()>;

    /// Called when a start fails with [`TRY_AGAIN`] after [`Self::begin`] succeeded.
    fn deferred(&self);

    /// The engine has connected an endpoint of this task or attachment, and has written its
    /// address to the container's files. A container that is starting waits until this returns.
    /// It may be repeated.
    fn joined<'a>(
        &'a self,
        endpoint: &'a str,
        task: TaskId,
        address: Ipv4Addr,
    ) -> HandlerFuture<'a, ()>;
}

/// The maximum request size. Real requests have a few hundred bytes.
const REQUEST_BYTES_MAX: usize = 1 << 20;

/// How long to wait for an earlier driver in this process to stop, and how often to poll.
const PREDECESSOR_WAIT_MAX: Duration = Duration::from_secs(5);
const PREDECESSOR_POLL_PERIOD: Duration = Duration::from_millis(20);

/// The start of the response of the placeholder socket (see [`is_placeholder`]), and how long that
/// response may take on a booting machine.
const PLACEHOLDER_STATUS: &[u8; 12] = b"HTTP/1.1 503";
const PLACEHOLDER_WAIT_MAX: Duration = Duration::from_secs(20);

/// A failure to bind the plugin socket.
#[derive(Debug, thiserror::Error)]
pub enum BindError {
    /// Another daemon serves the socket.
    #[error("another swarmd of this machine serves {}", path.display())]
    Taken {
        /// The socket.
        path: PathBuf,
    },
    /// The socket cannot be created.
    #[error("cannot make the socket {}: {source}", path.display())]
    Socket {
        /// The socket.
        path: PathBuf,
        /// The underlying error.
        source: io::Error,
    },
}

/// Why tasks of this node cannot be on networks.
#[derive(Debug, thiserror::Error)]
pub enum PluginError {
    /// The machine lacks a program or a kernel feature.
    #[error(transparent)]
    Machine(#[from] CommandError),
    /// The plugin socket cannot be bound.
    #[error(transparent)]
    Socket(#[from] BindError),
}

/// Offers the node's data plane to a Docker Engine, until it is dropped.
///
/// The socket also keeps a second daemon of this machine away from the kernel. So it is bound
/// before the plane starts, and removed after the plane is taken down.
#[derive(Debug)]
pub struct DockerPlugin {
    plane: Arc<Plane>,
    dir: PathBuf,
    _server: AbortOnDropHandle<()>,
}

impl DockerPlugin {
    /// Binds the socket in `dir`, starts the plane, and answers the engine.
    ///
    /// # Errors
    /// If the socket cannot be bound, or the machine does not support networks.
    pub async fn start(
        plane: &LazyPlane,
        dir: &Path,
        handler: Arc<dyn AttachmentHandler>,
    ) -> Result<Self, PluginError> {
        let listener = bind(dir).await?;
        let plane = plane.start().await.inspect_err(|_| unbind(dir))?;
        let server = tokio::spawn(serve(listener, plane.ports().clone(), handler));
        Ok(Self { plane, dir: dir.to_owned(), _server: AbortOnDropHandle::new(server) })
    }

    /// Returns the data plane that the plugin serves.
    pub fn plane(&self) -> &Plane {
        &self.plane
    }

    /// Takes the plane down, and removes the socket.
    ///
    /// # Errors
    /// If something could not be removed.
    pub async fn take_down(&self) -> Result<(), CommandError> {
        let removed = self.plane.take_down().await;
        unbind(&self.dir);
        removed
    }

    /// Removes the networks that any daemon created on this machine, unless another one serves the
    /// engine now. May be repeated.
    ///
    /// # Errors
    /// If something could not be removed.
    pub async fn remove_leftovers(dir: &Path) -> Result<(), CommandError> {
        // Without the socket or the programs, this daemon cannot have created anything.
        let Ok(_socket) = bind(dir).await else {
            return Ok(());
        };

        let removed = plane::remove_all().await;
        unbind(dir);
        match removed {
            Err(CommandError::NotRun { .. }) => Ok(()),
            removed => removed,
        }
    }
}

fn socket_path(dir: &Path) -> PathBuf {
    dir.join(format!("{DRIVER}.sock"))
}

/// Removes the socket that [`bind`] made.
fn unbind(dir: &Path) {
    let _not_there = std::fs::remove_file(socket_path(dir));
}

/// Returns whether another daemon serves the socket. If this process itself serves it, the driver
/// belongs to a node that has just stopped, so this function waits for that driver to exit.
async fn is_taken(path: &Path) -> bool {
    let deadline = Instant::now() + PREDECESSOR_WAIT_MAX;
    loop {
        let stream = match UnixStream::connect(path).await {
            Ok(stream) => stream,
            // `WouldBlock` means a full backlog: a server exists, but is not accepting connections.
            Err(error) => return error.kind() == io::ErrorKind::WouldBlock,
        };

        let server = stream.peer_cred().ok().and_then(|peer| peer.pid());
        if server != i32::try_from(std::process::id()).ok() {
            return !is_placeholder(stream).await;
        }

        if Instant::now() >= deadline {
            return true;
        }
        tokio::time::sleep(PREDECESSOR_POLL_PERIOD).await;
    }
}

/// Whether the server is `packaging/swarmd-driver.socket`, which refuses every call until the
/// daemon has started. A driver never answers with that status.
async fn is_placeholder(mut stream: UnixStream) -> bool {
    let mut status = [0; PLACEHOLDER_STATUS.len()];
    let ask = async {
        stream.write_all(b"POST /Plugin.Activate HTTP/1.1\r\nHost: plugin\r\n\r\n").await?;
        stream.read_exact(&mut status).await
    };
    let answered = tokio::time::timeout(PLACEHOLDER_WAIT_MAX, ask).await;
    matches!(answered, Ok(Ok(_))) && status == *PLACEHOLDER_STATUS
}

/// Binds the plugin socket.
///
/// # Errors
/// If another process serves there, or the file system refuses.
async fn bind(dir: &Path) -> Result<UnixListener, BindError> {
    let path = socket_path(dir);
    if is_taken(&path).await {
        return Err(BindError::Taken { path });
    }

    let make = || {
        std::fs::create_dir_all(dir)?;
        if std::fs::symlink_metadata(&path).is_ok_and(|found| found.file_type().is_socket()) {
            std::fs::remove_file(&path)?;
        }
        UnixListener::bind(&path)
    };
    make().map_err(|source| BindError::Socket { path: path.clone(), source })
}

/// An endpoint that the engine has created.
#[derive(Debug, Clone, Copy)]
struct Endpoint {
    network: NetworkId,
    address: Ipv4Addr,
    task: Option<TaskId>,
    /// See [`GATEWAY_OPTION`].
    gateway: Option<Ipv4Addr>,
    is_attachment: bool,
}

/// Where an endpoint asks to be connected. An invalid ID counts as missing.
struct EndpointRequest {
    network: Option<NetworkId>,
    task: Option<TaskId>,
    cidr: String,
    ipv6: Option<String>,
}

impl EndpointRequest {
    /// Reads the options that the executor gives the endpoint of a task.
    fn from_options(options: &Value) -> Self {
        Self {
            network: string_field(options, NETWORK_OPTION).parse().ok(),
            task: string_field(options, TASK_OPTION).parse().ok(),
            cidr: string_field(options, ADDRESS_OPTION).to_owned(),
            ipv6: options[IPV6_ADDRESS_OPTION].as_str().map(str::to_owned),
        }
    }

    fn from_grant(granted: GrantedAddress) -> Self {
        Self {
            network: Some(granted.network),
            task: Some(granted.task),
            cidr: granted.address,
            ipv6: granted.ipv6_address,
        }
    }
}

/// The request handler.
struct Driver {
    ports: Ports,
    endpoints: Mutex<HashMap<String, Endpoint>>,
    handler: Arc<dyn AttachmentHandler>,
}

/// Serves the engine until the task is aborted.
async fn serve(listener: UnixListener, ports: Ports, handler: Arc<dyn AttachmentHandler>) {
    let driver = Arc::new(Driver { ports, endpoints: Mutex::default(), handler });

    // Connections must end with this task. The engine keeps them open, and would otherwise call a
    // stale driver after the node joins another cluster.
    let mut connections = tokio::task::JoinSet::new();
    loop {
        while connections.try_join_next().is_some() {}
        match listener.accept().await {
            Ok((stream, _)) => {
                connections.spawn(serve_connection(stream, driver.clone()));
            }
            Err(error) => {
                tracing::warn!(%error, "the engine cannot ask for networks");
                tokio::time::sleep(Duration::from_secs(1)).await;
            }
        }
    }
}

async fn serve_connection(stream: UnixStream, driver: Arc<Driver>) {
    let answer = service_fn(move |request| {
        let driver = driver.clone();
        async move { Ok::<_, std::convert::Infallible>(driver.respond(request).await) }
    });

    let builder = hyper::server::conn::http1::Builder::new();
    let served = builder.serve_connection(TokioIo::new(stream), answer);
    if let Err(error) = served.await {
        tracing::debug!(%error, "the engine broke off");
    }
}

fn string_field<'a>(request: &'a Value, field: &str) -> &'a str {
    request[field].as_str().unwrap_or_default()
}

impl Driver {
    async fn respond(&self, request: Request<Incoming>) -> Response<Full<Bytes>> {
        let method = request.uri().path().to_owned();
        let body = Limited::new(request.into_body(), REQUEST_BYTES_MAX)
            .collect()
            .await
            .map(|body| body.to_bytes())
            .unwrap_or_default();
        // Some calls have no body.
        let request = serde_json::from_slice(&body).unwrap_or(Value::Null);

        let answer = self.answer(&method, &request).await.unwrap_or_else(|why| {
            tracing::warn!(method, why, "the engine was refused a part of a network");
            json!({ "Err": why })
        });

        let mut response = Response::new(Full::from(answer.to_string()));
        let kind = http::HeaderValue::from_static("application/vnd.docker.plugins.v1+json");
        response.headers_mut().insert(http::header::CONTENT_TYPE, kind);
        response
    }

    async fn answer(&self, method: &str, request: &Value) -> Result<Value, String> {
        let endpoint = string_field(request, "EndpointID");
        match method {
            "/Plugin.Activate" => Ok(json!({ "Implements": ["NetworkDriver"] })),
            "/NetworkDriver.GetCapabilities" => {
                Ok(json!({ "Scope": "local", "ConnectivityScope": "global" }))
            }
            "/NetworkDriver.CreateEndpoint" => self.create(endpoint, request).await,
            "/NetworkDriver.Join" => self.join(endpoint).await,
            "/NetworkDriver.EndpointOperInfo" => {
                let state = self.endpoints().get(endpoint).copied();
                if let Some(Endpoint { task: Some(task), address, .. }) = state {
                    self.handler.joined(endpoint, task, address).await;
                }
                Ok(json!({ "Value": {} }))
            }
            "/NetworkDriver.Leave" => {
                self.ports.remove(endpoint).await;
                Ok(json!({}))
            }
            "/NetworkDriver.DeleteEndpoint" => {
                self.delete(endpoint).await;
                Ok(json!({}))
            }
            // The managers drive network creation, and engines publish host-mode ports themselves.
            _ => Ok(json!({})),
        }
    }

    async fn create(&self, endpoint: &str, request: &Value) -> Result<Value, String> {
        let options = &request["Options"];
        let attachment = options[ATTACHMENT_OPTION].as_str();
        if attachment.is_some() && !string_field(&request["Interface"], "MacAddress").is_empty() {
            return Err(NO_OWN_MAC.into());
        }

        // A task already has its address. A standalone container gets one from the managers now.
        let EndpointRequest { network, task, cidr, ipv6 } = match attachment {
            Some(option) => {
                EndpointRequest::from_grant(self.handler.begin(endpoint, option).await?)
            }
            None => EndpointRequest::from_options(options),
        };
        let (Some(network), Some(address)) = (network, ipv4_without_prefix(&cidr)) else {
            return Err(
                "name the network as the cluster does, at swarmd's Engine API socket".into()
            );
        };

        let gateway = string_field(options, GATEWAY_OPTION).parse().ok();
        let state =
            Endpoint { network, address, task, gateway, is_attachment: attachment.is_some() };
        self.endpoints().insert(endpoint.to_owned(), state);

        let mut interface = json!({ "Address": cidr, "MacAddress": mac(address) });
        if let Some(ipv6) = ipv6 {
            interface["AddressIPv6"] = ipv6.into();
        }
        Ok(json!({ "Interface": interface }))
    }

    async fn delete(&self, endpoint: &str) {
        let state = self.endpoints().remove(endpoint);
        let is_attachment = match state {
            Some(state) => state.is_attachment,
            // An earlier process may have created the endpoint, so check the managers' list.
            None => self.ports.is_listed(endpoint),
        };

        if is_attachment {
            self.handler.end(endpoint).await;
        }
    }

    async fn join(&self, endpoint: &str) -> Result<Value, String> {
        let state = self.endpoints().get(endpoint).copied();
        let Some(Endpoint { network, address, task, gateway, is_attachment }) = state else {
            return Err(format!("swarmd was started again meanwhile; {TRY_AGAIN}"));
        };

        if is_attachment
            && let Some(task) = task
            && !self.ports.ready(task, network, address, UPDATE_TIMEOUT).await
        {
            self.handler.deferred();
            return Err(format!("no news of the network came in time; {TRY_AGAIN}"));
        }

        let name = self.ports.add(endpoint, task, network, address).await?;
        let mut joined = json!({ "InterfaceName": { "SrcName": name, "DstPrefix": "eth" } });
        if let Some(gateway) = gateway {
            joined["Gateway"] = gateway.to_string().into();
        }
        Ok(joined)
    }

    fn endpoints(&self) -> std::sync::MutexGuard<'_, HashMap<String, Endpoint>> {
        self.endpoints.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn bind_waits_for_previous_driver_of_this_process() {
        let dir = tempfile::tempdir().unwrap();
        let listener = bind(dir.path()).await.unwrap();
        let last = async move { drop(listener.accept().await) };
        let (next, ()) = tokio::join!(bind(dir.path()), last);
        next.unwrap();
    }
}
