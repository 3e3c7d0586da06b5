//! The trait that every stored object implements.

use std::fmt::Display;

use types::access::{Stack, User, UserAuthority};
use types::git::GitSource;
use types::id::GitSourceId;
use types::id::{
    AuthorityId, ReleaseId, ReplicationGroupId, StackId, UserId, VariablesId, WebhookId,
};
use types::ingress::{HostCertificate, Ingress, Proxy};
use types::release::Release;
use types::replication::ReplicationGroup;
use types::variables::ProjectVariables;
use types::webhook::Webhook;
use types::{
    Annotations, Claim, ClaimId, Cluster, ClusterId, Config, ConfigId, Extension, ExtensionId,
    ImageId, Inventory, Meta, Network, NetworkId, Node, NodeId, Resource, ResourceId, Secret,
    SecretId, Service, ServiceId, StoredImage, Task, TaskId, Volume, VolumeId,
};
use types::{CertificateId, IngressId};
use types::{Operation, OperationId, Target, TargetId};

use crate::error::Kind;

/// An object that a table holds.
pub trait Record: Clone + PartialEq {
    /// Its id.
    type Id: Copy + Ord + Display;

    /// Its kind.
    const KIND: Kind;

    /// Whether its name is unique, regardless of case.
    const UNIQUE_NAME: bool;

    /// The id.
    fn id(&self) -> Self::Id;

    /// Returns the version and timestamps.
    fn meta(&self) -> &Meta;

    /// Returns the version and timestamps, for the store to set.
    fn meta_mut(&mut self) -> &mut Meta;

    /// Returns the indexed name, which is empty if the object has none.
    fn name(&self) -> &str;

    /// Name, labels and search keys; `None` when it has none.
    fn annotations(&self) -> Option<&Annotations>;

    /// The id as a number.
    fn id_number(&self) -> u128;

    /// Returns the frequently changing fields as a number, for the digest.
    fn state_number(&self) -> u128 {
        0
    }

    /// Converts a number to an ID, for the bounds of range queries.
    fn id_from_u128(value: u128) -> Option<Self::Id>;
}

macro_rules! record {
    ($type:ident, $id:ident, $kind:ident, $unique:literal $(, $($path:ident).+)?) => {
        impl Record for $type {
            type Id = $id;
            const KIND: Kind = Kind::$kind;
            const UNIQUE_NAME: bool = $unique;

            fn id(&self) -> $id {
                self.id
            }

            fn meta(&self) -> &Meta {
                &self.meta
            }

            fn meta_mut(&mut self) -> &mut Meta {
                &mut self.meta
            }

            fn name(&self) -> &str {
                self.annotations().map_or("", |annotations| &annotations.name)
            }

            fn annotations(&self) -> Option<&Annotations> {
                None$(.or(Some(&self.$($path).+)))?
            }

            fn id_number(&self) -> u128 {
                self.id.get()
            }

            fn id_from_u128(value: u128) -> Option<$id> {
                $id::from_u128(value)
            }
        }
    };
}

record!(Cluster, ClusterId, Cluster, true, spec.annotations);
record!(Service, ServiceId, Service, true, spec.annotations);
record!(Network, NetworkId, Network, true, spec.annotations);
record!(Secret, SecretId, Secret, true, spec.annotations);
record!(Config, ConfigId, Config, true, spec.annotations);
record!(Volume, VolumeId, Volume, true, spec.annotations);
record!(Extension, ExtensionId, Extension, true, annotations);
record!(Resource, ResourceId, Resource, true, annotations);
record!(User, UserId, User, true, annotations);
record!(Stack, StackId, Stack, true, annotations);
record!(UserAuthority, AuthorityId, UserAuthority, false);
record!(ProjectVariables, VariablesId, ProjectVariables, true, annotations);
record!(Webhook, WebhookId, Webhook, true, annotations);
record!(Release, ReleaseId, Release, false, annotations);
record!(GitSource, GitSourceId, GitSource, true, annotations);
record!(Claim, ClaimId, Claim, false);
record!(Inventory, NodeId, Inventory, false);
record!(Ingress, IngressId, Ingress, false);
record!(Proxy, NodeId, Proxy, false);
record!(HostCertificate, CertificateId, HostCertificate, true, annotations);
record!(StoredImage, ImageId, StoredImage, false);
record!(Target, TargetId, Target, true, annotations);
record!(Operation, OperationId, Operation, false);
record!(ReplicationGroup, ReplicationGroupId, ReplicationGroup, false);

impl Record for Node {
    type Id = NodeId;
    const KIND: Kind = Kind::Node;
    const UNIQUE_NAME: bool = false;

    fn id(&self) -> NodeId {
        self.id
    }

    fn meta(&self) -> &Meta {
        &self.meta
    }

    fn meta_mut(&mut self) -> &mut Meta {
        &mut self.meta
    }

    /// The host name it reported, as in SwarmKit.
    fn name(&self) -> &str {
        self.hostname()
    }

    fn annotations(&self) -> Option<&Annotations> {
        Some(&self.spec.annotations)
    }

    fn id_number(&self) -> u128 {
        self.id.get()
    }

    fn id_from_u128(value: u128) -> Option<NodeId> {
        NodeId::from_u128(value)
    }
}

impl Record for Task {
    type Id = TaskId;
    const KIND: Kind = Kind::Task;
    const UNIQUE_NAME: bool = false;

    fn id(&self) -> TaskId {
        self.id
    }

    fn meta(&self) -> &Meta {
        &self.meta
    }

    fn meta_mut(&mut self) -> &mut Meta {
        &mut self.meta
    }

    /// Returns only an explicit name. The usual name is derived from the service and is not
    /// indexed.
    fn name(&self) -> &str {
        self.annotations.as_ref().map_or("", |a| &a.name)
    }

    fn annotations(&self) -> Option<&Annotations> {
        self.annotations.as_deref()
    }

    fn id_number(&self) -> u128 {
        self.id.get()
    }

    /// Packs the node, the observed state and the desired state.
    fn state_number(&self) -> u128 {
        let states = (self.status.state as u128) << 8 | self.desired_state as u128;
        self.node_id.map_or(0, NodeId::get).rotate_left(16) ^ states
    }

    fn id_from_u128(value: u128) -> Option<TaskId> {
        TaskId::from_u128(value)
    }
}
