//! Object kinds, and the errors of applying a transaction.

use std::fmt;

use types::{ServiceId, TaskId, TaskState};

/// Kind of object.
///
/// The numbers are part of the [`Digest`](crate::Digest), which is stored in the log. Give a new
/// kind a number that was never used, and never change one.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Kind {
    /// The cluster.
    Cluster = 0,
    /// A node.
    Node = 1,
    /// A service.
    Service = 2,
    /// A task.
    Task = 3,
    /// A network.
    Network = 4,
    /// A secret.
    Secret = 5,
    /// A config.
    Config = 6,
    /// A cluster volume.
    Volume = 7,
    /// An extension.
    Extension = 8,
    /// A resource.
    Resource = 9,
    /// A volume claim.
    Claim = 10,
    /// The volumes of a node.
    Inventory = 11,
    /// The HTTP ingress.
    Ingress = 12,
    /// The ingress proxy of a node.
    Proxy = 13,
    /// The certificate of a routed host.
    HostCertificate = 14,
    /// An image that the managers store.
    StoredImage = 15,
    /// A backup target.
    Target = 16,
    /// An operation on a volume.
    Operation = 17,
    /// A user.
    User = 18,
    /// A stack.
    Stack = 19,
    /// A user CA.
    UserAuthority = 20,
    /// The variables of a project.
    ProjectVariables = 21,
    /// A webhook.
    Webhook = 22,
    /// A release of a stack.
    Release = 23,
    /// The repository from which a stack is deployed.
    GitSource = 24,
    /// The two copies of replicated volumes.
    ReplicationGroup = 25,
}

impl Kind {
    /// Name as users see it.
    pub fn name(self) -> &'static str {
        match self {
            Self::Cluster => "cluster",
            Self::Node => "node",
            Self::Service => "service",
            Self::Task => "task",
            Self::Network => "network",
            Self::Secret => "secret",
            Self::Config => "config",
            Self::Volume => "volume",
            Self::Extension => "extension",
            Self::Resource => "resource",
            Self::User => "user",
            Self::Stack => "stack",
            Self::UserAuthority => "user CA",
            Self::ProjectVariables => "set of variables",
            Self::Webhook => "webhook",
            Self::Release => "release",
            Self::GitSource => "Git source",
            Self::Claim => "volume claim",
            Self::Inventory => "volume inventory",
            Self::Ingress => "ingress",
            Self::Proxy => "ingress proxy",
            Self::HostCertificate => "certificate",
            Self::StoredImage => "image",
            Self::Target => "backup target",
            Self::Operation => "operation",
            Self::ReplicationGroup => "replication group",
        }
    }
}

impl fmt::Display for Kind {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.pad(self.name())
    }
}

/// A transaction cannot be applied. The state is left unchanged.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum ApplyError {
    /// The transaction does not directly follow the current version.
    #[error("transaction {given} does not follow version {have} of the cluster state")]
    OutOfOrder {
        /// The version of the cluster state.
        have: u64,
        /// The version of the transaction.
        given: u64,
    },
    /// The action needs a different feature level.
    #[error("it needs feature level {needed}, the cluster is at {have}")]
    Level {
        /// Level of the cluster.
        have: u32,
        /// The required level.
        needed: u32,
    },
    /// This program does not know the level.
    #[error("feature level {0} is unknown to this version: upgrade this manager")]
    UnknownLevel(u32),
    /// An object with this ID already exists.
    #[error("{kind} {id} exists already")]
    Exists {
        /// Kind.
        kind: Kind,
        /// Id.
        id: String,
    },
    /// The object does not exist.
    #[error("{kind} {id} does not exist")]
    NotFound {
        /// Kind.
        kind: Kind,
        /// Id.
        id: String,
    },
    /// Another object has the name.
    #[error("the name {name:?} is taken by {kind} {by}")]
    NameTaken {
        /// Kind.
        kind: Kind,
        /// Name.
        name: String,
        /// Id of the object that has it.
        by: String,
    },
    /// The update is based on an outdated version of the object.
    #[error("{kind} {id} is at version {have}, the update was made from version {given}")]
    Stale {
        /// Kind.
        kind: Kind,
        /// Id.
        id: String,
        /// The stored version.
        have: u64,
        /// The version that the update is based on.
        given: u64,
    },
    /// The task's state transition is not allowed.
    #[error("task {id} cannot move from {from} to {to}")]
    Backwards {
        /// Task.
        id: TaskId,
        /// The current state.
        from: TaskState,
        /// The requested state.
        to: TaskState,
    },
    /// A task refers to a spec version that has no revision.
    #[error("service {service} has no spec version {version}")]
    NoRevision {
        /// Service.
        service: ServiceId,
        /// Spec version.
        version: u64,
    },
    /// A resource names a kind that no extension registers.
    #[error("no extension registers the kind {kind:?}")]
    NoKind {
        /// Kind of resource.
        kind: String,
    },
    /// A cluster object already exists.
    #[error("there is a cluster object already")]
    SecondCluster,
}
