//! Turns data that is already on a node into volumes of the cluster, without copying it.
//!
//! An [`Adoption`] has three steps: [`Node::create`] makes the volume, [`Node::fill`] gives it the
//! data, and [`Node::pin`] claims it for the node. [`Node::give_back`] and [`Node::discard`] undo
//! them. A take-over adopts data in this way, and so does a deploy that names anonymous volumes.

use std::time::Duration;

use manager_client::client::{Client, call};
use manager_client::error::{CliError, Result};
use manager_client::node_engine::{self, EngineResponse};
use manager_client::wait::Wait;
use serde_json::{Value, json};
use tokio::time::timeout;
use tonic::{Code, Status};
use types::{Capability, Labels};
use wire::swarm::v1::{Header, PinVolumeRequest, ReleaseVolumeRequest};

/// Volume label: where an adopted volume has its data from.
const ORIGIN_LABEL: &str = "swarmctl.adopted-from";

/// The timeout of a request, which may wait for a container to stop or for a file to be copied.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(15 * 60);

/// How long a node may take to report a new volume, or to let go of an old one.
const SETTLE_TIMEOUT: Duration = Duration::from_secs(60);

/// Where the data of a volume is.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Origin {
    /// Already in the volume: in an existing one if these driver options are empty, and otherwise
    /// at the host path that they bind.
    Itself(Labels),
    /// In an anonymous volume, whose directory is exchanged.
    Volume(String),
    /// In a directory of the node, which the volume binds.
    Directory(String),
    /// In a file of the node, which the volume links.
    File(String),
}

impl Origin {
    /// The name or path of the data, unless the volume already has it.
    pub(crate) fn source(&self) -> Option<&str> {
        match self {
            Self::Itself(_) => None,
            Self::Volume(source) | Self::Directory(source) | Self::File(source) => Some(source),
        }
    }
}

/// A volume that gets existing data.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Adoption {
    pub volume: String,
    pub origin: Origin,
    /// Whether the volume gets a claim.
    pub is_pinned: bool,
}

/// The engine of one node.
#[derive(Clone)]
pub(crate) struct Node<'a> {
    pub client: &'a Client,
    pub id: String,
    pub name: String,
}

/// Encodes one parameter of a query.
pub(crate) fn parameter(key: &str, value: &str) -> String {
    let mut query = form_urlencoded::Serializer::new(String::new());
    query.append_pair(key, value).finish()
}

/// Whether the engine generated this volume name.
pub(crate) fn is_anonymous(name: &str) -> bool {
    name.len() == 64 && name.bytes().all(|byte| byte.is_ascii_hexdigit())
}

/// Whether a request was answered and refused, so that it is known to have had no effect.
pub(crate) fn is_refusal(error: &CliError) -> bool {
    matches!(error, CliError::Call { code, .. } if *code == Code::FailedPrecondition)
}

/// Whether a node can give a volume data that is already on its disk.
pub(crate) fn can_adopt(node: &types::Node) -> bool {
    node.has(Capability::StoredContent)
}

impl<'a> Node<'a> {
    pub(crate) fn of(client: &'a Client, node: &types::Node) -> Self {
        Self { client, id: node.id.to_string(), name: node.hostname().to_owned() }
    }

    /// Sends `METHOD PATH[?QUERY]`. `attempt` describes it in errors. An error status from the
    /// engine is reported so that [`is_refusal`] recognizes it.
    pub(crate) async fn ask(
        &self,
        attempt: &str,
        (method, target): (&str, &str),
        body: Option<Value>,
    ) -> Result<EngineResponse> {
        let (path, query) = target.split_once('?').unwrap_or((target, ""));
        let mut request = node_engine::request(&self.id, method, path);
        query.clone_into(&mut request.query);

        // The engine refuses to start a container if the request may have a body.
        if body.is_none() {
            request
                .headers
                .push(Header { name: "Content-Length".to_owned(), value: "0".to_owned() });
        }

        let sent = Box::pin(node_engine::send(self.client, request, body));
        let status = match timeout(REQUEST_TIMEOUT, sent).await {
            Ok(Ok(answer)) if answer.get_ref().status < 400 => return Ok(answer.into_inner()),
            Ok(Ok(answer)) => Status::failed_precondition(answer.get_ref().message()),
            Ok(Err(status)) => Status::unavailable(status.message()),
            Err(_) => Status::unavailable("it does not answer"),
        };

        let attempt = format!("{attempt} on node {}", self.name);
        Err(CliError::call(&attempt, &status))
    }

    /// Whether the node's volume was created for this data by an earlier attempt.
    pub(crate) async fn has_begun(&self, adoption: &Adoption) -> Result<bool> {
        let name = &adoption.volume;
        let attempt = format!("inspect volume {name}");
        let path = format!("volumes/{name}");
        let found = self.ask(&attempt, ("GET", &path), None).await?.json();
        Ok(found["Labels"][ORIGIN_LABEL].as_str() == adoption.origin.source())
    }

    /// Creates the volume, unless it exists. It has no data before [`Self::fill`].
    pub(crate) async fn create(&self, stack: &str, adoption: &Adoption) -> Result<()> {
        let options = match &adoption.origin {
            Origin::Itself(options) if options.is_empty() => return Ok(()),
            Origin::Itself(options) => options.clone(),
            Origin::Directory(path) => types::host_path::driver_options(path),
            Origin::Volume(_) | Origin::File(_) => Labels::new(),
        };

        let labels = adoption
            .origin
            .source()
            .map(|source| json!({compose::STACK_LABEL: stack, ORIGIN_LABEL: source}));
        let body = json!({"Name": adoption.volume, "DriverOpts": options, "Labels": labels});

        let attempt = format!("create volume {}", adoption.volume);
        self.ask(&attempt, ("POST", "volumes/create"), Some(body)).await.map(drop)
    }

    /// Claims the volume for this node, as soon as the node has reported it.
    pub(crate) async fn pin(&self, adoption: &Adoption) -> Result<()> {
        if !adoption.is_pinned {
            return Ok(());
        }

        let request = PinVolumeRequest {
            name: adoption.volume.clone(),
            node_id: self.id.clone(),
            slot: 1,
            ..PinVolumeRequest::default()
        };

        let attempt = format!("pin volume {}", adoption.volume);
        let mut wait = Wait::begin().at_most(SETTLE_TIMEOUT);
        loop {
            match call(&attempt, self.client.volumes().pin(request.clone())).await {
                Err(error) if is_refusal(&error) && !wait.is_over() => wait.pause().await,
                pinned => return pinned.map(drop),
            }
        }
    }

    /// Puts the data into the volume.
    pub(crate) async fn fill(&self, adoption: &Adoption) -> Result<()> {
        match &adoption.origin {
            Origin::Volume(other) => self.adopt(&adoption.volume, "volume", other).await,
            Origin::File(path) => self.adopt(&adoption.volume, "file", path).await,
            Origin::Itself(_) | Origin::Directory(_) => Ok(()),
        }
    }

    /// Returns the data to where it was. This changes nothing if it never left.
    pub(crate) async fn give_back(&self, adoption: &Adoption) -> Result<()> {
        match &adoption.origin {
            Origin::Volume(other) => self.adopt(other, "volume", &adoption.volume).await,
            Origin::Itself(_) | Origin::Directory(_) | Origin::File(_) => Ok(()),
        }
    }

    /// Has the node give `volume` the data of `source`, whose `kind` is `volume` or `file`.
    async fn adopt(&self, volume: &str, kind: &str, source: &str) -> Result<()> {
        let target = format!("volumes/{volume}/adopt?{}", parameter(kind, source));
        let attempt = format!("adopt {kind} {source}");
        self.ask(&attempt, ("POST", &target), None).await.map(drop)
    }

    /// Deletes a volume that has given its data back, and its claim.
    pub(crate) async fn discard(&self, adoption: &Adoption) -> Result<()> {
        let name = &adoption.volume;
        let attempt = format!("remove volume {name}");
        let path = format!("volumes/{name}");

        let mut wait = Wait::begin().at_most(SETTLE_TIMEOUT);
        // The containers of a removed service exist for a short time after they have stopped.
        while let Err(error) = self.ask(&attempt, ("DELETE", &path), None).await {
            if !wait.try_again().await {
                return Err(error);
            }
        }

        let request = ReleaseVolumeRequest {
            name: name.clone(),
            node_id: self.id.clone(),
            ..ReleaseVolumeRequest::default()
        };
        let mut volumes = self.client.volumes();
        call(&attempt, volumes.release(request)).await.map(drop)
    }
}
