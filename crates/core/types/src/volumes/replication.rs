//! Replication groups: the replicated volumes that fail over together. See
//! `design/replicated-volumes.md`.

mod label;
pub mod project;
mod report;
mod state;

use std::collections::BTreeMap;

pub use self::label::{REPLICATED_LABEL, REPLICATED_WITH_LABEL, Replication, SIZE_MAX, SIZE_MIN};
pub use self::report::{CopyReport, Device, DiskState, LinkState, NodeReport, Usage};
pub use self::state::ReplicationState;
use crate::id::{NodeId, ReplicationGroupId};
use crate::meta::Meta;
use crate::secret::SecretBytes;
use crate::time::Timestamp;

/// Maximum number of groups in a cluster. Each has a device number and a port of its own.
pub const GROUPS_MAX: u32 = 128;

/// Maximum number of volumes in a group.
pub const VOLUMES_MAX: usize = 32;

/// Minimum number of managers of a cluster that replicates a volume. With fewer, the loss of one
/// machine can be the loss of the quorum that a failover needs.
pub const MANAGERS_MIN: usize = 3;

/// One file system that DRBD keeps on two nodes, with a directory for each volume.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ReplicationGroup {
    /// ID.
    pub id: ReplicationGroupId,
    /// Version and timestamps.
    pub meta: Meta,
    /// What the nodes must do.
    pub spec: GroupSpec,
    /// The shared secret with which the two nodes authenticate each other, in hexadecimal digits.
    pub secret: SecretBytes,
    /// The epoch in which the spec was last known to be the newest one.
    pub epoch: u64,
    /// When the phase began.
    pub since: Timestamp,
    /// When the second copy was lost, its node was chosen, or its resync was last seen running. It
    /// is unset while both copies are current.
    pub degraded_at: Timestamp,
    /// The node that an operator wants as the primary.
    pub destination: Option<NodeId>,
    /// When the copies were last compared, or else when they were created.
    pub verified_at: Timestamp,
    /// How much the copies differed at the last comparison.
    pub differing_bytes: u64,
}

/// The leader's decisions about a group. Each node stores the newest spec that it has seen.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct GroupSpec {
    /// Rises with every change of the spec. A report counts only for the term that it names.
    pub term: u64,
    /// Selects the device number and the port. It is less than [`GROUPS_MAX`].
    pub index: u32,
    /// The phase.
    pub phase: GroupPhase,
    /// The node that mounts the file system.
    pub primary: NodeId,
    /// The node that has the second copy, or is supposed to.
    pub standby: Option<NodeId>,
    /// The size of each copy in bytes. It never shrinks.
    pub size: u64,
    /// The size that both nodes have allocated, and that the file system may use.
    pub usable_size: u64,
    /// The standby replaces a copy that it created before this term with an empty one.
    pub reset_term: u64,
    /// Whether an operator has chosen the primary, although its data may be behind.
    pub is_forced: bool,
    /// Whether the copies are to be compared.
    pub is_verifying: bool,
    /// The volumes, by name.
    pub volumes: BTreeMap<String, Member>,
}

/// The phases of a group.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum GroupPhase {
    /// Both nodes allocate their copies, and the primary creates the file system.
    Creating,
    /// The standby has every acknowledged write, or else its DRBD knows that it is behind.
    Paired,
    /// The tasks stop and the primary steps down, so that the nodes can exchange their roles.
    Switching,
    /// Both nodes disconnect. Either of them may continue if its copy is current.
    Fencing,
    /// Both nodes disconnect. Only the primary may continue.
    Isolating,
    /// The primary may acknowledge writes that only it has.
    Alone,
    /// The primary brings the standby up to date.
    Syncing,
    /// The standby is up to date, and the primary has yet to confirm that.
    Confirming,
    /// The nodes delete their copies.
    Deleting,
}

/// A volume in a group.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Member {
    /// Its share of the group's size, in bytes.
    pub size: u64,
    /// Where its data is.
    pub stage: MemberStage,
    /// Whether it has no stated size, so that the group grows with its data.
    pub grows: bool,
}

/// The stages in which a volume enters and leaves a group. Tasks use it only while it is active.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum MemberStage {
    /// It is a local volume whose tasks keep running, while the primary copies most of its data.
    Precopying,
    /// It is a local volume or a new one, whose tasks stop once the group is paired.
    Joining,
    /// The primary copies the local data into the group, and does not change the original.
    Importing,
    /// The group has the data.
    Active,
    /// Its tasks stop, so that it can become a local volume again.
    Leaving,
    /// The primary copies the data out of the group, and does not change the original.
    Exporting,
    /// The primary makes the exported copy the volume, and deletes the data in the group.
    Exported,
    /// The primary deletes the data in the group.
    Removing,
}

/// What the leader sends to a node about one group.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Order {
    /// The group.
    pub id: ReplicationGroupId,
    /// Its spec.
    pub spec: GroupSpec,
    /// The shared secret. It is empty for a node that the spec does not name.
    pub secret: SecretBytes,
    /// Whether the node must delete its copy.
    pub is_obsolete: bool,
    /// The highest [`CopyReport::sequence`] that the node has reported, or 0.
    pub known_sequence: u64,
    /// Whether the node must declare its copy unusable, so that the peer's overwrites it.
    pub must_invalidate: bool,
}

impl GroupSpec {
    /// Whether the group grows with its data.
    pub fn grows(&self) -> bool {
        self.volumes.values().any(|member| member.grows)
    }

    /// Whether a node is the primary or the standby.
    pub fn involves(&self, node: NodeId) -> bool {
        self.primary == node || self.standby == Some(node)
    }

    /// Returns the other node of the pair, or `None` if `node` is not one of them.
    pub fn peer_of(&self, node: NodeId) -> Option<NodeId> {
        match self.standby {
            standby if self.primary == node => standby,
            standby => (standby == Some(node)).then_some(self.primary),
        }
    }
}

impl GroupPhase {
    /// Whether the nodes are supposed to be connected.
    pub fn is_connected(self) -> bool {
        !matches!(self, Self::Fencing | Self::Isolating | Self::Alone | Self::Deleting)
    }

    /// Whether the cluster cannot rely on the second copy.
    pub fn is_degraded(self) -> bool {
        matches!(self, Self::Isolating | Self::Alone | Self::Syncing | Self::Confirming)
    }

    /// The name for logs.
    pub fn name(self) -> &'static str {
        match self {
            Self::Creating => "creating",
            Self::Paired => "paired",
            Self::Switching => "switching",
            Self::Fencing => "fencing",
            Self::Isolating => "isolating",
            Self::Alone => "alone",
            Self::Syncing => "syncing",
            Self::Confirming => "confirming",
            Self::Deleting => "deleting",
        }
    }
}

impl MemberStage {
    /// Whether the volume is on its way into the group, and its local data still counts.
    pub fn is_incoming(self) -> bool {
        matches!(self, Self::Precopying | Self::Joining | Self::Importing)
    }

    /// Whether the group has the only data of the volume, so that both nodes must keep tasks off
    /// their local directories.
    pub fn is_replicated(self) -> bool {
        matches!(self, Self::Active | Self::Leaving | Self::Exporting)
    }
}
