//! Reads the source swarm through the Engine API of one of its managers.

use std::collections::BTreeSet;
use std::fmt;
use std::path::PathBuf;
use std::time::Duration;

use bytes::Bytes;
use engine_client::{CallError, EngineAddress, error_message};
use http::Method;
use manager_client::error::{CliError, Result};
use serde_json::Value;
use tokio::time::timeout;

/// The timeout of a request. It exceeds the 20 s that dockerd waits for a leader, so that the user
/// sees dockerd's error message.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(60);

/// Marks the service that is run in the swarm to read secrets.
const HELPER_LABEL: &str = "swarmctl.import";

/// The objects of a swarm as Docker's JSON.
#[derive(Debug, Default)]
pub(crate) struct Swarm {
    pub(crate) id: String,
    /// The manager that serves the requests.
    pub(crate) node_id: String,
    pub(crate) nodes: Vec<Value>,
    /// Includes the swarm's predefined `host` and `bridge` networks, if services use them.
    pub(crate) networks: Vec<Value>,
    pub(crate) secrets: Vec<Value>,
    pub(crate) configs: Vec<Value>,
    /// Oldest first.
    pub(crate) services: Vec<Value>,
    /// The tasks that are meant to run.
    pub(crate) tasks: Vec<Value>,
    /// Services that an import left behind when it was killed.
    pub(crate) helpers: Vec<Value>,
}

pub(crate) struct Source(EngineAddress);

/// Parses the value of `--from`.
pub(crate) fn socket(text: &str) -> Result<PathBuf, String> {
    match text.strip_prefix("unix://").unwrap_or(text) {
        path if path.starts_with('/') => Ok(path.into()),
        _ => Err("expected unix:///PATH; for another machine, forward its socket over SSH".into()),
    }
}

/// Returns a JSON string, or an empty string for any other value.
pub(crate) fn text(value: &Value) -> &str {
    value.as_str().unwrap_or_default()
}

/// Returns the items of a JSON array, which may be `null`.
pub(crate) fn elements(value: &Value) -> &[Value] {
    value.as_array().map_or(&[], Vec::as_slice)
}

/// The labels of the service that reads secrets.
pub(crate) fn helper_labels() -> Value {
    serde_json::json!({HELPER_LABEL: "secrets"})
}

impl Source {
    pub(crate) fn new(socket: PathBuf) -> Self {
        Self(EngineAddress::Unix(socket))
    }

    pub(crate) async fn read(&self) -> Result<Swarm> {
        let info = self.get("/info").await?;
        let info = &info["Swarm"];
        if info["ControlAvailable"] != true {
            return Err(CliError::Failed(format!(
                "the engine at {self} is not a manager of a swarm; name one with --from"
            )));
        }

        // List services first: objects that they use cannot be removed, so the later lists include
        // them.
        let mut services = self.list("/services").await?;
        services.sort_by(|a, b| text(&a["CreatedAt"]).cmp(text(&b["CreatedAt"])));
        let is_helper = |service: &mut Value| service["Spec"]["Labels"] == helper_labels();
        let helpers = services.extract_if(.., is_helper).collect();

        Ok(Swarm {
            tasks: self.tasks("desired-state", "running").await?,
            id: text(&info["Cluster"]["ID"]).to_owned(),
            node_id: text(&info["NodeID"]).to_owned(),
            nodes: self.list("/nodes").await?,
            networks: self.networks(&services).await?,
            secrets: self.list("/secrets").await?,
            configs: self.list("/configs").await?,
            services,
            helpers,
        })
    }

    /// Lists the networks, and adds the predefined `host` and `bridge`, which specs refer to by ID.
    async fn networks(&self, services: &[Value]) -> Result<Vec<Value>> {
        let mut networks = self.list("/networks").await?;
        networks.retain(|network| network["Scope"] == "swarm");
        let specs = services.iter().map(|service| &service["Spec"]);
        let lists = specs.flat_map(|spec| [&spec["TaskTemplate"]["Networks"], &spec["Networks"]]);
        let targets: BTreeSet<_> = lists.flat_map(elements).map(|a| text(&a["Target"])).collect();
        for target in targets {
            if !networks.iter().any(|network| network["Id"] == target) {
                // If the network is missing, only the services that use it are refused.
                let found = self.get(&format!("/networks/{target}?scope=swarm")).await;
                networks.extend(found.ok());
            }
        }
        Ok(networks)
    }

    /// Lists the tasks that match one filter.
    pub(crate) async fn tasks(&self, key: &str, value: &str) -> Result<Vec<Value>> {
        let filters = serde_json::json!({key: [value]}).to_string();
        let filters: String = form_urlencoded::byte_serialize(filters.as_bytes()).collect();
        self.list(&format!("/tasks?filters={filters}")).await
    }

    async fn list(&self, path: &str) -> Result<Vec<Value>> {
        match self.get(path).await? {
            Value::Array(items) => Ok(items),
            Value::Null => Ok(Vec::new()),
            _ => Err(self.failed(path, "the response is not a list")),
        }
    }

    pub(crate) async fn get(&self, path: &str) -> Result<Value> {
        self.json(Method::GET, path, &Value::Null).await
    }

    pub(crate) async fn json(&self, method: Method, path: &str, body: &Value) -> Result<Value> {
        let response = self.bytes(method, path, body).await?;
        serde_json::from_slice(&response).map_err(|_| self.failed(path, "the response is not JSON"))
    }

    /// Returns the body of a successful response. Paths have no API version, so the engine returns
    /// all fields that it knows.
    pub(crate) async fn bytes(&self, method: Method, path: &str, body: &Value) -> Result<Bytes> {
        let late = format!("no answer within {} seconds", RESPONSE_TIMEOUT.as_secs());
        let response = match timeout(RESPONSE_TIMEOUT, self.0.call(method, path, body)).await {
            Ok(Ok(response)) => response,
            Ok(Err(CallError::Connect(error))) => return Err(self.failed(path, unreachable(error))),
            Ok(Err(error)) => return Err(self.failed(path, error)),
            Err(_) => return Err(self.failed(path, late)),
        };
        if response.status().is_success() {
            return Ok(response.into_body());
        }
        Err(match error_message(response.body()) {
            Some(why) => self.failed(path, why),
            None => self.failed(path, response.status()),
        })
    }

    fn failed(&self, path: &str, why: impl fmt::Display) -> CliError {
        let what = path.split(['/', '?']).nth(1).unwrap_or_default();
        CliError::Failed(format!("cannot ask {self} for /{what}: {why}"))
    }
}

/// Describes a connection error, with advice.
fn unreachable(error: std::io::Error) -> String {
    let remedy = match error.kind() {
        std::io::ErrorKind::PermissionDenied => "run this as root or in the group docker",
        _ => {
            "run this on a manager of the swarm while its dockerd runs, or name that one's socket \
             with --from (`ssh -L /tmp/swarm.sock:/var/run/docker.sock HOST` brings it here)"
        }
    };
    format!("{error}; {remedy}")
}

impl fmt::Display for Source {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt(f)
    }
}
