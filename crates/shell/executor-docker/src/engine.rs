//! The connection to a Docker Engine, and the conversion of its errors.

use std::error::Error as _;
use std::sync::{Arc, PoisonError, RwLock};
use std::time::Duration;

use bollard::errors::Error;
use bollard::models::ImageInspect;
use bollard::query_parameters::InspectImageOptions;
use bollard::{BollardRequest, Docker};
use engine_client::EngineAddress;
use executor::ExecError;

use crate::quirks::Quirks;

/// The timeout of all calls except streams and stops.
const CALL_TIMEOUT_SECS: u64 = 120;

/// The timeout of a stop, longer than any grace period: Docker 23 and early 24 kill the container
/// immediately when the call is canceled (moby 45731). The agent kills tasks that do not stop in
/// time.
const STOP_TIMEOUT: Duration = Duration::from_secs(24 * 60 * 60);

/// The oldest API that is tested, that of Docker 20.10.
pub(crate) const API_MIN: ApiVersion = ApiVersion(1, 41);

/// A version of the engine's API.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct ApiVersion(pub(crate) usize, pub(crate) usize);

/// Why an engine cannot be used.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum ConnectError {
    /// The engine does not respond.
    #[error(
        "the Docker Engine at {address} does not answer: {why}; install or start it, or name \
         another with --docker-host; --executor process runs tasks without containers instead"
    )]
    Unreachable {
        /// The engine's address.
        address: String,
        /// What went wrong.
        why: String,
    },
    /// The engine is older than the oldest supported version.
    #[error("the Docker Engine at {address} has API {found}, at least {needed} is needed")]
    TooOld {
        /// The engine's address.
        address: String,
        /// The engine's API version.
        found: String,
        /// The oldest supported API version.
        needed: String,
    },
}

/// A Docker Engine.
#[derive(Debug, Clone)]
pub(crate) struct Engine {
    pub(crate) address: EngineAddress,
    /// Replaced when the engine restarts, because it may have been upgraded or downgraded.
    client: Arc<RwLock<Client>>,
    /// Signals that a task has created a volume which no spec names.
    pub(crate) new_volumes: Arc<tokio::sync::Notify>,
}

/// A client with its negotiated API version.
#[derive(Debug, Clone)]
struct Client {
    docker: Docker,
    api: ApiVersion,
    quirks: Quirks,
}

impl Client {
    /// Negotiates the API version with a new client, because a client can only lower its version.
    async fn connect(address: &EngineAddress) -> Result<Self, ConnectError> {
        let unreachable = |error: Error| ConnectError::Unreachable {
            address: address.to_string(),
            why: root_cause(&error),
        };

        let version = bollard::API_DEFAULT_VERSION;
        let text = address.to_string();
        let connected = match address {
            EngineAddress::Unix(_) => Docker::connect_with_unix(&text, CALL_TIMEOUT_SECS, version),
            EngineAddress::Tcp(_) => Docker::connect_with_http(&text, CALL_TIMEOUT_SECS, version),
        };
        let docker = connected
            .map_err(unreachable)?
            .negotiate_version()
            .await
            .map_err(unreachable)?
            .with_request_modifier(with_url_safe_auth);

        let agreed = docker.client_version();
        let api = ApiVersion(agreed.major_version, agreed.minor_version);
        if api < API_MIN {
            return Err(ConnectError::TooOld {
                address: text,
                found: format!("{}.{}", api.0, api.1),
                needed: format!("{}.{}", API_MIN.0, API_MIN.1),
            });
        }

        let quirks = Quirks::of(&docker.version().await.unwrap_or_default());
        Ok(Self { docker, api, quirks })
    }
}

/// Converts registry credentials to URL-safe base64. bollard uses the standard alphabet, and
/// engines ignore such credentials (moby 33434).
fn with_url_safe_auth(mut request: BollardRequest) -> BollardRequest {
    let login = request.headers_mut().get_mut("x-registry-auth");
    if let Some(login) = login
        && let Ok(text) = login.to_str()
        && let Ok(readable) = text.replace('+', "-").replace('/', "_").parse()
    {
        *login = readable;
    }
    request
}

/// Resumes paused containers without starting an executor.
///
/// # Errors
/// If the engine cannot be used.
pub async fn unpause(address: EngineAddress, containers: &[String]) -> Result<(), ConnectError> {
    let docker = Client::connect(&address).await?.docker;
    for container in containers {
        let _it_may_run_already = docker.unpause_container(container).await;
    }
    Ok(())
}

impl Engine {
    /// Connects and negotiates the API version.
    pub(crate) async fn connect(address: EngineAddress) -> Result<Self, ConnectError> {
        let client = Client::connect(&address).await?;
        Ok(Self { address, client: Arc::new(RwLock::new(client)), new_volumes: Arc::default() })
    }

    /// Negotiates the API version again, for all clones of this value.
    pub(crate) async fn reconnect(&self) -> Result<(), ConnectError> {
        let client = Client::connect(&self.address).await?;
        *self.client.write().unwrap_or_else(PoisonError::into_inner) = client;
        Ok(())
    }

    /// The client for the next call.
    pub(crate) fn docker(&self) -> Docker {
        self.client().docker
    }

    /// The client for stops, which take as long as the container's grace period.
    pub(crate) fn docker_for_stop(&self) -> Docker {
        self.docker().with_timeout(STOP_TIMEOUT)
    }

    /// Inspects an image, for the engine's own platform.
    pub(crate) async fn inspect_image(&self, name: &str) -> Result<ImageInspect, Error> {
        self.docker().inspect_image(name, None::<InspectImageOptions>).await
    }

    /// Returns the last negotiated API version.
    pub(crate) fn api(&self) -> ApiVersion {
        self.client().api
    }

    /// Returns the engine's quirks as of the last negotiation.
    pub(crate) fn quirks(&self) -> Quirks {
        self.client().quirks
    }

    fn client(&self) -> Client {
        let client = self.client.read().unwrap_or_else(PoisonError::into_inner);
        client.clone()
    }

    /// Converts the error of an operation. An error response is normally permanent, and a missing
    /// response is temporary.
    pub(crate) fn operation_error(&self, context: &str, error: &Error) -> ExecError {
        match error {
            Error::DockerResponseServerError { status_code: SERVICE_UNAVAILABLE, message } => {
                ExecError::retry(format!("{context}: {message}"))
            }
            // The engine was replaced with another version. The `events` module negotiates again.
            Error::DockerResponseServerError { status_code: BAD_REQUEST, message }
                if message.starts_with(VERSION_REFUSED) =>
            {
                ExecError::retry(format!("{context}: {message}"))
            }
            Error::DockerResponseServerError { message, .. } => {
                ExecError::rejected(format!("{context}: {message}"))
            }
            Error::DockerStreamError { error } => {
                ExecError::rejected(format!("{context}: {error}"))
            }
            other => ExecError::retry(format!(
                "{context}: the Docker Engine at {} does not answer: {}",
                self.address,
                root_cause(other)
            )),
        }
    }

    /// Converts the error of a request that got no complete response.
    pub(crate) fn no_response(&self, error: &dyn std::error::Error) -> ExecError {
        let address = &self.address;
        ExecError::retry(format!("the Docker Engine at {address} does not answer: {error}"))
    }

    /// Converts the error of a query. It is always temporary, because a failed query must not fail
    /// a task.
    pub(crate) fn query_error(&self, context: &str, error: &Error) -> ExecError {
        ExecError::retry(self.operation_error(context, error).to_string())
    }
}

/// The start of the engine's error message for an unsupported API version.
const VERSION_REFUSED: &str = "client version ";

const SERVICE_UNAVAILABLE: u16 = 503;
const BAD_REQUEST: u16 = 400;
const NOT_FOUND: u16 = 404;
const CONFLICT: u16 = 409;

fn status(error: &Error) -> Option<u16> {
    match error {
        Error::DockerResponseServerError { status_code, .. } => Some(*status_code),
        _ => None,
    }
}

/// Whether the object does not exist.
pub(crate) fn is_not_found(error: &Error) -> bool {
    status(error) == Some(NOT_FOUND)
}

/// Whether the request conflicts with the object's current state.
pub(crate) fn is_conflict(error: &Error) -> bool {
    status(error) == Some(CONFLICT)
}

/// Returns the message of the innermost error. The outer errors add no information.
pub(crate) fn root_cause(error: &Error) -> String {
    if let Error::DockerResponseServerError { message, .. } = error {
        return message.clone();
    }
    let mut cause: &dyn std::error::Error = error;
    while let Some(source) = cause.source() {
        cause = source;
    }
    match error.source() {
        Some(_) => cause.to_string(),
        None => error.to_string(),
    }
}
