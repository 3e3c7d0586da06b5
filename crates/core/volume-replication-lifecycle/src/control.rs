//! The steps that change the state of DRBD. None of them waits for I/O on the replication group.
//!
//! [`control`] compares the device with the leader's order, and corrects one thing per call. It
//! first gives up what the node must not have: a connection, the primary role, or the device. It
//! then attaches and connects, and last does what the node's role asks for in the current phase.
//! `design/replicated-volumes.md` explains the two permits.

use types::NodeId;
use types::replication::{Device, DiskState, GroupPhase, LinkState, Order};

use crate::{Duty, Observed};

/// A step that changes the state of DRBD.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Control {
    /// Configures the device if necessary, and attaches the copy. It does not connect.
    ///
    /// The disk may be an older one, of which DRBD's metadata knows nothing. So except in
    /// `Creating`, this marks every block for the next resync. On the primary, it also sets DRBD's
    /// flag for a crashed primary, so that two copies of one generation still have a resync.
    Attach,
    /// Starts to connect to the peer. The caller spaces repeated attempts by a few seconds.
    Connect {
        /// Whether the local changes are given up if both copies have changed.
        discards_changes: bool,
    },
    /// Disconnects by force. A plain disconnect would let the primary continue without a permit.
    Disconnect,
    /// Creates the write permit.
    PermitWrites,
    /// Removes the resync permit.
    RevokeResync,
    /// Declares two new copies to be equal.
    Initialize,
    /// Takes the primary role.
    Promote {
        /// Whether a copy that is known to be behind is accepted.
        is_forced: bool,
    },
    /// Sends SIGKILL to every process of every container that uses a volume. It does not wait for
    /// their end, because a process that waits for frozen I/O cannot end.
    KillUsers,
    /// Ends the freeze of a deposed primary, and makes further I/O fail. DRBD then completes writes
    /// that the peer never received, so nobody may be left to acknowledge them.
    Unfreeze,
    /// Gives up the primary role.
    Demote,
    /// Grows the device to the size of the copies, without a resync.
    Resize,
    /// Starts a comparison of the copies, unless one is running.
    Verify,
    /// Removes the device.
    Down,
}

/// Returns the next control step, if there is one.
pub fn control(order: &Order, node: NodeId, observed: &Observed) -> Option<Control> {
    let duty = Duty::new(order, node, observed);
    let Some(device) = observed.device else {
        let has_copy = duty.uses_copy && observed.record.size > 0;
        return (has_copy && !observed.is_busy).then_some(Control::Attach);
    };

    // Give up what the order does not allow.
    let is_deposed = device.is_primary && !duty.is_primary;
    let wants_link = !is_deposed && may_connect(&duty, device, observed);
    if !wants_link && device.link != LinkState::StandAlone {
        return Some(Control::Disconnect);
    }
    if is_deposed {
        return step_down(device, observed);
    }
    if !duty.uses_copy {
        return Some(Control::Down);
    }

    // Attach the copy, and connect to the peer.
    if device.link == LinkState::StandAlone {
        if device.disk == DiskState::Diskless && !device.is_primary {
            return Some(Control::Attach);
        }
        if wants_link {
            let discards_changes = observed.has_resync_permit && !duty.is_primary;
            return Some(Control::Connect { discards_changes });
        }
    }

    if duty.is_primary {
        next_primary_step(&duty, device, observed)
    } else {
        (observed.has_resync_permit && device.is_in_sync()).then_some(Control::RevokeResync)
    }
}

/// Whether the device may have a connection, or wait for one.
///
/// DRBD can call a stale copy current when it connects: to a peer without a disk, or to a frozen
/// primary, which then completes the writes that the copy lacks. So such a copy connects only with
/// the resync permit, which the leader knows to be gone before it relies on the copy.
fn may_connect(duty: &Duty<'_>, device: Device, observed: &Observed) -> bool {
    let is_disk_safe = match device.disk {
        DiskState::UpToDate => true,
        DiskState::Diskless => device.is_primary,
        DiskState::Inconsistent if duty.spec.phase == GroupPhase::Creating => true,
        _ => observed.has_resync_permit || device.is_connected(),
    };

    is_disk_safe && duty.uses_copy && duty.spec.phase.is_connected()
}

/// Takes the primary role from a node that has lost it in the cluster, or has lost its disk.
fn step_down(device: Device, observed: &Observed) -> Option<Control> {
    if !observed.term.are_users_killed {
        Some(Control::KillUsers)
    } else if device.is_frozen {
        Some(Control::Unfreeze)
    } else {
        (!observed.is_mounted && !observed.is_busy).then_some(Control::Demote)
    }
}

fn next_primary_step(duty: &Duty<'_>, device: Device, observed: &Observed) -> Option<Control> {
    let spec = duty.spec;
    let are_copies_new =
        device.disk == DiskState::Inconsistent && device.peer_disk == DiskState::Inconsistent;

    match spec.phase {
        GroupPhase::Alone if !observed.has_write_permit => Some(Control::PermitWrites),
        GroupPhase::Creating if are_copies_new && device.link == LinkState::Connected => {
            Some(Control::Initialize)
        }
        GroupPhase::Switching => {
            let is_idle = !observed.is_mounted && !observed.is_busy;
            (device.is_primary && is_idle).then_some(Control::Demote)
        }
        GroupPhase::Paired if device.is_primary && device.is_in_sync() => {
            verify_or_resize(duty, observed)
        }
        _ => {
            let should_promote = !device.is_primary && may_promote(duty, device);
            should_promote.then_some(Control::Promote { is_forced: spec.is_forced })
        }
    }
}

/// Whether the primary of the spec may take that role in DRBD.
fn may_promote(duty: &Duty<'_>, device: Device) -> bool {
    let is_peer_behind = matches!(device.peer_disk, DiskState::Inconsistent | DiskState::Outdated);
    match (duty.spec.phase, device.disk) {
        (GroupPhase::Alone, DiskState::UpToDate | DiskState::Consistent) => true,
        (GroupPhase::Alone, DiskState::Outdated) => duty.spec.is_forced,
        (GroupPhase::Syncing, DiskState::UpToDate) if is_peer_behind => true,
        _ => device.is_in_sync(),
    }
}

fn verify_or_resize(duty: &Duty<'_>, observed: &Observed) -> Option<Control> {
    if duty.spec.is_verifying {
        return (!observed.term.is_verify_started).then_some(Control::Verify);
    }
    (observed.device_size < duty.spec.usable_size).then_some(Control::Resize)
}
