//! The domain model: IDs, specs, objects and task states.
//!
//! This crate has plain data and the rules that concern a single value, such as the format of an
//! ID, the valid task state transitions and the defaults. It does not read the clock, use system
//! randomness, perform I/O or depend on protobuf.

pub mod access;
pub mod assignment;
pub mod attachment;
pub mod autoscale;
pub mod capabilities;
pub mod capacity;
pub mod clock;
pub mod cluster;
pub mod conditions;
pub mod config;
pub mod container;
pub mod convert_error;
pub mod copies;
pub mod csi;
pub mod data_path;
pub mod defaults;
pub mod dual_stack;
pub mod entropy;
mod extension;
pub mod failing_checks;
pub mod first_start;
pub mod git;
pub mod hash;
pub mod id;
pub mod image;
pub mod impairment;
pub mod ingress;
pub mod kept_logs;
pub mod level;
pub mod local_network;
pub mod members;
pub mod message;
pub mod meta;
pub mod mtu;
pub mod naming;
pub mod network;
pub mod network_identity;
pub mod node;
pub mod node_addresses;
pub mod one_off;
pub mod options;
pub mod pinned_tag;
pub mod port_scope;
pub mod port_set;
pub mod previous;
pub mod project_settings;
pub mod quorum;
pub mod reason;
pub mod reboot;
mod refusal;
pub mod release;
pub mod resources;
pub mod secret;
pub mod service;
pub mod settings;
pub mod shared_network;
pub mod size;
pub mod slot;
pub mod standalone;
pub mod static_address;
pub mod subnet;
pub mod task;
pub mod task_state;
pub mod text;
pub mod time;
pub mod timers;
pub mod token_expiry;
pub mod user_port;
pub mod variables;
mod volumes;
pub mod waiting_labels;
pub mod webhook;
pub mod witness;

pub use attachment::Attachment;
pub use backup::Target;
pub use capabilities::Capability;
pub use claim::{Claim, Inventory};
pub use cluster::{Cluster, ClusterSpec};
pub use conditions::EngineLabel;
pub use config::{Config, ConfigSpec};
pub use container::ContainerSpec;
pub use csi::{Volume, VolumeSpec};
pub use entropy::Entropy;
pub use extension::{Extension, Resource};
pub use id::{CertificateId, IngressId, OperationId, TargetId};
pub use id::{
    ClaimId, ClusterId, ConfigId, ExtensionId, ImageId, NetworkId, NodeId, ParseIdError,
    ResourceId, SecretId, ServiceId, TaskId, VolumeId,
};
pub use image::StoredImage;
pub use ingress::route;
pub use meta::{Annotations, Driver, IndexEntry, Labels, Meta};
pub use network::{Network, NetworkSpec};
pub use node::{Availability, Node, NodeRole, NodeSpec, NodeState};
pub use operation::Operation;
pub use options::{ClusterOptions, ServiceOptions, Strategy};
pub use reason::{TaskReason, UpdateOrigin};
pub use refusal::Refusal;
pub use resources::{GenericResource, Resources};
pub use secret::{Secret, SecretBytes, SecretSpec};
pub use service::{Service, ServiceMode, ServiceSpec};
pub use slot::SlotKey;
pub use subnet::Subnet;
pub use task::{Runtime, Task, TaskSpec, TaskStatus};
pub use task_state::{Actor, TaskState};
pub use time::Timestamp;
pub use timers::Timers;
pub use volumes::{
    backup, backup_failure, claim, data_history, generation, host_path, image_volume,
    local_snapshot, operation, removal, replication, seed, snapshot_choice, writer,
};
