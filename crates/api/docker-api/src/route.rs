//! Maps the method and path of a request to a route.

use std::fmt;

use http::Method;
use percent_encoding::percent_decode_str;

use crate::{ApiError, Query, Result};

/// A version of the API.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct Version(pub u32, pub u32);

impl Version {
    /// The first version with swarm mode. Traefik always requests it.
    pub const MIN: Self = Self(1, 24);
    /// The newest supported version. From 1.56 on, `networks/prune` may stream.
    pub const MAX: Self = Self(1, 55);

    /// Parses a version such as `1.41`.
    pub fn parse(text: &str) -> Option<Self> {
        let mut numbers = text.split('.').map(|number| number.parse().ok());
        Some(Self(numbers.next()??, numbers.next().unwrap_or(Some(0))?))
    }
}

impl fmt::Display for Version {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}.{}", self.0, self.1)
    }
}

/// The kinds of objects that only the cluster has.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[expect(missing_docs, reason = "the names say it")]
pub enum Kind {
    Node,
    Service,
    Task,
    Secret,
    Config,
}

/// An API endpoint. The strings are the names or IDs from the path.
#[derive(Debug, Clone, PartialEq, Eq)]
#[expect(missing_docs, reason = "`Route::of` has the path of each")]
pub enum Route {
    Ping,
    Version,
    Info,
    Events,
    List(Kind),
    Inspect(Kind, String),
    Logs(Kind, String),
    Change(Change),
    Swarm,
    UnlockKey,
    Unlock,
    Init,
    Join,
    Leave,
    ListNetworks,
    InspectNetwork(String),
    CreateNetwork,
    RemoveNetwork(String),
    PruneNetworks,
    ConnectNetwork(String),
    CreateContainer,
    ListContainers,
    /// A container's name and the rest of the path. Outside the cluster view, this route,
    /// `ListContainers` and `Exec` are forwarded to the engine.
    Container(String, String),
    Exec(String, String),
    /// Any other request, which is forwarded to the local engine.
    Engine,
}

/// A request that is one call of the control API.
#[derive(Debug, Clone, PartialEq, Eq)]
#[expect(missing_docs, reason = "named as the calls are")]
pub enum Change {
    CreateService,
    UpdateService(String),
    RemoveService(String),
    CreateSecret,
    UpdateSecret(String),
    RemoveSecret(String),
    CreateConfig,
    UpdateConfig(String),
    RemoveConfig(String),
    UpdateNode(String),
    RemoveNode(String),
    UpdateCluster,
}

/// An endpoint that a manager's cluster view serves from several engines.
#[derive(Debug, Clone, PartialEq, Eq)]
#[expect(missing_docs, reason = "`ClusterViewRoute::parse` has the paths")]
pub enum ClusterViewRoute {
    CreateContainer,
    CreateNetwork,
    /// Holds the network, and `connect` or `disconnect`.
    Attachment(String, String),
    PullImage,
    ListImages,
    /// Holds the whole path.
    InspectImage(String),
    RemoveImage(String),
    CreateVolume,
    ListVolumes,
    InspectVolume(String),
    RemoveVolume(String),
}

impl ClusterViewRoute {
    /// Returns the cluster view route of a request, if it has one.
    pub fn parse(method: &Method, path: &str, query: &Query) -> Option<Self> {
        let path = percent_decode_str(path).decode_utf8_lossy();
        let (_, parts) = split(&path);
        Some(match (method.as_str(), &parts[..]) {
            ("POST", ["containers", "create"]) => Self::CreateContainer,
            ("POST", ["networks", "create"]) => Self::CreateNetwork,
            ("POST", &["networks", name, verb @ ("connect" | "disconnect")]) => {
                Self::Attachment(name.into(), verb.into())
            }
            ("POST", ["images", "create"]) if !query.text("fromImage").is_empty() => {
                Self::PullImage
            }
            ("GET", ["images", "json"]) => Self::ListImages,
            ("GET", ["images", _, .., "json" | "history"]) => Self::InspectImage(parts.join("/")),
            ("DELETE", ["images", name @ ..]) if !name.is_empty() => {
                Self::RemoveImage(name.join("/"))
            }
            ("POST", ["volumes", "create"]) => Self::CreateVolume,
            ("GET", ["volumes"]) => Self::ListVolumes,
            ("GET", ["volumes", name @ ..]) => Self::InspectVolume(name.join("/")),
            ("DELETE", ["volumes", name @ ..]) if !name.is_empty() => {
                Self::RemoveVolume(name.join("/"))
            }
            _ => return None,
        })
    }
}

/// The version that a decoded path begins with, if any, and its other parts.
pub fn split(path: &str) -> (Option<&str>, Vec<&str>) {
    let mut parts: Vec<_> = path.split('/').filter(|part| !part.is_empty()).collect();
    let is_number = |text: &&str| text.bytes().all(|b| b == b'.' || b.is_ascii_digit());
    let first = parts.first().copied();
    let version = first.and_then(|v| v.strip_prefix('v')).filter(is_number);
    parts.drain(..usize::from(version.is_some()));
    (version, parts)
}

impl Route {
    /// Returns the route of a request, and its API version.
    ///
    /// # Errors
    /// Fails for a cluster path that is unknown or has an unsupported version.
    pub fn parse(method: &Method, path: &str) -> Result<(Self, Version)> {
        // Decode the path as the engine does. Otherwise an encoded path such as `/%73warm/init`
        // would be forwarded, and reach the engine's own swarm mode.
        let path = percent_decode_str(path).decode_utf8_lossy();
        let (given, parts) = split(&path);
        let route = Self::of(method.as_str(), &parts).ok_or_else(|| ApiError::not_found("page"))?;

        let min = Version::MIN;
        let max = Version::MAX;
        let version = given.map_or(Some(max), Version::parse).unwrap_or(Version(0, 0));
        let accepts_any_version = matches!(
            route,
            Self::Engine
                | Self::CreateContainer
                | Self::ListContainers
                | Self::Container(..)
                | Self::Exec(..)
        );
        if accepts_any_version {
            return Ok((route, version));
        }

        // Clients parse the supported version from the end of these messages.
        if version > max {
            return Err(ApiError::invalid(format!(
                "client version {version} is too new. Maximum supported API version is {max}"
            )));
        }
        if version < min {
            return Err(ApiError::invalid(format!(
                "client version {version} is too old. Minimum supported API version is {min}"
            )));
        }
        Ok((route, version))
    }

    fn of(method: &str, parts: &[&str]) -> Option<Self> {
        Some(match (method, parts) {
            ("GET" | "HEAD", ["_ping"]) => Self::Ping,
            ("GET", ["version"]) => Self::Version,
            ("GET", ["info"]) => Self::Info,
            ("GET", ["events"]) => Self::Events,
            (_, ["nodes", rest @ ..]) => Self::of_kind(method, Kind::Node, rest)?,
            (_, ["services", rest @ ..]) => Self::of_kind(method, Kind::Service, rest)?,
            (_, ["tasks", rest @ ..]) => Self::of_kind(method, Kind::Task, rest)?,
            (_, ["secrets", rest @ ..]) => Self::of_kind(method, Kind::Secret, rest)?,
            (_, ["configs", rest @ ..]) => Self::of_kind(method, Kind::Config, rest)?,
            ("GET", ["swarm"]) => Self::Swarm,
            ("GET", ["swarm", "unlockkey"]) => Self::UnlockKey,
            ("POST", ["swarm", "update"]) => Self::Change(Change::UpdateCluster),
            ("POST", ["swarm", "unlock"]) => Self::Unlock,
            ("POST", ["swarm", "init"]) => Self::Init,
            ("POST", ["swarm", "join"]) => Self::Join,
            ("POST", ["swarm", "leave"]) => Self::Leave,
            (_, ["swarm", ..]) => return None,
            ("GET", ["networks"]) => Self::ListNetworks,
            ("POST", ["networks", "create"]) => Self::CreateNetwork,
            ("POST", ["networks", "prune"]) => Self::PruneNetworks,
            ("GET", &["networks", name]) => Self::InspectNetwork(name.into()),
            ("DELETE", &["networks", name]) => Self::RemoveNetwork(name.into()),
            ("POST", &["networks", name, "connect"]) => Self::ConnectNetwork(name.into()),
            ("POST", ["containers", "create"]) => Self::CreateContainer,
            ("GET", ["containers", "json"]) => Self::ListContainers,
            ("POST", ["containers", "prune"]) => Self::Engine,
            (_, &["containers", name, ref rest @ ..]) => {
                Self::Container(name.into(), rest.join("/"))
            }
            (_, &["exec", id, operation]) => Self::Exec(id.into(), operation.into()),
            _ => Self::Engine,
        })
    }

    fn of_kind(method: &str, kind: Kind, rest: &[&str]) -> Option<Self> {
        use Kind::{Config, Node, Secret, Service, Task};
        let name = rest.first().copied().unwrap_or_default().to_owned();
        Some(Self::Change(match (method, kind, rest) {
            ("GET", _, []) => return Some(Self::List(kind)),
            ("GET", _, [_]) => return Some(Self::Inspect(kind, name)),
            ("GET", Service | Task, [_, "logs"]) => return Some(Self::Logs(kind, name)),
            ("POST", Service, ["create"]) => Change::CreateService,
            ("POST", Secret, ["create"]) => Change::CreateSecret,
            ("POST", Config, ["create"]) => Change::CreateConfig,
            ("POST", Service, [_, "update"]) => Change::UpdateService(name),
            ("POST", Secret, [_, "update"]) => Change::UpdateSecret(name),
            ("POST", Config, [_, "update"]) => Change::UpdateConfig(name),
            ("POST", Node, [_, "update"]) => Change::UpdateNode(name),
            ("DELETE", Service, [_]) => Change::RemoveService(name),
            ("DELETE", Secret, [_]) => Change::RemoveSecret(name),
            ("DELETE", Config, [_]) => Change::RemoveConfig(name),
            ("DELETE", Node, [_]) => Change::RemoveNode(name),
            _ => return None,
        }))
    }

    /// Returns the route's name in the authorization policy. A route without a rule is rejected.
    pub fn name(&self) -> &'static str {
        match self {
            Self::Ping => "Ping",
            Self::Version => "Version",
            Self::Info => "Info",
            Self::Events => "Events",
            Self::List(kind) | Self::Inspect(kind, _) => match kind {
                Kind::Node => "ReadNodes",
                Kind::Service => "ReadServices",
                Kind::Task => "ReadTasks",
                Kind::Secret => "ReadSecrets",
                Kind::Config => "ReadConfigs",
            },
            Self::Logs(..) => "Logs",
            Self::Change(change) => change.name(),
            Self::Swarm => "ReadCluster",
            Self::UnlockKey => "UnlockKey",
            Self::Unlock => "Unlock",
            Self::Init => "Init",
            Self::Join => "Join",
            Self::Leave => "Leave",
            Self::ListNetworks | Self::InspectNetwork(_) => "ReadNetworks",
            Self::CreateNetwork => "CreateNetwork",
            Self::RemoveNetwork(_) => "RemoveNetwork",
            Self::PruneNetworks => "PruneNetworks",
            Self::ConnectNetwork(_) => "ConnectNetwork",
            Self::CreateContainer => "CreateContainer",
            Self::ListContainers => "ListContainers",
            Self::Container(..) => "Container",
            Self::Exec(..) => "Exec",
            Self::Engine => "Engine",
        }
    }
}

impl Change {
    fn name(&self) -> &'static str {
        match self {
            Self::CreateService | Self::UpdateService(_) | Self::RemoveService(_) => {
                "ChangeService"
            }
            Self::CreateSecret | Self::UpdateSecret(_) | Self::RemoveSecret(_) => "ChangeSecret",
            Self::CreateConfig | Self::UpdateConfig(_) | Self::RemoveConfig(_) => "ChangeConfig",
            Self::UpdateNode(_) | Self::RemoveNode(_) => "ChangeNode",
            Self::UpdateCluster => "ChangeCluster",
        }
    }
}
