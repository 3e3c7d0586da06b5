//! The history of a volume's data: the order of its backups, restores to earlier ones, and data
//! that has gone backwards.
//!
//! A date says nothing certain about that order, because clocks are wrong at times. So each backup
//! and each restore is a *step* with a [`Position`]. A *setback* is the finding that a volume's
//! data does not continue its last backup. See `design/data-history.md`.

use crate::backup::Snapshot;
use crate::time::Timestamp;

const NANOS_PER_MILLI: u64 = 1_000_000;

/// Maximum number of undos that a claim remembers.
pub const UNDOS_MAX: usize = 8;

/// The place of a backup or a restore in the history of its data. Steps of releases before 0.7.0
/// have the default value.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Position {
    /// The [generation](crate::generation::Generation) of the copy; for the cluster state, its
    /// epoch.
    pub generation: u64,
    /// Exceeds the number of every earlier step in the same repository.
    pub number: u64,
}

impl Position {
    /// Whether the step has a number.
    pub fn is_known(self) -> bool {
        self.number > 0
    }
}

/// Returns the lowest number of a step at this time. Numbers are milliseconds as long as all clocks
/// are right, which lets them be compared with the dates of older backups, and between targets.
pub fn number_at(time: Timestamp) -> u64 {
    time.0 / NANOS_PER_MILLI
}

/// Returns the time that a number stands for while all clocks are right.
pub fn time_of(number: u64) -> Timestamp {
    Timestamp(number.saturating_mul(NANOS_PER_MILLI))
}

/// What the history of a repository says about one of its snapshots.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum Standing {
    /// Nothing beyond its position.
    #[default]
    Ordinary,
    /// The volume was restored from it, or an [`Undo`] has discarded all later ones, and the volume
    /// has not been backed up since. Its position is that of the restore.
    Restored,
    /// It was taken during a setback that nobody has accepted, or an [`Undo`] has discarded its
    /// data and no earlier snapshot is left.
    Doubted,
    /// It is the last one of a copy that has been backed up at the same time as another.
    Contested,
}

/// Why data does not count as the continuation of its last backup.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Cause {
    /// The record beside the volume is from before that backup.
    OlderDisk,
    /// A task has started on the volume while it was empty, although that backup has files.
    Emptied,
    /// The record beside the volume is missing or damaged, so the disk may be older.
    NoRecord,
}

/// A snapshot, and the name of the target that has it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct StoredBackup {
    /// Name of the target.
    pub target: String,
    /// The snapshot.
    pub snapshot: Snapshot,
}

/// Data that has gone backwards, or may have.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Setback {
    /// What was observed.
    pub cause: Cause,
    /// The last backup from before it.
    pub last_good: StoredBackup,
}

/// The restore of a [local snapshot](crate::local_snapshot). It discards the data of the steps
/// since that was captured.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Undo {
    /// Its own place in the history.
    pub position: Position,
    /// The highest number that a step from before the capture can have; 0 if that is unknown.
    pub back_to: u64,
}

impl Undo {
    /// Whether it has discarded the data of the step with this number.
    pub fn discards(self, number: u64) -> bool {
        self.back_to < number && number < self.position.number
    }
}

/// What a claim knows about the history of its data. A stored claim may have only default
/// values.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct DataHistory {
    /// When a user last chose the data, by restoring a backup or by accepting a setback. Earlier
    /// backups do not have that data.
    pub chosen_at: Timestamp,
    /// The backup that was restored then, with the position of the restore.
    pub restored: Option<Box<StoredBackup>>,
    /// The setback that awaits a user's choice.
    pub setback: Option<Box<Setback>>,
    /// The last undos since that choice, oldest first.
    pub undos: Vec<Undo>,
}

/// What the node of a backup, a listing or a restore has found out about the history.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct HistoryReport {
    /// The position of the operation. For a restore, the generation is one that exceeds all of the
    /// volume's in the repository.
    pub position: Position,
    /// Of a backup: whether its number is in the record beside the volume.
    pub is_recorded: bool,
    /// Of a dump: whether the volume held files. Of an empty backup: whether the volume has got
    /// data since. For any other backup, its size tells.
    pub has_files: bool,
    /// Of a restore: whether later snapshots exist, so that the repository must learn of it. Of a
    /// listing: whether the [restored](Standing::Restored) snapshot was restored into this volume,
    /// and not into an earlier one with its name.
    pub is_return: bool,
    /// Why the volume does not continue its last backup, if it does not.
    pub setback: Option<Cause>,
    /// That backup, if the node has found it in the repository.
    pub last_good: Option<Box<Snapshot>>,
}

impl Snapshot {
    /// Returns the key by which snapshots are ordered. One without a number goes by its date.
    pub fn step(&self) -> u64 {
        if self.position.is_known() { self.position.number } else { number_at(self.time) }
    }
}
