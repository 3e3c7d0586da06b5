//! Why a transaction cannot be applied.

use std::fmt;

use types::{ServiceId, TaskId, TaskState};

/// Kind of object.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Kind {
    /// The cluster.
    Cluster,
    /// A node.
    Node,
    /// A service.
    Service,
    /// A task.
    Task,
    /// A network.
    Network,
    /// A secret.
    Secret,
    /// A config.
    Config,
    /// A cluster volume.
    Volume,
    /// An extension.
    Extension,
    /// A resource.
    Resource,
    /// A volume claim.
    Claim,
    /// The volumes of a node.
    Inventory,
    /// The HTTP ingress.
    Ingress,
    /// The ingress proxy of a node.
    Proxy,
    /// The certificate of a routed host.
    HostCertificate,
    /// An image that the managers store.
    StoredImage,
    /// A backup target.
    Target,
    /// An operation on a volume.
    Operation,
    /// A user.
    User,
    /// A stack.
    Stack,
    /// A user CA.
    UserAuthority,
    /// A webhook.
    Webhook,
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
            Self::Webhook => "webhook",
            Self::Claim => "volume claim",
            Self::Inventory => "volume inventory",
            Self::Ingress => "ingress",
            Self::Proxy => "ingress proxy",
            Self::HostCertificate => "certificate",
            Self::StoredImage => "image",
            Self::Target => "backup target",
            Self::Operation => "operation",
        }
    }
}

impl fmt::Display for Kind {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.pad(self.name())
    }
}

/// Why a transaction cannot be applied to a state. The state is unchanged then.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum ApplyError {
    /// The transaction was made for another version of the tables.
    #[error("transaction {given} does not follow version {have} of the cluster state")]
    OutOfOrder {
        /// Version of the tables.
        have: u64,
        /// Version the transaction makes.
        given: u64,
    },
    /// The feature level of the cluster does not allow it.
    #[error("it needs feature level {needed}, the cluster is at {have}")]
    Level {
        /// Level of the cluster.
        have: u32,
        /// Level that would allow it.
        needed: u32,
    },
    /// This program does not know the level.
    #[error("feature level {0} is unknown to this version: upgrade this manager")]
    UnknownLevel(u32),
    /// An object of that id exists.
    #[error("{kind} {id} exists already")]
    Exists {
        /// Kind.
        kind: Kind,
        /// Id.
        id: String,
    },
    /// No object of that id.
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
    /// The update was made from an older version of the object.
    #[error("{kind} {id} is at version {have}, the update was made from version {given}")]
    Stale {
        /// Kind.
        kind: Kind,
        /// Id.
        id: String,
        /// Version it is at.
        have: u64,
        /// Version the update names.
        given: u64,
    },
    /// A task's state may not move that way.
    #[error("task {id} cannot move from {from} to {to}")]
    Backwards {
        /// Task.
        id: TaskId,
        /// State it is in.
        from: TaskState,
        /// State it should get.
        to: TaskState,
    },
    /// A task names a spec version that is not kept.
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
    /// There is one cluster object only.
    #[error("there is a cluster object already")]
    SecondCluster,
}
