//! The steps with which a node follows the [`Order`] for a replication group.
//!
//! The node observes its copy, asks [`control`] and [`work`] for the next steps, runs them, and
//! observes again. The two are separate because work on the file system blocks while DRBD is
//! frozen, and only a control step can end that. Each has at most one step in flight.
//!
//! The protocol is safe only if the caller keeps these rules:
//!
//! 1. It runs no step without an order that a confirmed leader has sent to this process.
//! 2. It handles each order as [`admit`] says, and never during a control step. Before any step
//!    for the order, it calls [`Record::follow`], and stores the record.
//! 3. It reports only what it has observed after storing the spec that the report names.
//! 4. Its `fence-peer` handler succeeds only while the write permit exists. Its
//!    `before-resync-target` handler succeeds only by consuming the resync permit. A reboot
//!    removes both permits.
//! 5. It lets no container be created or started on a guarded volume that is not bound, or after
//!    [`Control::KillUsers`] until the volume is bound again.
//! 6. It adds to [`Record::finished`] only in the term in which the work began.
//! 7. DRBD freezes a primary that has lost both its disk and its peer (`on-no-data-accessible`).
//! 8. It raises the sequence number when [`WriteWatch`] says so, and reports only a stored one.
//!
//! `design/replicated-volumes.md` defines the terms, and explains why these rules suffice.

mod control;
mod sequence;
#[cfg(test)]
mod tests;
mod usage;
mod work;

use std::collections::BTreeSet;

use types::NodeId;
use types::replication::{
    CopyReport, Device, DiskState, GroupPhase, GroupSpec, MemberStage, Order, Usage,
};

pub use self::control::{Control, control};
pub use self::sequence::WriteWatch;
pub use self::usage::UseWatch;
pub use self::work::{Work, work};

/// After this many refused connections in a term, the node reports that the copies are unrelated.
const REFUSALS_MAX: u32 = 3;

/// What a node knows about its copy of a group. None of it is read from the group's file system.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Observed {
    /// The durable record of the copy.
    pub record: Record,
    /// The DRBD device, or `None` if it is not configured.
    pub device: Option<Device>,
    /// The size of the DRBD device in bytes.
    pub device_size: u64,
    /// Whether the write permit exists.
    pub has_write_permit: bool,
    /// Whether the resync permit exists.
    pub has_resync_permit: bool,
    /// Whether the file system is mounted.
    pub is_mounted: bool,
    /// Whether the file system has errors. Only a [`Work::Mount`] that succeeds ends that.
    pub is_damaged: bool,
    /// The volumes whose local directories are closed to tasks on behalf of this group.
    pub guarded: BTreeSet<String>,
    /// The volumes on whose local directories the data of the group is mounted.
    pub bound: BTreeSet<String>,
    /// The volumes for which [`Work::Precopy`] has copied all but the latest changes. That is
    /// forgotten with the daemon and with the mount, but not with the term.
    pub precopied: BTreeSet<String>,
    /// The space that the data takes.
    pub usage: Usage,
    /// Whether a step of [`Work`] is in flight.
    pub is_busy: bool,
    /// What has happened in the current term.
    pub term: TermProgress,
}

/// What a node stores durably with the spec. Each step updates it once its effect is durable.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Record {
    /// The allocated size in bytes, or 0 if there is no copy.
    pub size: u64,
    /// The term in which the copy was first allocated.
    pub created_term: u64,
    /// The size that this node last gave the file system, or 0 if it never has.
    pub file_system_size: u64,
    /// The volumes that this node has copied or deleted in their current stage.
    pub finished: BTreeSet<String>,
    /// See [`CopyReport::sequence`].
    pub sequence: u64,
    /// Whether the copy is on an older disk than the cluster has seen. Such a copy is not attached.
    pub is_restored: bool,
}

/// What a node remembers in memory, until the term changes.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct TermProgress {
    /// How often [`Control::Connect`] has succeeded.
    pub connects: u32,
    /// Whether [`Control::KillUsers`] has succeeded since the last [`Control::Promote`].
    pub are_users_killed: bool,
    /// Whether [`Work::Invalidate`] has succeeded.
    pub is_invalidated: bool,
    /// Whether [`Control::Verify`] has succeeded.
    pub is_verify_started: bool,
    /// The bytes that DRBD counts as out of sync, once the comparison has ended with the peer still
    /// connected.
    pub differing_bytes: Option<u64>,
}

/// What a node does with an order before it runs any step for it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Admission {
    /// The order is older than the stored spec, or its copy is gone. The node runs no steps.
    Ignore,
    /// The node already has this spec.
    Known,
    /// The node removes both permits, resets [`TermProgress`], and stores the spec durably. Only
    /// then does it create the resync permit, which therefore exists at most once in a term.
    Store {
        /// Whether to create the resync permit.
        grants_resync: bool,
    },
}

/// Decides what `node` does with an order, given the spec that it has stored.
pub fn admit(stored: Option<&GroupSpec>, order: &Order, node: NodeId) -> Admission {
    let spec = &order.spec;
    match stored {
        Some(stored) if stored == spec => Admission::Known,
        Some(stored) if stored.term >= spec.term => Admission::Ignore,
        None if order.is_obsolete => Admission::Ignore,
        _ => Admission::Store {
            grants_resync: spec.phase == GroupPhase::Syncing && spec.involves(node),
        },
    }
}

/// Whether nothing is left of an obsolete copy, so that the node can delete its spec and record.
pub fn is_gone(order: &Order, observed: &Observed) -> bool {
    order.is_obsolete
        && observed.device.is_none()
        && observed.record.size == 0
        && observed.guarded.is_empty()
        && !observed.is_busy
}

/// Builds the report about a copy. `error` is the cause of the last step's failure, if it failed.
pub fn report(stored: &GroupSpec, observed: &Observed, error: String) -> CopyReport {
    // The leader places no task on a volume that is not finished, and completes no conversion.
    let finished =
        if observed.is_damaged { BTreeSet::new() } else { finished_volumes(stored, observed) };

    // A snapshot can include the memory, and with it a device that still looks current. A restored
    // copy never connects, so it asks for an empty one as an unrelated copy does.
    let is_restored = observed.record.is_restored;
    let cannot_connect = is_restored || observed.term.connects > REFUSALS_MAX;

    CopyReport {
        spec: stored.clone(),
        size: observed.record.size,
        device: if is_restored { None } else { observed.device },
        may_resync: observed.has_resync_permit,
        is_refused: observed.has_resync_permit && cannot_connect,
        is_mounted: observed.is_mounted,
        finished,
        differing_bytes: observed.term.differing_bytes,
        error,
        usage: observed.usage,
        sequence: observed.record.sequence,
        is_restored,
        is_damaged: observed.is_damaged,
    }
}

/// Returns the volumes for which the node has done the work of their stage.
fn finished_volumes(spec: &GroupSpec, observed: &Observed) -> BTreeSet<String> {
    spec.volumes
        .iter()
        .filter(|(name, member)| match member.stage {
            MemberStage::Precopying => observed.precopied.contains(*name),
            MemberStage::Active => observed.bound.contains(*name),
            _ => observed.record.finished.contains(*name),
        })
        .map(|(name, _)| name.clone())
        .collect()
}

impl Record {
    /// Updates the record for an order that is not ignored. `stored` is the spec before that order.
    pub fn follow(&mut self, stored: Option<&GroupSpec>, order: &Order, node: NodeId) {
        let spec = &order.spec;
        let is_new_term = stored != Some(spec);

        // An operator accepts the loss that is known by now, and none that the check below finds.
        if is_new_term && spec.is_forced && spec.primary == node {
            self.is_restored = false;
        }
        if self.sequence < order.known_sequence {
            self.is_restored = self.size > 0;
            self.sequence = order.known_sequence;
        }

        // Terms also exceed the numbers of a copy that this node has had before.
        if is_new_term {
            self.sequence = self.sequence.saturating_add(1).max(spec.term);
        }
        if is_new_term && let Some(stored) = stored {
            self.forget_stale_work(stored, spec);
        }
    }

    /// Forgets a copy that is deleted, or is about to be replaced. The sequence number continues.
    pub fn forget_copy(&mut self) {
        *self = Self { sequence: self.sequence, ..Self::default() };
    }

    /// Forgets the finished work that may not be current under a new spec. A node that has missed
    /// a term cannot tell whether tasks changed the data in between, so only `Exported` and
    /// `Removing`, which cannot be undone, are remembered across terms.
    fn forget_stale_work(&mut self, old: &GroupSpec, new: &GroupSpec) {
        let stage_in =
            |spec: &GroupSpec, name: &str| spec.volumes.get(name).map(|member| member.stage);
        self.finished.retain(|name| {
            let new_stage = stage_in(new, name);
            new_stage == stage_in(old, name)
                && matches!(new_stage, Some(MemberStage::Exported | MemberStage::Removing))
        });
    }
}

/// An order from the point of view of one node.
#[derive(Debug, Clone, Copy)]
struct Duty<'a> {
    spec: &'a GroupSpec,
    /// Whether the node is the primary, uses its copy, and need not step down to attach it again.
    is_primary: bool,
    /// Whether the node is the primary or the standby, and keeps its copy.
    is_member: bool,
    /// Whether the node must delete its copy, for good or to start over.
    discards_copy: bool,
    /// Whether the node has yet to declare its copy unusable.
    invalidates_copy: bool,
    /// Whether the node is a member, and its copy may be attached.
    uses_copy: bool,
}

impl<'a> Duty<'a> {
    fn new(order: &'a Order, node: NodeId, observed: &Observed) -> Self {
        let spec = &order.spec;
        let record = &observed.record;

        let starts_over = spec.phase == GroupPhase::Syncing
            && spec.standby == Some(node)
            && record.size > 0
            && record.created_term < spec.reset_term;
        let discards_copy = order.is_obsolete || starts_over;

        let is_member = spec.involves(node) && !discards_copy;
        let invalidates_copy = order.must_invalidate && !observed.term.is_invalidated;
        let uses_copy = is_member && !record.is_restored && !invalidates_copy;

        // Without its disk, a primary continues on the peer's only as long as they are paired.
        let has_no_data = observed.device.is_some_and(|device| {
            let has_peer =
                spec.phase == GroupPhase::Paired && device.peer_disk == DiskState::UpToDate;
            device.is_primary && device.disk == DiskState::Diskless && !has_peer
        });

        Self {
            spec,
            is_primary: spec.primary == node && uses_copy && !has_no_data,
            is_member,
            discards_copy,
            invalidates_copy,
            uses_copy,
        }
    }

    /// Whether the node should have the file system mounted.
    fn serves(&self) -> bool {
        self.is_primary && self.spec.phase != GroupPhase::Switching
    }
}
