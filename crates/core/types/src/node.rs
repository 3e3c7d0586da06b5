//! Nodes: the machines of a cluster.

use std::net::{IpAddr, SocketAddr};
use std::num::NonZeroU64;
use std::sync::Arc;

use crate::capabilities::Capabilities;
use crate::conditions::EngineLabel;
use crate::data_path::DataPath;
use crate::id::NodeId;
use crate::impairment::Outages;
use crate::meta::{Annotations, Labels, Meta};
use crate::network::NetworkAttachment;
use crate::reboot::NodeReboot;
use crate::resources::Resources;

/// The user-defined part of a node.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct NodeSpec {
    /// Name and labels.
    pub annotations: Annotations,
    /// The role it should have.
    pub desired_role: NodeRole,
    /// Whether the node is admitted to the cluster.
    pub membership: Membership,
    /// Whether the node accepts tasks.
    pub availability: Availability,
}

/// What a node does in the cluster.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum NodeRole {
    /// Runs tasks.
    #[default]
    Worker,
    /// Also keeps the cluster's state.
    Manager,
}

impl NodeRole {
    /// Name as users write it.
    pub fn name(self) -> &'static str {
        match self {
            Self::Worker => "worker",
            Self::Manager => "manager",
        }
    }
}

/// Whether a node is admitted to the cluster.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum Membership {
    /// Waits for an operator.
    Pending,
    /// Admitted.
    #[default]
    Accepted,
}

/// Whether a node accepts tasks.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum Availability {
    /// Accepts tasks.
    #[default]
    Active,
    /// Keeps its tasks, but accepts no new ones.
    Pause,
    /// Its tasks are moved to other nodes.
    Drain,
}

impl Availability {
    /// Name as users write it.
    pub fn name(self) -> &'static str {
        match self {
            Self::Active => "active",
            Self::Pause => "pause",
            Self::Drain => "drain",
        }
    }
}

/// A machine of the cluster.
#[derive(Debug, Clone, PartialEq)]
pub struct Node {
    /// Id.
    pub id: NodeId,
    /// Version and timestamps.
    pub meta: Meta,
    /// The user-defined part.
    pub spec: NodeSpec,
    /// The oldest version of this record that is known to have had the same spec. `None` stands
    /// for the current version. The cluster state maintains it, like `meta`.
    pub spec_since: Option<NonZeroU64>,
    /// The description that the node reports.
    pub description: Option<Arc<NodeDescription>>,
    /// The liveness of the node.
    pub status: NodeStatus,
    /// Its certificate.
    pub certificate: Certificate,
    /// The role that certificates are issued for now.
    pub role: NodeRole,
    /// Addresses on overlay networks.
    pub attachments: Vec<NetworkAttachment>,
    /// UDP port of the overlay; 0 is the default, 4789.
    pub vxlan_udp_port: u32,
    /// How the traffic of tasks reaches it.
    pub data_path: DataPath,
    /// Whether its machine needs a reboot, or is getting one.
    pub reboot: NodeReboot,
    /// When it last went down.
    pub outages: Outages,
}

impl Node {
    /// Creates a node that has its desired role and no description yet.
    pub fn new(id: NodeId, spec: NodeSpec) -> Self {
        Self {
            id,
            meta: Meta::default(),
            role: spec.desired_role,
            spec,
            spec_since: None,
            description: None,
            status: NodeStatus::default(),
            certificate: Certificate::default(),
            attachments: Vec::new(),
            vxlan_udp_port: 0,
            data_path: DataPath::default(),
            reboot: NodeReboot::default(),
            outages: Outages::default(),
        }
    }

    /// Returns whether the spec is still the one that a client has read at this version.
    pub fn has_spec_of(&self, version: u64) -> bool {
        let oldest = self.spec_since.map_or(self.meta.version, NonZeroU64::get);
        (oldest..=self.meta.version).contains(&version)
    }

    /// Returns the reported host name, which is empty until the node has reported one.
    pub fn hostname(&self) -> &str {
        self.description.as_ref().map_or("", |d| &d.hostname)
    }

    /// Returns whether the node has reported that a Docker Engine runs its tasks.
    pub fn has_docker_engine(&self) -> bool {
        self.description.as_deref().is_some_and(NodeDescription::has_docker_engine)
    }

    /// Whether tasks may be placed on it.
    pub fn accepts_tasks(&self) -> bool {
        self.status.state == NodeState::Ready
            && self.effective_availability() == Availability::Active
    }
}

/// The description that a node reports. It is untrusted: a compromised node controls it.
#[derive(Debug, Clone, Default, PartialEq)]
pub struct NodeDescription {
    /// Host name.
    pub hostname: String,
    /// Architecture and operating system.
    pub platform: Platform,
    /// The node's total resources.
    pub resources: Resources,
    /// Its container engine.
    pub engine: EngineDescription,
    /// The roots that the node trusts, and the issuer of its certificate.
    pub tls_info: Option<TlsInfo>,
    /// Whether the node uses only FIPS-approved algorithms.
    pub fips: bool,
    /// CSI plugins.
    pub csi: Vec<CsiInfo>,
}

impl NodeDescription {
    /// Returns whether the node uses the process executor, which does not isolate tasks from the
    /// host.
    pub fn runs_host_processes(&self) -> bool {
        self.engine.version.contains("process")
    }

    /// Returns whether the node's tasks run on a Docker Engine. No other version is a number.
    pub fn has_docker_engine(&self) -> bool {
        self.engine.version.starts_with(|first: char| first.is_ascii_digit())
    }

    /// Returns whether the node is certain to report its volumes. Only `swarmd` does so.
    pub fn reports_volumes(&self) -> bool {
        self.runs_swarmd() && self.has_docker_engine()
    }

    /// Returns whether the node reports that it runs `swarmd` and not a stock Docker Engine.
    pub fn runs_swarmd(&self) -> bool {
        self.engine.conditions().agent_version().is_some()
    }
}

/// Architecture and operating system.
#[derive(Debug, Clone, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct Platform {
    /// Architecture, for example `x86_64`.
    pub architecture: String,
    /// Operating system, for example `linux`.
    pub os: String,
}

/// Converts the kernel's name of an architecture to the name that image platforms use. Other names
/// are only converted to lower case.
pub fn normalize_arch(arch: &str) -> String {
    match arch.to_lowercase().as_str() {
        "x86_64" => "amd64".to_owned(),
        "aarch64" => "arm64".to_owned(),
        other => other.to_owned(),
    }
}

/// The architectures that images name without the variant which nodes report.
const ARCHITECTURE_FAMILIES: [(&str, &[&str]); 2] =
    [("arm", &["armv6l", "armv7l", "armv8l"]), ("386", &["i386", "i686"])];

impl Platform {
    /// Returns the platform as images name it.
    #[must_use]
    pub fn of_images(&self) -> Self {
        let name = normalize_arch(&self.architecture);
        let family = ARCHITECTURE_FAMILIES.iter().find(|(_, names)| names.contains(&name.as_str()));
        Self {
            architecture: family.map_or(name, |(family, _)| (*family).to_owned()),
            os: self.os.to_lowercase(),
        }
    }

    /// Returns the entries of a placement that select the nodes for an image of this platform.
    pub fn of_nodes(&self) -> Vec<Self> {
        let named = |name: &&str| Self { architecture: (*name).to_owned(), os: self.os.clone() };
        match ARCHITECTURE_FAMILIES.iter().find(|(family, _)| *family == self.architecture) {
            Some((_, names)) => names.iter().map(named).collect(),
            None => vec![self.clone()],
        }
    }

    /// Returns whether this entry of a placement accepts a node. An empty part matches anything.
    pub fn accepts(&self, node: &Self) -> bool {
        (self.os.is_empty() || self.os.eq_ignore_ascii_case(&node.os))
            && (self.architecture.is_empty()
                || normalize_arch(&self.architecture) == normalize_arch(&node.architecture))
    }
}

impl std::fmt::Display for Platform {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "{}/{}", self.os, self.architecture)
    }
}

impl Node {
    /// Returns its platform as it has reported it, or `None` if it has not.
    pub fn platform(&self) -> Option<&Platform> {
        let reported = &self.description.as_ref()?.platform;
        (!reported.architecture.is_empty()).then_some(reported)
    }

    /// Returns its architecture as image platforms name it, or `None` if it has not reported one.
    pub fn architecture(&self) -> Option<String> {
        let reported = &self.description.as_ref()?.platform.architecture;
        (!reported.is_empty()).then(|| normalize_arch(reported))
    }
}

/// A container engine.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct EngineDescription {
    /// Version.
    pub version: String,
    /// The operator's labels of the engine, and our own, which [`Self::conditions`] reads.
    pub labels: Labels,
    /// Its plugins, and what swarmd can do on its node.
    pub plugins: Capabilities,
}

/// An entry in an engine's list of plugins, as it is stored and sent.
#[derive(Debug, Clone, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct PluginDescription {
    /// `Volume`, `Network`, `Log`, `Authorization`, or a kind of [our own](crate::capabilities).
    pub kind: String,
    /// Name.
    pub name: String,
}

/// The trust roots of a node and the issuer of its certificate.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct TlsInfo {
    /// The root certificates it trusts, PEM.
    pub trust_root: Vec<u8>,
    /// Subject of the issuer of its certificate, DER.
    pub cert_issuer_subject: Vec<u8>,
    /// Public key of that issuer, DER.
    pub cert_issuer_public_key: Vec<u8>,
}

/// A CSI plugin on a node.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct CsiInfo {
    /// Plugin.
    pub plugin_name: String,
    /// The plugin's name for the node.
    pub node_id: String,
    /// The maximum number of attached volumes; 0 is unlimited.
    pub max_volumes_per_node: i64,
    /// The node's topology, as the plugin describes it.
    pub accessible_topology: Option<Labels>,
}

/// The liveness and address of a node.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct NodeStatus {
    /// State.
    pub state: NodeState,
    /// A human-readable explanation.
    pub message: String,
    /// Address it was last seen at.
    pub addr: String,
}

impl NodeStatus {
    /// The address without a port, which some engines add.
    pub fn ip(&self) -> Option<IpAddr> {
        let with_port = || self.addr.parse().ok().map(|addr: SocketAddr| addr.ip());
        self.addr.parse().ok().or_else(with_port)
    }
}

/// The liveness of a node.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord)]
pub enum NodeState {
    /// Not known (yet, or since the leader changed).
    #[default]
    Unknown,
    /// Missed its heartbeats.
    Down,
    /// Sends heartbeats.
    Ready,
    /// Its daemon shut down gracefully and is expected to return. Its tasks keep running.
    Disconnected,
}

impl NodeState {
    /// Name as users see it.
    pub fn name(self) -> &'static str {
        match self {
            Self::Unknown => "unknown",
            Self::Down => "down",
            Self::Ready => "ready",
            Self::Disconnected => "disconnected",
        }
    }
}

/// A node's certificate and its issuance status.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Certificate {
    /// Role it is (to be) issued for.
    pub role: NodeRole,
    /// Signing request, PEM.
    pub csr: Vec<u8>,
    /// The issuance state.
    pub state: IssuanceState,
    /// The error message, if issuance failed.
    pub err: String,
    /// Certificate chain, PEM, leaf first.
    pub certificate: Vec<u8>,
    /// Common name: the node id.
    pub cn: String,
    /// The public key of the previous certificate, in DER, or empty. The node still uses that key
    /// if it never received the current certificate.
    pub previous_key: Vec<u8>,
}

/// The issuance state of a certificate.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum IssuanceState {
    /// No certificate has been requested.
    #[default]
    Unknown,
    /// The node has requested a renewal.
    Renew,
    /// A new node has requested its first certificate.
    Pending,
    /// Signed.
    Issued,
    /// Refused.
    Failed,
    /// The node must request a new certificate.
    Rotate,
}

/// The name of the engine's network driver for overlay networks.
pub const NETWORK_PLUGIN: &str = "swarmd";

/// Distinguishes `swarmd` nodes from stock Docker Engines, which can only be workers. It is both an
/// engine label and a metadata key of certificate requests.
pub const OWN_AGENT_LABEL: &str = EngineLabel::Agent.key();

/// The metadata key under which a manager sends its time, in Unix nanoseconds, with the root
/// certificate. It lets a node detect clock skew before it joins.
pub const MANAGER_TIME_KEY: &str = "swarm-time";

/// The metadata of a heartbeat that has the node's wall-clock time, in nanoseconds.
pub const NODE_TIME_KEY: &str = "swarm-node-time";

/// The text in an engine's error when the registry has the repository but not the tag.
pub const UNKNOWN_TAG: &str = "manifest unknown";

/// The session ID that the keep-alive process sends in heartbeats while the node's tasks keep
/// running.
pub const ABSENCE_TASKS_RUN: &str = "absent.tasks-run";

/// The session ID that tells the leader to stop waiting for the node.
pub const ABSENCE_OVER: &str = "absent.over";

/// The prefix of the session ID of a node that leaves its cluster. Its machine number follows.
pub const ABSENCE_LEFT: &str = "absent.left.";
