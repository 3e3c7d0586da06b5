//! Local snapshots, which are taken before another image starts on a service's data.
//!
//! Unlike a backup, such a snapshot stays on the node of its volumes. See `design/snapshots.md`.

use std::collections::BTreeMap;
use std::time::Duration;

use crate::id::{OperationId, ReleaseId};
use crate::time::Timestamp;

/// How long a snapshot is kept.
pub const LIFETIME: Duration = Duration::from_secs(7 * 24 * 3_600);

/// The part of a snapshot that one node holds.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct LocalSnapshot {
    /// The release before whose changes it is taken, or after which, if it is outside a release.
    pub release: ReleaseId,
    /// The image that belongs to this data, by service. The parts of one snapshot have the same
    /// release and the same images.
    pub images: BTreeMap<String, String>,
    /// The slot of each volume's claim, by volume name.
    pub volumes: BTreeMap<String, u64>,
    /// When the node reported that it had captured the data.
    pub captured_at: Option<Timestamp>,
    /// Whether it precedes a one-off command or an update by hand.
    pub is_outside_release: bool,
    /// Whether the new images do not start without it. That is so unless it could not begin, a
    /// fresh backup stood in for it, or the user accepted its loss.
    pub is_required: bool,
    /// When the attempts began that were interrupted, oldest first.
    pub earlier_attempts: Vec<Timestamp>,
}

/// The values of `x-snapshot`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum SnapshotMode {
    /// No snapshot is taken.
    Off,
    /// One is taken before any other image starts.
    On,
    /// Neither a backup nor the user's consent takes its place.
    Required,
}

impl std::str::FromStr for SnapshotMode {
    type Err = &'static str;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        match text.to_lowercase().as_str() {
            "true" | "yes" | "on" | "1" | "t" | "y" => Ok(Self::On),
            "false" | "no" | "off" | "0" | "f" | "n" => Ok(Self::Off),
            "required" => Ok(Self::Required),
            _ => Err("expected true, false or required"),
        }
    }
}

/// The parameters of a restore from a local snapshot.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct SnapshotRestore {
    /// The rollback that it belongs to.
    pub release: ReleaseId,
    /// The operation that took the snapshot.
    pub snapshot: OperationId,
}
