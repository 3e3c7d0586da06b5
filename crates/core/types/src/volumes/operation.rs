//! Operations: work on the data of a volume that the leader assigns to one node.

use std::collections::BTreeSet;

use crate::backup::{Method, Retention, Snapshot};
use crate::data_history::HistoryReport;
use crate::id::{NodeId, OperationId, ReleaseId};
use crate::local_snapshot::{LocalSnapshot, SnapshotRestore};
use crate::meta::Meta;
use crate::removal::{Removal, Undelete};

/// Work on one copy of a volume, or on the cluster state.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Operation {
    /// ID.
    pub id: OperationId,
    /// Version and timestamps.
    pub meta: Meta,
    /// The volume that is read or written; empty for the cluster state.
    pub volume: String,
    /// Slot of the volume's claim.
    pub slot: u64,
    /// The node that does the work. For a move, the destination.
    pub node: NodeId,
    /// Name of the backup target; empty for a move and for a local snapshot.
    pub target: String,
    /// The kind of operation and its parameters.
    pub work: OperationKind,
    /// The progress.
    pub phase: Phase,
    /// The result.
    pub outcome: OperationOutcome,
}

/// The kinds of operations.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum OperationKind {
    /// Opens the cluster's repository, or creates it.
    Check,
    /// Lists the snapshots of a repository.
    List,
    /// Adds a snapshot to a repository.
    Backup {
        /// How the data is read.
        method: Method,
        /// Which scheduled backups are kept afterwards; `None` for a backup on demand.
        retention: Option<Retention>,
    },
    /// Replaces the data of the volume with a snapshot, and binds the volume to the node.
    Restore(Restore),
    /// Copies volumes from another node, and binds them to the node.
    Move(Move),
    /// Tests whether backups can be restored.
    Verify(Verify),
    /// Copies volumes within their node before an upgrade.
    LocalSnapshot(LocalSnapshot),
    /// Replaces the data of the volume with a local snapshot.
    SnapshotRestore(SnapshotRestore),
    /// Deletes the volume on the node, and keeps its data for a while.
    Removal(Box<Removal>),
    /// Replaces the data of the volume with that of a removal, and binds the volume to the node.
    Undelete(Box<Undelete>),
}

/// The ways to test backups.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Verify {
    /// A scheduled check of a repository's structure, which also reads one part of its data.
    Repository {
        /// The part, from 1 to [`CHECK_PARTS`](crate::backup::CHECK_PARTS).
        part: u32,
    },
    /// A trial restore into temporary files.
    Snapshot {
        /// A prefix of the snapshot's ID; empty for the one that a restore would take.
        prefix: String,
    },
}

/// What an operation has found out about its repository.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum Integrity {
    /// The repository was not checked.
    #[default]
    Unknown,
    /// The check found no damage.
    Intact,
    /// Data was missing, and the backup has stored all of it again.
    Repaired,
    /// Some snapshots may lack data.
    Damaged,
}

/// The parameters of a move.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Move {
    /// The node that the volumes leave.
    pub from: NodeId,
    /// Volume name and slot of each claim that moves, including the operation's own. Volumes that
    /// share a task move together.
    pub claims: BTreeSet<(String, u64)>,
}

impl Move {
    /// The names of the volumes.
    pub fn volumes(&self) -> BTreeSet<&str> {
        self.claims.iter().map(|(name, _)| name.as_str()).collect()
    }
}

/// The parameters of a restore.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Restore {
    /// The volume that was backed up.
    pub source: String,
    /// Slot of the claim that was backed up.
    pub source_slot: u64,
    /// A prefix of the snapshot's ID; empty for the newest.
    pub snapshot: String,
    /// An unreachable node that the operator has declared to be off.
    pub abandoned: Option<NodeId>,
}

/// The progress of an operation, which only advances. Only operations that replace a volume's data
/// pass through `Stopping` and `Swapping`, and so do local snapshots, which are captured in
/// `Swapping`.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Phase {
    /// The node has not answered yet.
    Assigned,
    /// The node works. Tasks keep running.
    Running,
    /// The new data is complete, and the volume's tasks are being stopped.
    Stopping,
    /// No task uses the volume, and the node may exchange its data.
    Swapping,
    /// It has succeeded.
    Done,
    /// It has failed, or was canceled.
    Failed,
}

/// The result of an operation.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct OperationOutcome {
    /// The cause of a failure, a warning after a success, or what a running backup waits for.
    pub message: String,
    /// The snapshots that were listed, or the one that was taken or restored.
    pub snapshots: Vec<Snapshot>,
    /// The volume that holds the data from before a restore, if there was any.
    pub previous: String,
    /// Whether a removal has failed because a container refers to the volume.
    pub is_in_use: bool,
    /// How long containers were paused.
    pub paused_millis: u64,
    /// How much a move has sent.
    pub copied_bytes: u64,
    /// The size of the files that a move copies.
    pub total_bytes: u64,
    /// The state of the repository. The message describes any damage.
    pub integrity: Integrity,
    /// What the node has found out about the history of the data.
    pub history: HistoryReport,
    /// The [repositories](crate::backup::repository) that a listing of the cluster state has found
    /// on its target, including its own. Empty if they are unknown.
    pub repositories: Vec<String>,
}

impl Operation {
    /// Whether it has neither succeeded nor failed.
    pub fn is_active(&self) -> bool {
        self.phase < Phase::Done
    }

    /// Whether it is a backup of the cluster state that no user has asked for.
    pub fn is_scheduled_state_backup(&self) -> bool {
        self.volume.is_empty()
            && matches!(self.work, OperationKind::Backup { retention: Some(_), .. })
    }

    /// Whether no task may be given the volume now.
    pub fn holds_volume(&self) -> bool {
        self.work.replaces_data() && matches!(self.phase, Phase::Stopping | Phase::Swapping)
    }

    /// Returns the parameters of the move, or `None` for another kind of operation.
    pub fn as_move(&self) -> Option<&Move> {
        match &self.work {
            OperationKind::Move(moved) => Some(moved),
            _ => None,
        }
    }

    /// Returns the parameters of the local snapshot, or `None` for another kind of operation.
    pub fn as_snapshot(&self) -> Option<&LocalSnapshot> {
        match &self.work {
            OperationKind::LocalSnapshot(snapshot) => Some(snapshot),
            _ => None,
        }
    }

    /// Returns the parameters of the restore, if it is one from a local snapshot.
    pub fn as_snapshot_restore(&self) -> Option<SnapshotRestore> {
        match self.work {
            OperationKind::SnapshotRestore(restore) => Some(restore),
            _ => None,
        }
    }

    /// Returns the release that has started it, if any.
    pub fn release(&self) -> Option<ReleaseId> {
        match &self.work {
            OperationKind::LocalSnapshot(snapshot) => Some(snapshot.release),
            OperationKind::SnapshotRestore(restore) => Some(restore.release),
            _ => None,
        }
    }

    /// Whether it works on a volume of this name.
    pub fn concerns(&self, volume: &str) -> bool {
        let mut moved = self.as_move().into_iter().flat_map(|moved| &moved.claims);
        self.volume == volume
            || moved.any(|(name, _)| name == volume)
            || self.as_snapshot().is_some_and(|snapshot| snapshot.volumes.contains_key(volume))
    }

    /// Whether it works on this copy of a volume.
    pub fn concerns_copy(&self, volume: &str, slot: u64) -> bool {
        let mut moved = self.as_move().into_iter().flat_map(|moved| &moved.claims);
        (self.volume == volume && self.slot == slot)
            || moved.any(|(name, number)| name == volume && *number == slot)
    }

    /// The name of the volume that a restore fills, and that then keeps the previous data.
    pub fn spare_volume(&self) -> String {
        format!("{:.200}.before-{:.8}", self.volume, self.id)
    }

    /// Whether a node takes part in it.
    pub fn involves(&self, node: NodeId) -> bool {
        self.node == node || self.as_move().is_some_and(|moved| moved.from == node)
    }
}

impl OperationKind {
    /// The kind, as users see it.
    pub fn name(&self) -> &'static str {
        match self {
            Self::Check | Self::Verify(Verify::Repository { .. }) => "check",
            Self::Verify(Verify::Snapshot { .. }) => "verification",
            Self::List => "list",
            Self::Backup { .. } => "backup",
            Self::Restore(_) | Self::SnapshotRestore(_) => "restore",
            Self::LocalSnapshot(_) => "snapshot",
            Self::Move(_) => "move",
            Self::Removal(_) => "removal",
            Self::Undelete(_) => "undelete",
        }
    }

    /// Returns whether the operation replaces the volume's data, which requires its tasks to stop.
    pub fn replaces_data(&self) -> bool {
        matches!(self, Self::Restore(_) | Self::SnapshotRestore(_) | Self::Move(_))
            || self.is_removal_or_undelete()
    }

    /// Whether it moves data into or out of the spare of a [removal](crate::removal).
    pub fn is_removal_or_undelete(&self) -> bool {
        matches!(self, Self::Removal(_) | Self::Undelete(_))
    }
}
