//! Volume claims and inventories: which node holds the data of a local volume.

use std::collections::{BTreeMap, BTreeSet};

use crate::container::Mount;
use crate::data_history::DataHistory;
use crate::generation::{Generation, ReportedGenerations};
use crate::id::{ClaimId, NodeId};
use crate::meta::Meta;
use crate::replication::NodeReport;
use crate::time::Timestamp;
use crate::writer::Writer;

/// Volume label: `true` makes tasks wait for the volume's node, `false` lets them start anywhere.
pub const PIN_LABEL: &str = "swarm.volume.pin";

/// Volume label: `true` allows only one writer at a time.
pub const EXCLUSIVE_LABEL: &str = "swarm.volume.exclusive";

/// Volume label: `true` says that several tasks, also of different versions, may write at a time.
pub const MULTI_WRITER_LABEL: &str = "swarm.volume.multi-writer";

/// Returns whether the labels of a mount allow several writers. Exclusiveness takes precedence,
/// because a rollback may add it to an earlier spec.
pub fn allows_several_writers<'a>(label: impl Fn(&str) -> Option<&'a str>) -> bool {
    label(MULTI_WRITER_LABEL) == Some("true") && label(EXCLUSIVE_LABEL) != Some("true")
}

/// Volume label: how many [`Copies`] the volume has.
pub const COPIES_LABEL: &str = "swarm.volume.copies";

/// Volume label: the ID of the node to prefer while no node has the volume. A deploy gives the same
/// node to all services that must meet, so the order in which they are created does not matter.
pub const FIRST_NODE_LABEL: &str = "swarm.volume.first-node";

/// Volume label: `true` if the volume is created outside the cluster.
pub const EXTERNAL_LABEL: &str = "swarm.volume.external";

/// Maximum number of volume names that a node reports.
pub const INVENTORY_NAMES_MAX: usize = 4_096;

/// Maximum length of a volume name in bytes. The engine stores a volume in a directory of its name.
pub const VOLUME_NAME_BYTES_MAX: usize = 255;

/// File systems whose data only one machine can reach. An empty type has a quota or is a bind.
const LOCAL_FILE_SYSTEMS: &str =
    "none bind tmpfs ramfs overlay ext2 ext3 ext4 xfs btrfs zfs f2fs vfat exfat ntfs ntfs3";

/// How many copies a volume has. If a mount does not say, the leader's default applies.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Copies {
    /// One copy. Every task that mounts it runs on its node.
    One,
    /// Each node has a copy of its own. A task returns to its node while that is available.
    PerNode,
    /// Every node reaches the same data, so the volume needs no claim.
    Shared,
}

impl Copies {
    /// The value of [`COPIES_LABEL`].
    pub fn name(self) -> &'static str {
        match self {
            Self::One => "one",
            Self::PerNode => "per-node",
            Self::Shared => "shared",
        }
    }
}

impl std::str::FromStr for Copies {
    type Err = &'static str;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        let mut all = [Self::One, Self::PerNode, Self::Shared].into_iter();
        let found = all.find(|copies| copies.name() == text);
        found.ok_or("expected one, per-node or shared")
    }
}

/// Binds one copy of a local volume to the node that holds it. A claim outlives its service.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Claim {
    /// ID.
    pub id: ClaimId,
    /// Version and timestamps.
    pub meta: Meta,
    /// Name of the volume in the engine.
    pub volume: String,
    /// Which copy this is, from 1. Replicas that share a volume name have one copy each.
    pub slot: u64,
    /// The node that holds the copy.
    pub node: NodeId,
    /// Whether a task requires exactly this copy. If so, replicas that merely prefer the copy never
    /// move the claim to another node.
    pub pinned: bool,
    /// Whether the volume is known to have been created. From then on its absence is data loss.
    pub created: bool,
    /// Nodes that still hold earlier data, because a task has started elsewhere without it.
    pub left_on: Vec<NodeId>,
    /// The service that wrote this data until its mount was changed. Pinning clears it.
    pub left_by: Option<String>,
    /// The services that have stopped mounting this data, oldest first.
    pub former_writers: Vec<FormerWriter>,
    /// Tells the claimed copy from older and newer ones.
    pub generation: Generation,
    /// The images that have started on this data, oldest first.
    pub writers: Vec<Writer>,
    /// The superseded copies that may have writes of their own, at most one for each node.
    pub abandoned: Vec<AbandonedCopy>,
    /// The last restore of the data, and whether it has gone backwards.
    pub history: DataHistory,
}

/// A superseded copy that may have writes of its own, as when a backup has replaced it while its
/// node was unreachable.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct AbandonedCopy {
    /// The node that has the copy.
    pub node: NodeId,
    /// The time of the backup. Later writes to the copy are not in the volume. It is zero for a
    /// [diverged](Self::diverged) copy.
    pub backup_time: Timestamp,
}

impl AbandonedCopy {
    /// Returns a copy that has been in use apart from the current one since an unknown time.
    pub fn diverged(node: NodeId) -> Self {
        Self { node, backup_time: Timestamp::ZERO }
    }

    /// Whether any write to the copy may be missing from the volume.
    pub fn has_diverged(&self) -> bool {
        self.backup_time == Timestamp::ZERO
    }
}

/// Service label: a JSON object that maps the bind sources of a compose file, such as `~/db`, to
/// their paths on the node, their paths in the project or their configs.
pub const SOURCES_LABEL: &str = "swarmctl.sources";

/// How a service of a stack has used a volume, so that `compose up` can continue where `compose
/// down` has ended.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct FormerWriter {
    /// The name of the stack.
    pub stack: String,
    /// The name of the service.
    pub service: String,
    /// Its image; empty if the service has only changed its mounts.
    pub image: String,
    /// The relative path that the compose file had for it, such as `./db` or `~/db`, if any.
    pub source: String,
    /// The path of the node that the service had bound, if any. For a path in the project, the
    /// absolute path by which the compose file had named it.
    pub host_path: String,
}

/// The named volumes that a node has reported.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Inventory {
    /// The node.
    pub id: NodeId,
    /// Version and timestamps.
    pub meta: Meta,
    /// Volumes whose data is on this node. A host path or a tmpfs has options, so it is also in
    /// [`Self::shared`].
    pub local: BTreeSet<String>,
    /// Volumes of plugins or with options, such as NFS mounts.
    pub shared: BTreeSet<String>,
    /// The volumes that only an image declares, and in which no task has written a file.
    pub empty: BTreeSet<String>,
    /// The volumes that only an image declares, and whose data is still in an anonymous volume of
    /// the slot's last container. It gets this name when the node creates the next one.
    pub unnamed: BTreeSet<String>,
    /// The directories at which the node has mounted a network file system.
    pub network_mounts: BTreeSet<String>,
    /// For each host path that the leader has asked about, whether the node has files there.
    pub paths: BTreeMap<String, bool>,
    /// Whether the disk that holds the node's images and volumes is almost full.
    pub is_disk_full: bool,
    /// The generations of the node's copies.
    pub generations: ReportedGenerations,
    /// The node's copies of replicated volumes.
    pub replication: NodeReport,
}

impl Inventory {
    /// Whether the node has a volume of this name.
    pub fn contains(&self, volume: &str) -> bool {
        self.local.contains(volume) || self.shared.contains(volume)
    }
}

/// Stored by 0.7.0, whose managers read it during a rolling upgrade and after a downgrade. Tasks
/// now wait for their volumes under either value.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum VolumePolicy {
    /// The task starts on another node, and the cluster warns.
    #[default]
    Warn,
    /// The task waits.
    Pin,
}

impl Claim {
    /// A claim for a volume that may not have been created yet.
    pub fn new(id: ClaimId, volume: impl Into<String>, slot: u64, node: NodeId) -> Self {
        Self {
            id,
            meta: Meta::default(),
            volume: volume.into(),
            slot,
            node,
            pinned: false,
            created: false,
            left_on: Vec::new(),
            left_by: None,
            former_writers: Vec::new(),
            generation: Generation::default(),
            writers: Vec::new(),
            abandoned: Vec::new(),
            history: DataHistory::default(),
        }
    }
}

impl Mount {
    /// The value of a boolean label of the mounted volume; `None` if it is absent or invalid.
    pub fn volume_flag(&self, label: &str) -> Option<bool> {
        self.volume_label(label)?.parse().ok()
    }

    /// Whether the user has said that several tasks may write to the volume at the same time.
    pub fn is_multi_writer(&self) -> bool {
        allows_several_writers(|key| self.volume_label(key))
    }

    /// The value of a label of the mounted volume.
    pub fn volume_label(&self, label: &str) -> Option<&str> {
        self.volume.as_ref()?.labels.get(label).map(String::as_str)
    }

    /// How many copies the mounted volume has, if the mount says so. A replicated volume counts as
    /// one copy, because tasks use only that of its primary.
    pub fn copies(&self) -> Option<Copies> {
        match self.volume_label(COPIES_LABEL) {
            Some(text) => text.parse().ok(),
            None => self.replication().map(|_| Copies::One),
        }
    }

    /// Whether the user has chosen a placement for the volume, with either label.
    pub fn has_chosen_placement(&self) -> bool {
        self.copies().is_some() || self.volume_flag(PIN_LABEL).is_some()
    }

    /// Whether the mount declares a plugin, or a file system that is not known to be local.
    pub fn is_network_storage(&self) -> bool {
        let Some(driver) = self.volume.as_ref().and_then(|v| v.driver.as_ref()) else {
            return false;
        };
        let kind = driver.options.get("type").map_or("", String::as_str);
        let is_local = kind.is_empty() || LOCAL_FILE_SYSTEMS.split(' ').any(|known| known == kind);
        !matches!(driver.name.as_str(), "" | "local") || !is_local
    }
}

/// Whether the engine accepts this name for a local volume.
pub fn is_volume_name(name: &str) -> bool {
    let is_allowed = |byte: u8| byte.is_ascii_alphanumeric() || b"_.-".contains(&byte);
    name.len() <= VOLUME_NAME_BYTES_MAX
        && name.starts_with(|first: char| first.is_ascii_alphanumeric())
        && name.bytes().all(is_allowed)
}
