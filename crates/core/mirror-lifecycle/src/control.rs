//! The steps that change the state of DRBD. None of them waits for I/O on the mirror.

use types::NodeId;
use types::mirror::{Device, DiskState, LinkState, MirrorPhase, Order};

use crate::{Duty, Observed};

/// A step that changes the state of DRBD.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Control {
    /// Configures the device if necessary, and attaches the copy. It does not connect.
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
pub fn control(order: &Order, node: NodeId, seen: &Observed) -> Option<Control> {
    let duty = Duty::new(order, node, seen);
    let Some(device) = seen.device else {
        let has_copy = duty.is_member && seen.record.size > 0;
        return (has_copy && !seen.is_busy).then_some(Control::Attach);
    };
    let is_deposed = device.is_primary && !duty.is_primary;
    let wants_link = !is_deposed && may_link(&duty, device, seen);
    if !wants_link && device.link != LinkState::StandAlone {
        return Some(Control::Disconnect);
    }
    if is_deposed {
        return depose(device, seen);
    }
    if !duty.is_member {
        return Some(Control::Down);
    }
    if device.link == LinkState::StandAlone {
        if device.disk == DiskState::Diskless && !device.is_primary {
            return Some(Control::Attach);
        }
        if wants_link {
            let discards_changes = seen.has_resync_permit && !duty.is_primary;
            return Some(Control::Connect { discards_changes });
        }
    }
    if duty.is_primary {
        lead(&duty, device, seen)
    } else {
        (seen.has_resync_permit && device.is_in_sync()).then_some(Control::RevokeResync)
    }
}

/// Whether the device may have a connection, or wait for one.
///
/// DRBD can call a stale copy current when it connects: to a peer without a disk, or to a frozen
/// primary, which then completes the writes that the copy lacks. So such a copy connects only with
/// the resync permit, which the leader knows to be gone before it relies on the copy.
fn may_link(duty: &Duty<'_>, device: Device, seen: &Observed) -> bool {
    let is_fit = match device.disk {
        DiskState::UpToDate => true,
        DiskState::Diskless => device.is_primary,
        DiskState::Inconsistent if duty.spec.phase == MirrorPhase::Creating => true,
        _ => seen.has_resync_permit || device.is_connected(),
    };
    is_fit && duty.is_member && duty.spec.phase.is_connected()
}

/// Takes the primary role from a node that has lost it in the cluster, or has lost its disk.
fn depose(device: Device, seen: &Observed) -> Option<Control> {
    if !seen.term.are_users_killed {
        Some(Control::KillUsers)
    } else if device.is_frozen {
        Some(Control::Unfreeze)
    } else {
        (!seen.is_mounted && !seen.is_busy).then_some(Control::Demote)
    }
}

fn lead(duty: &Duty<'_>, device: Device, seen: &Observed) -> Option<Control> {
    let spec = duty.spec;
    let is_new =
        (device.disk, device.peer_disk) == (DiskState::Inconsistent, DiskState::Inconsistent);
    match spec.phase {
        MirrorPhase::Alone if !seen.has_write_permit => Some(Control::PermitWrites),
        MirrorPhase::Creating if is_new && device.link == LinkState::Connected => {
            Some(Control::Initialize)
        }
        MirrorPhase::Switching => {
            let is_idle = !seen.is_mounted && !seen.is_busy;
            (device.is_primary && is_idle).then_some(Control::Demote)
        }
        _ if !device.is_primary => {
            may_promote(duty, device).then_some(Control::Promote { is_forced: spec.is_forced })
        }
        MirrorPhase::Paired if device.is_in_sync() => maintain(duty, seen),
        _ => None,
    }
}

/// Whether the primary of the spec may take that role in DRBD.
fn may_promote(duty: &Duty<'_>, device: Device) -> bool {
    let is_peer_behind = matches!(device.peer_disk, DiskState::Inconsistent | DiskState::Outdated);
    match (duty.spec.phase, device.disk) {
        (MirrorPhase::Alone, DiskState::UpToDate | DiskState::Consistent) => true,
        (MirrorPhase::Alone, DiskState::Outdated) => duty.spec.is_forced,
        (MirrorPhase::Syncing, DiskState::UpToDate) if is_peer_behind => true,
        _ => device.is_in_sync(),
    }
}

fn maintain(duty: &Duty<'_>, seen: &Observed) -> Option<Control> {
    if duty.spec.is_verifying {
        return (!seen.term.is_verify_started).then_some(Control::Verify);
    }
    (seen.device_size < duty.spec.usable_size).then_some(Control::Resize)
}
