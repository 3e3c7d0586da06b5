//! Transactions and their actions.

use std::sync::Arc;

use types::access::{Stack, User, UserAuthority};
use types::git::GitSource;
use types::id::{
    AuthorityId, GitSourceId, ReleaseId, ReplicationGroupId, StackId, UserId, VariablesId,
    WebhookId,
};
use types::ingress::{HostCertificate, Ingress, Proxy};
use types::release::Release;
use types::replication::ReplicationGroup;
use types::task::VolumeAttachment;
use types::variables::ProjectVariables;
use types::webhook::Webhook;
use types::{CertificateId, IngressId};
use types::{
    Claim, ClaimId, Cluster, ClusterId, Config, ConfigId, Extension, ExtensionId, GenericResource,
    ImageId, Inventory, Network, NetworkId, Node, NodeId, Resource, ResourceId, Secret, SecretId,
    Service, ServiceId, StoredImage, Task, TaskId, TaskState, TaskStatus, Timestamp, Volume,
    VolumeId,
};
use types::{Operation, OperationId, Target, TargetId};

use crate::digest::Digest;
use crate::error::Kind;
use crate::state::State;

/// An atomic change of the cluster state. Its actions are applied in order.
#[derive(Debug, Clone, PartialEq)]
pub struct Transaction {
    /// The version of the resulting state, which is the previous version plus one.
    pub version: u64,
    /// The creation time, by the proposing manager's clock.
    pub at: Timestamp,
    /// The actions to apply.
    pub actions: Vec<Action>,
    /// The digest of the resulting state on the proposing manager, if known.
    pub digest: Option<Digest>,
}

impl Transaction {
    /// Returns whether `state` has the digest that the proposer recorded, or none was recorded.
    pub fn matches_digest(&self, state: &State) -> bool {
        self.digest.is_none_or(|digest| digest == state.digest() || !state.has_comparable_digest())
    }
}

/// One change in a transaction. Objects that rarely change are written whole. Tasks change in large
/// numbers, so they have small deltas.
#[derive(Debug, Clone, PartialEq)]
pub enum Action {
    /// Adds an object. The store sets its metadata.
    Create(Object),
    /// Replaces an object; its version must be the stored one.
    Update(Object),
    /// Removes an object.
    Remove(Key),
    /// Adds a task of a service's spec version, in state NEW.
    NewTask(NewTask),
    /// Gives a task its network addresses. The task stays NEW.
    Attach {
        /// Task.
        task: TaskId,
        /// An address in CIDR notation on each of the networks that its spec names.
        addresses: Vec<(NetworkId, String)>,
    },
    /// Moves a task from NEW to PENDING. The task gets the service's current endpoint, but keeps
    /// the ports of its own spec if they differ.
    Allocate {
        /// Task.
        task: TaskId,
    },
    /// Assigns a task to a node, and moves it from PENDING to ASSIGNED.
    Assign {
        /// Task.
        task: TaskId,
        /// Node.
        node: NodeId,
        /// The generic resources that the task reserves on the node.
        generic: Vec<GenericResource>,
        /// Cluster volumes it mounts.
        volumes: Vec<VolumeAttachment>,
    },
    /// Sets a task's observed status. The state must not move backwards.
    Report {
        /// Task.
        task: TaskId,
        /// The observed status.
        status: Box<TaskStatus>,
    },
    /// Sets a task's desired state, which must not move backwards.
    Desire {
        /// Task.
        task: TaskId,
        /// The desired state.
        state: TaskState,
    },
    /// Records why a task is evicted.
    Evict {
        /// Task.
        task: TaskId,
        /// The cause of the eviction.
        cause: types::task::Eviction,
    },
    /// Raises the feature level by one, and migrates the stored objects.
    Raise {
        /// The new level.
        level: u32,
    },
}

impl Action {
    /// Returns whether the action changes only one existing task. Such an action is validated
    /// before it changes anything, so a failure needs no rollback.
    pub(crate) fn is_task_delta(&self) -> bool {
        match self {
            Self::Attach { .. }
            | Self::Allocate { .. }
            | Self::Assign { .. }
            | Self::Report { .. }
            | Self::Evict { .. }
            | Self::Desire { .. } => true,
            Self::Create(_)
            | Self::Update(_)
            | Self::Remove(_)
            | Self::NewTask(_)
            | Self::Raise { .. } => false,
        }
    }
}

/// A task to create from a service's spec.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct NewTask {
    /// Id.
    pub id: TaskId,
    /// Service.
    pub service: ServiceId,
    /// The spec version to use. Its revision must still exist.
    pub spec_version: u64,
    /// Slot.
    pub slot: u64,
    /// Node, where the orchestrator has chosen it (global services).
    pub node: Option<NodeId>,
    /// The initial desired state.
    pub desired_state: TaskState,
    /// Iteration of the job.
    pub job_iteration: Option<u64>,
}

macro_rules! objects {
    ($($kind:ident($id:ident),)+) => {
        /// An object of any kind.
        #[derive(Debug, Clone, PartialEq)]
        pub enum Object {
            $(
                #[doc = concat!("A ", stringify!($kind), ".")]
                $kind(Arc<$kind>),
            )+
        }

        /// The id of an object of any kind.
        #[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
        pub enum Key {
            $(
                #[doc = concat!("Id of a ", stringify!($kind), ".")]
                $kind($id),
            )+
        }

        impl Object {
            /// Its kind.
            pub fn kind(&self) -> Kind {
                match self {
                    $(Self::$kind(_) => Kind::$kind,)+
                }
            }

            /// Its id.
            pub fn key(&self) -> Key {
                match self {
                    $(Self::$kind(row) => Key::$kind(row.id),)+
                }
            }
        }

        impl Key {
            /// The kind of object it names.
            pub fn kind(self) -> Kind {
                match self {
                    $(Self::$kind(_) => Kind::$kind,)+
                }
            }
        }

        $(
            impl From<$kind> for Object {
                fn from(row: $kind) -> Self {
                    Self::$kind(Arc::new(row))
                }
            }
        )+
    };
}

objects! {
    Cluster(ClusterId),
    Node(NodeId),
    Service(ServiceId),
    Task(TaskId),
    Network(NetworkId),
    Secret(SecretId),
    Config(ConfigId),
    Volume(VolumeId),
    Extension(ExtensionId),
    Resource(ResourceId),
    User(UserId),
    Stack(StackId),
    UserAuthority(AuthorityId),
    ProjectVariables(VariablesId),
    Webhook(WebhookId),
    Release(ReleaseId),
    GitSource(GitSourceId),
    Claim(ClaimId),
    Inventory(NodeId),
    Ingress(IngressId),
    Proxy(NodeId),
    HostCertificate(CertificateId),
    StoredImage(ImageId),
    Target(TargetId),
    Operation(OperationId),
    ReplicationGroup(ReplicationGroupId),
}
