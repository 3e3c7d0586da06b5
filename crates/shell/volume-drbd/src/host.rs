//! What the loop of a replication group needs from its machine.

use std::collections::BTreeMap;

use executor::BoxFuture;
use tokio_util::sync::CancellationToken;
use types::NodeId;
use types::replication::{GroupSpec, Order};
use volume_replication_lifecycle::{Control, Work};

use crate::device::Status;
use crate::files::Result;
use crate::record::Stored;
use crate::volumes::ImportFacts;

/// The machine, as far as it concerns one copy.
pub(crate) trait Host: Send + Sync {
    /// Never waits for the group's I/O or for the engine.
    fn observe<'a>(&'a self, spec: &'a GroupSpec) -> BoxFuture<'a, Result<Facts>>;

    fn store<'a>(&'a self, stored: &'a Stored) -> BoxFuture<'a, Result<()>>;

    /// Removes both permits. Fails while the command of a control step is still running.
    fn revoke_permits(&self) -> BoxFuture<'_, Result<()>>;

    fn permit_resync(&self) -> Result<()>;

    fn control<'a>(&'a self, step: Control, order: &'a Order) -> BoxFuture<'a, Result<()>>;

    fn work<'a>(&'a self, job: &'a Job) -> BoxFuture<'a, Result<()>>;

    /// Removes the record and the directories of a copy that is gone.
    fn forget(&self) -> BoxFuture<'_, Result<()>>;
}

/// What a host observes.
#[derive(Debug, Clone, Default)]
pub(crate) struct Facts {
    pub(crate) status: Option<Status>,
    pub(crate) device_size: u64,
    /// The node to which the device was last told to connect.
    pub(crate) peer: Option<NodeId>,
    pub(crate) has_files: bool,
    pub(crate) has_write_permit: bool,
    pub(crate) has_resync_permit: bool,
    pub(crate) is_mounted: bool,
    pub(crate) is_damaged: bool,
    /// The volumes that the node has begun to guard, and not yet released.
    pub(crate) volumes: BTreeMap<String, VolumeFacts>,
    /// What is used of the file system, or 0 if it is not mounted.
    pub(crate) used_bytes: u64,
    /// What restores are about to write to it.
    pub(crate) announced_bytes: u64,
    pub(crate) imports: ImportFacts,
}

/// The state of a local volume.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(crate) struct VolumeFacts {
    /// Whether the guard is complete.
    pub(crate) is_guarded: bool,
    pub(crate) is_bound: bool,
    pub(crate) has_export: bool,
}

/// A step of the work lane.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Step {
    Work(Work),
    /// Deletes the exported data of a conversion that was canceled.
    DropExport(String),
    /// Deletes what conversions have copied while their tasks ran.
    DropPrecopies,
}

/// A step, and the state in which it began.
#[derive(Debug, Clone)]
pub(crate) struct Job {
    pub(crate) step: Step,
    pub(crate) spec: GroupSpec,
    /// Whether the node had a copy.
    pub(crate) has_copy: bool,
    pub(crate) device_size: u64,
    /// Set when the term ends, after which an import or an export no longer counts.
    pub(crate) cancel: CancellationToken,
}
