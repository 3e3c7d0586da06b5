//! What a node reports about its copies of replication groups.

use std::collections::{BTreeMap, BTreeSet};

use super::GroupSpec;
use crate::id::ReplicationGroupId;

/// A node's ability to replicate volumes, and its copies.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct NodeReport {
    /// The epoch of the report, or 0 if the node has never reported.
    pub epoch: u64,
    /// Why the node cannot replicate volumes, with the remedy. It is empty if the node can.
    pub unsupported: String,
    /// The approximate free space for new copies, in bytes.
    pub free_bytes: u64,
    /// The part of that space which leaves a fifth of the disk free.
    ///
    /// Stored by 0.6.0 without it. The node's next report adds it.
    pub room_bytes: Option<u64>,
    /// The groups of which the node has stored a spec.
    pub copies: BTreeMap<ReplicationGroupId, CopyReport>,
}

/// The state of one copy. The node observes it after it has stored `spec`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct CopyReport {
    /// The newest spec that the node has stored.
    pub spec: GroupSpec,
    /// The allocated size in bytes, or 0 if the node has no data.
    pub size: u64,
    /// The DRBD device, or `None` if it is not configured.
    pub device: Option<Device>,
    /// Whether the node would still let a resync overwrite its copy.
    pub may_resync: bool,
    /// Whether DRBD has repeatedly refused to connect the two copies in this term.
    pub is_refused: bool,
    /// Whether the file system is mounted.
    pub is_mounted: bool,
    /// The volumes for which the node has done the work of their stage.
    pub finished: BTreeSet<String>,
    /// How much the copies differ, once a comparison has ended in this term.
    pub differing_bytes: Option<u64>,
    /// Why the node's last step failed, or an empty string.
    pub error: String,
    /// How much space the data takes. Only a primary knows that.
    pub usage: Usage,
    /// The copy's sequence number, which rises with every term, and every few seconds while the
    /// copy is written to. The cluster keeps the highest. It is 0 if the node has none.
    pub sequence: u64,
    /// Whether the node has returned with an older disk, on which the number was lower.
    pub is_restored: bool,
    /// Whether the file system has errors that have not been repaired. Only a primary knows that.
    pub is_damaged: bool,
}

/// The space that the data of a group takes, in bytes.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Usage {
    /// Roughly what is used of the file system, or 0 unless the group grows with its data.
    pub used: u64,
    /// Roughly how much that has risen in the last seconds.
    pub rise: u64,
    /// The size that the group needs for the volume that is being converted, or 0.
    pub needed: u64,
}

/// The state of a DRBD device.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Device {
    /// Whether it has the role that allows writes.
    pub is_primary: bool,
    /// The connection to the peer.
    pub link: LinkState,
    /// The state of the local copy.
    pub disk: DiskState,
    /// The state of the peer's copy, as far as this node knows.
    pub peer_disk: DiskState,
    /// Whether all I/O is suspended, because the peer was lost.
    pub is_frozen: bool,
    /// The progress of a resync or a comparison in percent, in steps of 5.
    pub percent: u32,
}

/// The state of a DRBD connection.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum LinkState {
    /// The device neither has a connection nor accepts one.
    StandAlone,
    /// The device waits for its peer, or a connection is being established or closed.
    Connecting,
    /// Writes are replicated.
    Connected,
    /// One copy is being brought up to date, or is about to be.
    Resyncing,
    /// Writes are replicated, and the copies are being compared.
    Verifying,
}

/// The state of a copy, in DRBD's terms.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum DiskState {
    /// The state is changing, or the peer is not connected.
    Unknown,
    /// The copy is not attached, for example after an I/O error.
    Diskless,
    /// The data is unusable, because the copy is new or in the middle of a resync.
    Inconsistent,
    /// The data is usable, and known to be behind.
    Outdated,
    /// The data is usable, and may be behind.
    Consistent,
    /// The data is current.
    UpToDate,
}

impl Device {
    /// Whether the peer is connected.
    pub fn is_connected(&self) -> bool {
        !matches!(self.link, LinkState::StandAlone | LinkState::Connecting)
    }

    /// Whether both copies are current, and every write goes to both.
    pub fn is_in_sync(&self) -> bool {
        matches!(self.link, LinkState::Connected | LinkState::Verifying)
            && (self.disk, self.peer_disk) == (DiskState::UpToDate, DiskState::UpToDate)
    }
}

impl CopyReport {
    /// Whether DRBD considers the copy current.
    pub fn is_up_to_date(&self) -> bool {
        self.device.is_some_and(|d| d.disk == DiskState::UpToDate)
    }

    /// Whether the copy is current, and cannot be reached by its peer.
    pub fn is_current_and_isolated(&self) -> bool {
        self.is_up_to_date() && self.device.is_some_and(|d| d.link == LinkState::StandAlone)
    }

    /// See [`Device::is_connected`].
    pub fn is_connected(&self) -> bool {
        self.device.is_some_and(|device| device.is_connected())
    }

    /// See [`Device::is_in_sync`].
    pub fn is_in_sync(&self) -> bool {
        self.device.is_some_and(|device| device.is_in_sync())
    }

    /// Whether the device has the role that allows writes.
    pub fn is_primary(&self) -> bool {
        self.device.is_some_and(|device| device.is_primary)
    }

    /// Whether the device's I/O is suspended.
    pub fn is_frozen(&self) -> bool {
        self.device.is_some_and(|device| device.is_frozen)
    }
}
