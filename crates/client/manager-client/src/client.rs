//! The gRPC client for a manager, with a timeout on every call.

use std::future::Future;
use std::io;
use std::path::{Path, PathBuf};
use std::time::Duration;

use hyper_util::rt::TokioIo;
use rpc::Refusal;
use rpc::api::ca_client::CaClient;
use rpc::api::control_client::ControlClient;
use rpc::api::logs_client::LogsClient;
use rpc::v1::alerts_client::AlertsClient;
use rpc::v1::authority_client::AuthorityClient;
use rpc::v1::backups_client::BackupsClient;
use rpc::v1::builds_client::BuildsClient;
use rpc::v1::cluster_client::ClusterClient;
use rpc::v1::copies_client::CopiesClient;
use rpc::v1::doctor_client::DoctorClient;
use rpc::v1::events_client::EventsClient;
use rpc::v1::exec_client::ExecClient;
use rpc::v1::git_sources_client::GitSourcesClient;
use rpc::v1::history_client::HistoryClient;
use rpc::v1::image_store_client::ImageStoreClient;
use rpc::v1::images_client::ImagesClient;
use rpc::v1::ingress_client::IngressClient;
use rpc::v1::lock_client::LockClient;
use rpc::v1::member_sets_client::MemberSetsClient;
use rpc::v1::mirrors_client::MirrorsClient;
use rpc::v1::networks_client::NetworksClient;
use rpc::v1::node_loss_client::NodeLossClient;
use rpc::v1::overview_client::OverviewClient;
use rpc::v1::reboots_client::RebootsClient;
use rpc::v1::releases_client::ReleasesClient;
use rpc::v1::scaling_client::ScalingClient;
use rpc::v1::usage_client::UsageClient;
use rpc::v1::users_client::UsersClient;
use rpc::v1::variables_client::VariablesClient;
use rpc::v1::volumes_client::VolumesClient;
use tokio::net::UnixStream;
use tonic::transport::Endpoint;
use tonic::{Code, Response, Status};

use crate::error::{CliError, Result};
use crate::https;
use crate::level::Channel;
use crate::link::{Link, Services};
use crate::ssh::{FAILOVER_TIMEOUT, Remote};

/// The timeout of a call. Even without a leader, managers respond within 5 s.
pub const CALL_TIMEOUT: Duration = Duration::from_secs(10);

/// The maximum number of attempts of an update that conflicts with other updates.
const CHANGE_ATTEMPTS_MAX: usize = 5;

/// The message size limit. It allows for a list of all services of a large cluster.
const MESSAGE_BYTES_MAX: usize = 64 << 20;

/// A placeholder URL. It is never resolved, because the connectors have their own addresses.
const AUTHORITY: &str = "http://swarmd";

/// The flow-control window of a connection. `h2` charges each unread frame up to 256 bytes
/// against half of this window, and closes the connection when that is used up. With this size, a
/// stream of the smallest messages whose reader pauses fills its own window of 2 MiB first.
const CONNECTION_WINDOW_BYTES: u32 = 256 * 1024 * 1024;

fn endpoint() -> Endpoint {
    Endpoint::from_static(AUTHORITY).initial_connection_window_size(CONNECTION_WINDOW_BYTES)
}

/// A connected manager.
#[derive(Clone)]
pub struct Client {
    channel: Channel,
    /// The path of the control socket, or `None` for a remote or in-process manager.
    socket: Option<PathBuf>,
    /// The address of a manager on another machine.
    remote_url: Option<String>,
}

impl Client {
    /// Connects to the manager that serves the socket.
    ///
    /// # Errors
    /// Fails if the socket does not accept the connection.
    pub async fn connect(socket: &Path) -> Result<Self> {
        // Connect once directly, because tonic hides the cause of a connection failure.
        drop(open(socket).await?);
        let path = socket.to_owned();
        let connector = tower::service_fn(move |_| {
            let path = path.clone();
            async move { UnixStream::connect(path).await.map(TokioIo::new) }
        });
        let endpoint = endpoint().connect_timeout(CALL_TIMEOUT);
        let channel = endpoint.connect_with_connector_lazy(connector);
        Ok(Self {
            channel: Channel::new(Link::Connection { channel, bearer: None }),
            socket: Some(socket.to_owned()),
            remote_url: None,
        })
    }

    /// Creates a client for the manager in this process. `services` carries the caller's identity.
    pub fn direct(services: Services) -> Self {
        Self {
            // Every leader that this manager can follow knows the console's calls.
            channel: Channel::new(Link::Direct(services)).unchecked(),
            socket: None,
            remote_url: None,
        }
    }

    /// Connects to a remote manager, over SSH or HTTPS.
    ///
    /// # Errors
    /// Fails if the login fails or the manager is unreachable.
    pub async fn connect_remote(remote: Remote) -> Result<Self> {
        let url = remote.url.clone();
        let addresses: Vec<_> =
            url.split(',').filter_map(|url| https::address(url.trim())).collect();
        if !addresses.is_empty() {
            return Self::connect_as_user(&url, addresses).await;
        }

        let connector = tower::service_fn(move |_| {
            let dialled = remote.clone().dial();
            async move { dialled.await.map(TokioIo::new) }
        });
        let connected = endpoint().connect_with_connector(connector).await;
        let channel = connected.map_err(|error| {
            let why = std::error::Error::source(&error).unwrap_or(&error);
            CliError::Failed(format!(
                "cannot reach swarmd at {url}: {why}\n\
                 hint: if this manager is down, connect to another one with --host"
            ))
        })?;

        Ok(Self {
            channel: Channel::new(Link::Connection { channel, bearer: None }),
            socket: None,
            remote_url: Some(url),
        })
    }

    async fn connect_as_user(url: &str, addresses: Vec<(String, u16)>) -> Result<Self> {
        let (bearer, pinned) = https::token()?;
        let failovers = u32::try_from(addresses.len() - 1).unwrap_or(u32::MAX);
        let timeout = CALL_TIMEOUT + FAILOVER_TIMEOUT * failovers;

        let connector = tower::service_fn(move |_| {
            let dialled = Box::pin(https::dial_first(addresses.clone(), pinned));
            async move { dialled.await.map(TokioIo::new) }
        });
        let endpoint = endpoint().connect_timeout(timeout);
        let channel = endpoint.connect_with_connector(connector).await.map_err(|error| {
            let why = std::error::Error::source(&error).unwrap_or(&error);
            CliError::Failed(format!("cannot reach swarmd at {url}: {why}"))
        })?;
        Ok(Self {
            channel: Channel::new(Link::Connection { channel, bearer: Some(bearer) }),
            socket: None,
            remote_url: Some(url.to_owned()),
        })
    }

    /// Returns a client that also changes a cluster whose feature level is too low for this
    /// program. It is only for changes that every release understands.
    #[must_use]
    pub fn at_any_level(&self) -> Self {
        Self { channel: self.channel.clone().unchecked(), ..self.clone() }
    }

    /// Checks the feature level now, for a command that changes machines instead of the cluster.
    ///
    /// # Errors
    /// Fails if the level is too low for this program, or cannot be read.
    pub async fn check_level(&self, attempt: &str) -> Result<()> {
        call(attempt, async { self.channel.check().await.map(Response::new) }).await
    }

    /// The address of the manager, if it is on another machine.
    pub fn remote_url(&self) -> Option<&str> {
        self.remote_url.as_deref()
    }

    /// Opens a new connection to the same manager.
    ///
    /// # Errors
    /// Fails with a transient error if the manager is unreachable, because it may be restarting.
    pub async fn reconnect(&self) -> Result<Self> {
        match &self.socket {
            Some(socket) => Self::connect(socket).await.map_err(|error| CliError::Call {
                attempt: "reconnect".to_owned(),
                why: error.to_string(),
                code: Code::Unavailable,
                refusal: None,
            }),
            // Reuse the channel, because a login may prompt for a password. It reconnects if it
            // breaks.
            None => Ok(self.clone()),
        }
    }

    /// Objects of the cluster.
    pub fn control(&self) -> ControlClient<Channel> {
        ControlClient::new(self.channel.clone()).max_decoding_message_size(MESSAGE_BYTES_MAX)
    }

    /// Status, progress, explanations.
    pub fn cluster(&self) -> ClusterClient<Channel> {
        ClusterClient::new(self.channel.clone()).max_decoding_message_size(MESSAGE_BYTES_MAX)
    }

    /// Cluster events.
    pub fn events(&self) -> EventsClient<Channel> {
        EventsClient::new(self.channel.clone()).max_decoding_message_size(MESSAGE_BYTES_MAX)
    }

    /// Returns a client for kept logs and history.
    pub fn history(&self) -> HistoryClient<Channel> {
        HistoryClient::new(self.channel.clone()).max_decoding_message_size(MESSAGE_BYTES_MAX)
    }

    /// Summaries of nodes, services and tasks.
    pub fn overview(&self) -> OverviewClient<Channel> {
        OverviewClient::new(self.channel.clone()).max_decoding_message_size(MESSAGE_BYTES_MAX)
    }

    /// CPU and memory in use.
    pub fn usage(&self) -> UsageClient<Channel> {
        UsageClient::new(self.channel.clone()).max_decoding_message_size(MESSAGE_BYTES_MAX)
    }

    /// Users and the grants of stacks.
    pub fn users(&self) -> UsersClient<Channel> {
        UsersClient::new(self.channel.clone())
    }

    /// The stored variables of projects.
    pub fn variables(&self) -> VariablesClient<Channel> {
        VariablesClient::new(self.channel.clone())
    }

    /// Problems and webhooks.
    pub fn alerts(&self) -> AlertsClient<Channel> {
        AlertsClient::new(self.channel.clone())
    }

    /// Local volumes and their claims.
    pub fn volumes(&self) -> VolumesClient<Channel> {
        VolumesClient::new(self.channel.clone()).max_decoding_message_size(MESSAGE_BYTES_MAX)
    }

    /// Replicated volumes.
    pub fn replication_groups(&self) -> MirrorsClient<Channel> {
        MirrorsClient::new(self.channel.clone())
    }

    /// The encryption of traffic between tasks.
    pub fn networks(&self) -> NetworksClient<Channel> {
        NetworksClient::new(self.channel.clone()).max_decoding_message_size(MESSAGE_BYTES_MAX)
    }

    /// The HTTP ingress and its routes.
    pub fn ingress(&self) -> IngressClient<Channel> {
        IngressClient::new(self.channel.clone())
    }

    /// Sets of tasks that replicate each other's data.
    pub fn member_sets(&self) -> MemberSetsClient<Channel> {
        MemberSetsClient::new(self.channel.clone())
    }

    /// Canary updates and autoscaling.
    pub fn scaling(&self) -> ScalingClient<Channel> {
        ScalingClient::new(self.channel.clone())
    }

    /// Restore drills and previews.
    pub fn copies(&self) -> CopiesClient<Channel> {
        CopiesClient::new(self.channel.clone())
    }

    /// Backup targets, and operations on volumes.
    pub fn backups(&self) -> BackupsClient<Channel> {
        BackupsClient::new(self.channel.clone())
    }

    /// The effects of losing a node, and the recovery of its volumes.
    pub fn node_loss(&self) -> NodeLossClient<Channel> {
        NodeLossClient::new(self.channel.clone()).max_decoding_message_size(MESSAGE_BYTES_MAX)
    }

    /// The reboot queue.
    pub fn reboots(&self) -> RebootsClient<Channel> {
        RebootsClient::new(self.channel.clone()).max_decoding_message_size(MESSAGE_BYTES_MAX)
    }

    /// The repositories from which stacks are deployed.
    pub fn git_sources(&self) -> GitSourcesClient<Channel> {
        GitSourcesClient::new(self.channel.clone()).max_decoding_message_size(MESSAGE_BYTES_MAX)
    }

    /// The builds of Git sources.
    pub fn builds(&self) -> BuildsClient<Channel> {
        BuildsClient::new(self.channel.clone()).max_decoding_message_size(MESSAGE_BYTES_MAX)
    }

    /// The releases of stacks.
    pub fn releases(&self) -> ReleasesClient<Channel> {
        ReleasesClient::new(self.channel.clone()).max_decoding_message_size(MESSAGE_BYTES_MAX)
    }

    /// Measurements of the daemon's machine.
    pub fn doctor(&self) -> DoctorClient<Channel> {
        DoctorClient::new(self.channel.clone()).max_decoding_message_size(MESSAGE_BYTES_MAX)
    }

    /// Registry lookups, performed by the manager.
    pub fn images(&self) -> ImagesClient<Channel> {
        ImagesClient::new(self.channel.clone())
    }

    /// The images that the managers store.
    pub fn image_store(&self) -> ImageStoreClient<Channel> {
        ImageStoreClient::new(self.channel.clone()).max_decoding_message_size(MESSAGE_BYTES_MAX)
    }

    /// The root certificate and the unlock key.
    pub fn ca(&self) -> CaClient<Channel> {
        CaClient::new(self.channel.clone())
    }

    /// Unlocking a locked manager.
    pub fn lock(&self) -> LockClient<Channel> {
        LockClient::new(self.channel.clone())
    }

    /// Readmitting nodes after certificate expiry or a restore.
    pub fn authority(&self) -> AuthorityClient<Channel> {
        AuthorityClient::new(self.channel.clone())
    }

    /// Commands in tasks.
    pub fn exec(&self) -> ExecClient<Channel> {
        ExecClient::new(self.channel.clone()).max_decoding_message_size(MESSAGE_BYTES_MAX)
    }

    /// Output of tasks.
    pub fn logs(&self) -> LogsClient<Channel> {
        LogsClient::new(self.channel.clone()).max_decoding_message_size(MESSAGE_BYTES_MAX)
    }
}

/// Awaits a response for at most [`CALL_TIMEOUT`]. `attempt` describes the call in errors, as in
/// "list the nodes".
///
/// # Errors
/// Fails if the call is rejected or times out.
pub fn call<'a, T: 'a>(
    attempt: &'a str,
    response: impl Future<Output = Result<Response<T>, Status>> + 'a,
) -> impl Future<Output = Result<T>> + 'a {
    call_within(CALL_TIMEOUT, attempt, response)
}

/// Like [`call`], for a call that waits for a server outside the cluster.
///
/// # Errors
/// Fails if the call is rejected or takes longer than `limit`.
pub fn call_within<'a, T: 'a>(
    limit: Duration,
    attempt: &'a str,
    response: impl Future<Output = Result<Response<T>, Status>> + 'a,
) -> impl Future<Output = Result<T>> + 'a {
    // Requests are large and travel inside the future; a box keeps the callers' futures small.
    let response = Box::pin(response);

    async move {
        match tokio::time::timeout(limit, response).await {
            Ok(Ok(response)) => Ok(response.into_inner()),
            Ok(Err(status)) if is_broken(&status) => {
                let text = format!(
                    "{CONNECTION_LOST}; what the call changes may or may not have been done"
                );
                Err(CliError::call(attempt, &Status::unavailable(text)))
            }
            Ok(Err(status)) => Err(CliError::call(attempt, &status)),
            Err(_) => {
                let text = format!(
                    "no answer within {} seconds; what it changes may still be done",
                    limit.as_secs()
                );
                Err(CliError::call(attempt, &Status::unavailable(text)))
            }
        }
    }
}

/// Runs a read-modify-write operation, and retries it after a version conflict. Operators, scripts
/// and the cluster itself update the same objects.
///
/// # Errors
/// Fails on any other error, or if every attempt conflicts.
pub async fn retry_on_conflict<T>(change: impl AsyncFn() -> Result<T>) -> Result<T> {
    for _ in 1..CHANGE_ATTEMPTS_MAX {
        match change().await {
            Err(error) if error.is(Refusal::Outdated) => {}
            done => return done,
        }
    }
    change().await
}

const CONNECTION_LOST: &str = "the connection to swarmd broke";

/// Replaces a stream's transport error with a message that users understand.
pub fn map_transport_error(status: Status) -> Status {
    if is_broken(&status) { Status::unavailable(CONNECTION_LOST) } else { status }
}

/// Returns whether a status comes from a broken connection rather than from the manager. tonic
/// gives such a status a generic code, and attaches the transport error as its source.
fn is_broken(status: &Status) -> bool {
    let codes = [Code::Unknown, Code::Unavailable, Code::Cancelled, Code::Internal];
    codes.contains(&status.code()) && std::error::Error::source(status).is_some()
}

pub(crate) async fn open(socket: &Path) -> Result<UnixStream> {
    UnixStream::connect(socket).await.map_err(|error| unreachable(socket, &error))
}

fn unreachable(socket: &Path, error: &io::Error) -> CliError {
    let shown = socket.display();
    let (what, hint) = match error.kind() {
        io::ErrorKind::NotFound => ("no such file", "is swarmd running on this machine?"),
        io::ErrorKind::ConnectionRefused => {
            ("nobody answers there", "is swarmd running on this machine?")
        }
        io::ErrorKind::PermissionDenied => {
            ("permission denied", "run this as the user that runs swarmd")
        }
        _ => {
            return CliError::Failed(format!(
                "cannot reach swarmd at {shown}: {error} (set --socket or SWARM_SOCKET)"
            ));
        }
    };
    CliError::Failed(format!(
        "cannot reach swarmd at {shown}: {what}: {hint} (set --socket or SWARM_SOCKET)"
    ))
}
