//! Decides which removed volumes are kept, and follows their records until the data is gone.
//!
//! ```text
//! removal:  Stopping ─> Swapping ─> Done: Kept ─> Expired ─> (no record)
//!                                          ├────> Discarded ─> (no record)
//!                                          └────> Lost ─> (no record)
//! ```
//!
//! A removal begins in `Swapping` unless a task must be evicted first, so that it costs only two
//! commits. It ends no claim: clients release that afterwards, as they do after any deletion. See
//! `design/undelete.md`.

mod spares;
mod undelete;

use std::fmt;

use cluster_state::{Action, Key, State};
use types::id::StackId;
use types::operation::{OperationKind, OperationOutcome, Phase};
use types::removal::{REMOVED_MAX, Removal, SpareState};
use types::replication::MemberStage;
use types::{Capability, Claim, Meta, NodeId, Operation, OperationId, Refusal, TaskState};

pub(crate) use self::spares::review;
pub use self::spares::{SpareNews, discard, is_being_undeleted, report_spare};
pub(crate) use self::undelete::commit_undelete;
pub use self::undelete::{Chosen, choose, start_undeletes};
use crate::controller::users;
use crate::progress::fail;
use crate::request::{Result, busy};

/// Why a removal deletes the data at once, or may do so.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum NoUndo {
    /// An admin has set the period to zero.
    TurnedOff,
    /// The volume has a driver or driver options.
    Driver,
    /// The node cannot reach the files of its engine.
    Node,
    /// The volume belongs to a preview or a drill.
    StackCopy,
    /// No task requires this copy.
    PerNode,
    /// No node serves the replicated volume now.
    Unserved,
    /// Its stack keeps as many removed volumes as it may.
    TooMany,
    /// The node reports a full disk. It still keeps the data if it has room: see [`no_promise`].
    DiskFull,
}

impl fmt::Display for NoUndo {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::TurnedOff => f.write_str("the cluster keeps no removed volumes"),
            Self::Driver => f.write_str("it has a driver or driver options"),
            Self::Node => f.write_str("its node cannot reach the files of its engine"),
            Self::StackCopy => f.write_str("it belongs to a preview or a drill"),
            Self::PerNode => f.write_str("each node has a copy of its own"),
            Self::Unserved => f.write_str("no node has the replicated data mounted"),
            Self::TooMany => write!(f, "its stack already keeps {REMOVED_MAX} removed volumes"),
            Self::DiskFull => f.write_str("the disk of its node is almost full"),
        }
    }
}

/// One copy of a volume that is to be removed.
#[derive(Debug, Clone, Copy)]
pub struct VolumeCopy<'a> {
    /// The name of the volume.
    pub volume: &'a str,
    /// The node that has the copy.
    pub node: NodeId,
    /// The stack that owns the volume.
    pub stack: Option<StackId>,
}

impl VolumeCopy<'_> {
    fn claims(self, view: &State) -> Vec<Claim> {
        let claims = view.claims_of(self.volume).filter(|claim| claim.node == self.node);
        claims.map(|claim| Claim::clone(claim)).collect()
    }

    /// Returns the parameters of a removal by `user` at this moment.
    fn removal(self, view: &State, user: &str) -> Removal {
        let claims = self.claims(view);
        let is_protected =
            has_backups(view, self.volume) || view.replication_group_of(self.volume).is_some();

        Removal {
            user: user.to_owned(),
            stack: self.stack,
            removed_at: view.time(),
            period: view.keep_removed(),
            was_protected: is_protected && !claims.is_empty(),
            claims,
            spare: SpareState::Kept,
        }
    }
}

/// Returns why the removal of a copy could not be undone, or `None` if it could.
pub fn no_undo(view: &State, copy: VolumeCopy<'_>) -> Option<NoUndo> {
    let VolumeCopy { volume, node, stack } = copy;
    if view.keep_removed().is_zero() {
        return Some(NoUndo::TurnedOff);
    }
    if view.inventories().get(node).is_some_and(|inventory| inventory.shared.contains(volume)) {
        return Some(NoUndo::Driver);
    }
    if !view.nodes().get(node).is_some_and(|node| node.has(Capability::Undelete)) {
        return Some(NoUndo::Node);
    }
    if view.is_volume_of_copy(volume) {
        return Some(NoUndo::StackCopy);
    }
    if is_per_node(view, copy) {
        return Some(NoUndo::PerNode);
    }

    if has_unreachable_replica(view, copy) {
        return Some(NoUndo::Unserved);
    }

    let kept = || view.removed_volumes().filter(|(_, removal)| removal.stack == stack).count();
    (view.operations().len() >= REMOVED_MAX && kept() >= REMOVED_MAX).then_some(NoUndo::TooMany)
}

/// Returns why a user must not count on undoing the removal of a copy.
///
/// [`no_undo`] ignores a full disk. Nodes report one before it falls below the reserve of
/// spares, and also if only the disk of the images is full, so they may well have room.
pub fn no_promise(view: &State, copy: VolumeCopy<'_>) -> Option<NoUndo> {
    no_undo(view, copy).or_else(|| has_full_disk(view, copy.node).then_some(NoUndo::DiskFull))
}

fn has_full_disk(view: &State, node: NodeId) -> bool {
    view.inventories().get(node).is_some_and(|inventory| inventory.is_disk_full)
}

/// Whether tasks have only ever preferred a copy. What the cluster does not know is kept.
fn is_per_node(view: &State, copy: VolumeCopy<'_>) -> bool {
    let mut claims = view.claims_of(copy.volume).peekable();
    claims.peek().is_some()
        && claims.all(|claim| !claim.pinned)
        && types::image_volume::parse(copy.volume).is_none()
        && !has_backups(view, copy.volume)
}

/// Whether a replicated volume has no data that its primary could save. A change of the group, such
/// as the removal of another volume, does not count: the node checks that the data is mounted.
fn has_unreachable_replica(view: &State, copy: VolumeCopy<'_>) -> bool {
    let group = view.replication_group_of(copy.volume);
    group.filter(|group| group.spec.involves(copy.node)).is_some_and(|group| {
        let stage = group.spec.volumes.get(copy.volume).map(|member| member.stage);
        stage != Some(MemberStage::Active)
            || group.epoch != view.epoch()
            || view.is_node_lost(copy.node)
    })
}

/// Whether a node has reported that it serves a replicated volume.
pub fn is_served(view: &State, volume: &str, node: NodeId) -> bool {
    crate::replicated::check_access(view, volume, node).is_ok()
}

fn has_backups(view: &State, volume: &str) -> bool {
    view.operations().iter().any(|operation| {
        operation.volume == volume
            && operation.phase == Phase::Done
            && matches!(operation.work, OperationKind::Backup { .. })
    })
}

/// Returns the actions that start the removal of a copy for which [`no_undo`] has no reason.
///
/// # Errors
/// If a task has a container with the copy, or an operation is replacing its data.
pub fn start(
    view: &State,
    id: OperationId,
    copy: VolumeCopy<'_>,
    user: &str,
) -> Result<Vec<Action>> {
    let mut operation = operation(id, copy, copy.removal(view, user));
    if let Some(other) = view.operations_replacing(copy.volume).find(|one| one.involves(copy.node))
    {
        return Err(busy(other));
    }

    // A task without a container is evicted, so that it cannot start during the exchange.
    let tasks: Vec<_> = users(view, &operation).map(|task| task.status.state).collect();
    if tasks.iter().any(|state| *state >= TaskState::Ready) {
        return Err(Refusal::new("a task uses the volume", "remove its service first"));
    }
    if !tasks.is_empty() {
        operation.phase = Phase::Stopping;
    }

    // Only a removal with this warning lets its node delete data for which it has no room.
    if has_full_disk(view, copy.node) {
        operation.outcome.message = NoUndo::DiskFull.to_string();
    }

    let mut actions = end_backups(view, copy.volume, copy.node);
    actions.push(Action::Create(operation.into()));
    Ok(actions)
}

/// Ends the backups that read a copy whose directory is about to be exchanged, because they could
/// store a mix of both. A scheduled one leaves no failure, so it starts again when it can.
pub fn end_backups(view: &State, volume: &str, node: NodeId) -> Vec<Action> {
    let operations = view.operations().iter().filter(|operation| operation.is_active());
    let on_copy =
        operations.filter(|operation| operation.volume == volume && operation.node == node);

    on_copy
        .filter_map(|operation| match operation.work {
            OperationKind::Backup { retention: Some(_), .. } => {
                Some(Action::Remove(Key::Operation(operation.id)))
            }
            OperationKind::Backup { retention: None, .. } => {
                Some(fail(operation, "the volume was removed or replaced".to_owned()))
            }
            _ => None,
        })
        .collect()
}

fn operation(id: OperationId, copy: VolumeCopy<'_>, removal: Removal) -> Operation {
    Operation {
        id,
        meta: Meta::default(),
        volume: copy.volume.to_owned(),
        slot: slot_of(&removal),
        node: copy.node,
        target: String::new(),
        work: OperationKind::Removal(Box::new(removal)),
        phase: Phase::Swapping,
        outcome: OperationOutcome::default(),
    }
}

/// Returns the slot of an operation on the data of a removal. No claim has the slot 0, so the work
/// on an unclaimed copy stops no task on another node.
fn slot_of(removal: &Removal) -> u64 {
    removal.claims.first().map_or(0, |claim| claim.slot)
}
