//! Generations: which copy of a volume is the current one, and which backups belong to its data.

use std::collections::{BTreeMap, BTreeSet};

use crate::claim::Claim;
use crate::id::NodeId;
use crate::time::Timestamp;

/// Maximum number of copy records that a node reports.
pub const COPY_RECORDS_MAX: usize = 1_024;

/// Maximum length of an origin in bytes.
const ORIGIN_BYTES_MAX: usize = 64;

/// The end of an origin whose data was restored from a backup.
const RESTORED_SUFFIX: &str = ".restored";

/// The generation of a claim. A stored claim may have only default values.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Generation {
    /// Rises whenever another copy becomes the current one. It is 0 until the leader has compared a
    /// new claim with the records of the nodes.
    pub number: u64,
    /// The origin of the data, or empty for the claim's first data. See [`Claim::origin`].
    pub origin: String,
    /// The epoch in which the claim was last known to name the current copy.
    pub epoch: u64,
}

/// What a node stores beside its copy of a volume: the newest claim that it has seen.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct CopyRecord {
    /// The number of the claim's generation.
    pub generation: u64,
    /// The node that the claim named.
    pub holder: NodeId,
    /// Whether that was this copy. A machine that joins again keeps its copy, but not its node ID.
    pub is_current: bool,
    /// The origin of the holder's data.
    pub origin: String,
    /// The epoch in which this copy was confirmed after a recovery. It is 0 for any other copy.
    pub resumed_in: u64,
}

/// Copy records by volume name and slot.
pub type CopyRecords = BTreeMap<(String, u64), CopyRecord>;

/// The copy records that a node has reported.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct ReportedGenerations {
    /// The epoch of the report, or 0 if the node has reported none.
    pub epoch: u64,
    /// The records.
    pub records: CopyRecords,
    /// The volumes on which tasks ran when the node first connected after the last recovery.
    pub in_use: BTreeSet<String>,
    /// The time of the last write to each superseded copy, by volume name.
    pub last_writes: BTreeMap<String, Timestamp>,
}

impl ReportedGenerations {
    /// Returns the record of one copy.
    pub fn get(&self, volume: &str, slot: u64) -> Option<&CopyRecord> {
        self.records.get(&(volume.to_owned(), slot))
    }

    /// Returns the slots and records of a volume.
    pub fn of(&self, volume: &str) -> impl Iterator<Item = (u64, &CopyRecord)> + use<'_> {
        let range = (volume.to_owned(), 0)..=(volume.to_owned(), u64::MAX);
        let all = self.records.range(range);
        all.map(|((_, slot), record)| (*slot, record))
    }
}

impl Claim {
    /// Returns the tag of the backups of the claim's data. A move keeps it, and it changes when the
    /// claim goes to other data.
    pub fn origin(&self) -> String {
        match self.generation.origin.as_str() {
            "" => self.id.to_string(),
            origin => origin.to_owned(),
        }
    }

    /// Returns the origin of data that the claim has from generation `number` on.
    pub fn new_origin(&self, number: u64, is_restored: bool) -> String {
        let suffix = if is_restored { RESTORED_SUFFIX } else { "" };
        format!("{}.{number}{suffix}", self.id)
    }
}

/// Whether a text can be an origin. It becomes part of an argument of restic.
pub fn is_origin(text: &str) -> bool {
    let is_allowed = |byte: u8| byte.is_ascii_alphanumeric() || byte == b'.';
    (1..=ORIGIN_BYTES_MAX).contains(&text.len()) && text.bytes().all(is_allowed)
}

/// Whether the data of an origin was restored from a backup, and so did not begin empty.
pub fn is_restored(origin: &str) -> bool {
    origin.ends_with(RESTORED_SUFFIX)
}

/// Whether two origins are copies of the same volume in the same cluster.
pub fn is_same_claim(one: &str, other: &str) -> bool {
    one.split('.').next() == other.split('.').next()
}
