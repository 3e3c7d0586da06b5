//! SwarmKit's Container Storage Interface (CSI) volumes. Local volumes are in `volumes/`.

use crate::id::{NodeId, SecretId, VolumeId};
use crate::meta::{Annotations, Driver, Labels, Meta};
use crate::node::Availability;

/// The user-defined part of a CSI volume.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct VolumeSpec {
    /// Name and labels.
    pub annotations: Annotations,
    /// Group of interchangeable volumes.
    pub group: String,
    /// CSI plugin.
    pub driver: Driver,
    /// How it may be used.
    pub access_mode: AccessMode,
    /// Secrets for the plugin, by the plugin's key.
    pub secrets: Vec<(String, SecretId)>,
    /// Where it must be reachable; any of these.
    pub requisite_topologies: Vec<Labels>,
    /// Where it should be reachable, best first.
    pub preferred_topologies: Vec<Labels>,
    /// The minimum size in bytes; 0 for none.
    pub required_bytes: i64,
    /// The maximum size in bytes; 0 for none.
    pub limit_bytes: i64,
    /// Whether new tasks may use the volume.
    pub availability: Availability,
}

/// How a volume may be used.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct AccessMode {
    /// On several nodes at a time.
    pub multi_node: bool,
    /// Who may use it at a time.
    pub sharing: Sharing,
    /// As a block device or as a file system.
    pub access: AccessType,
}

/// Who may use a volume at a time.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum Sharing {
    /// One task.
    #[default]
    None,
    /// Readers only.
    ReadOnly,
    /// One writer, many readers.
    OneWriter,
    /// Any number of readers and writers.
    All,
}

/// How a volume is presented to a task.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum AccessType {
    /// A block device.
    Block,
    /// A file system.
    Mount {
        /// File system.
        fs_type: String,
        /// Mount flags.
        flags: Vec<String>,
    },
}

impl Default for AccessType {
    fn default() -> Self {
        Self::Mount { fs_type: String::new(), flags: Vec::new() }
    }
}

/// A cluster volume.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Volume {
    /// Id.
    pub id: VolumeId,
    /// Version and timestamps.
    pub meta: Meta,
    /// The user-defined part.
    pub spec: VolumeSpec,
    /// Nodes it is (being) published to.
    pub publish_status: Vec<VolumePublishStatus>,
    /// The details that the plugin returned on creation.
    pub info: Option<VolumeInfo>,
    /// Removal has begun.
    pub pending_delete: bool,
}

/// Publication of a volume to a node.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct VolumePublishStatus {
    /// Node.
    pub node_id: NodeId,
    /// State.
    pub state: PublishState,
    /// The context that the plugin returned on publication.
    pub publish_context: Labels,
    /// A human-readable status.
    pub message: String,
}

/// State of a publication.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum PublishState {
    /// Publication has been requested.
    #[default]
    PendingPublish,
    /// The volume is published.
    Published,
    /// The node must unpublish the volume first.
    PendingNodeUnpublish,
    /// The controller plugin must unpublish the volume.
    PendingUnpublish,
}

/// The details of a volume that the plugin has created.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct VolumeInfo {
    /// Size in bytes.
    pub capacity_bytes: i64,
    /// The context to pass to later plugin calls.
    pub volume_context: Labels,
    /// The plugin's name for it.
    pub volume_id: String,
    /// Where it is reachable.
    pub accessible_topology: Vec<Labels>,
}
