//! The steps that work on files and mounts. They may take long, or block while DRBD is frozen.
//!
//! On both nodes, the engine has an ordinary local volume for each replicated one. It is *guarded*:
//! empty, and closed to tasks. The primary mounts the replication group's file system, and *binds*
//! the volume's directory in it onto the local volume. See `design/replicated-volumes.md`.

use types::NodeId;
use types::replication::{GroupPhase, MemberStage, Order};

use crate::{Duty, Observed};

/// A step that works on files and mounts. Each can be repeated after a failure or a power cut.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Work {
    /// Creates the copy with empty metadata, or extends it to the size of the spec. It sets
    /// `Record::size`, and for a new copy `Record::created_term`.
    Allocate,
    /// Deletes the copy, and calls `Record::forget_copy`.
    Destroy,
    /// Gives the copy empty metadata, so that DRBD overwrites every block that differs from the
    /// peer's. It clears `Record::is_restored`.
    Invalidate,
    /// Creates the file system, and sets `Record::file_system_size`.
    Format,
    /// Mounts the file system. If that has errors, it is checked and repaired first.
    Mount,
    /// Grows the mounted file system to its device, and sets `Record::file_system_size`.
    GrowFileSystem,
    /// Unmounts the volumes and the file system. It fails while a container uses a volume.
    Unmount,
    /// Creates the local volume if necessary, sets any data in it aside, and closes it to tasks.
    Guard(String),
    /// Mounts the volume's data in the group on its local directory.
    Bind(String),
    /// Unbinds a guarded volume, and removes its empty local volume.
    Unguard(String),
    /// Measures the local volume and, if it fits, copies as much of it as its running tasks allow.
    /// The result only shortens [`Work::Import`], which must not trust it to be current.
    Precopy(String),
    /// Durably copies the local volume into the group, or creates an empty directory there if the
    /// node has no such volume. It replaces an earlier attempt, and adds to `Record::finished`.
    Import(String),
    /// Durably copies the volume out of the group, to a directory beside its local one. It
    /// replaces an earlier attempt, and adds to `Record::finished`.
    Export(String),
    /// Unbinds and unguards the volume, and durably makes the exported directory its local one.
    Install(String),
    /// Deletes the volume's data in the group, and adds to `Record::finished`.
    Delete(String),
}

/// Returns the next step of work, if there is one and none is in flight.
pub fn work(order: &Order, node: NodeId, observed: &Observed) -> Option<Work> {
    let duty = Duty::new(order, node, observed);
    if observed.is_busy {
        return None;
    }

    if observed.is_mounted && (!duty.serves() || observed.is_damaged) {
        let is_frozen = observed.device.is_some_and(|device| device.is_frozen);
        // A deposed primary kills its containers first. Otherwise, the leader stops them.
        let may_unmount = duty.is_primary || observed.term.are_users_killed;
        return (may_unmount && !is_frozen).then_some(Work::Unmount);
    }

    if duty.discards_copy {
        return next_discard_step(order, observed);
    }
    if !duty.is_member {
        return None;
    }
    if duty.invalidates_copy && observed.record.size > 0 {
        return observed.device.is_none().then_some(Work::Invalidate);
    }

    // Guards and mounts come first, so that a full disk, which fails a growth, stops no task.
    next_guard_step(&duty, observed)
        .or_else(|| next_primary_step(&duty, observed))
        .or_else(|| needs_space(&duty, observed).then_some(Work::Allocate))
}

/// Deletes the copy once its device is gone. A standby that only starts over keeps its guards.
fn next_discard_step(order: &Order, observed: &Observed) -> Option<Work> {
    if observed.device.is_some() {
        return None;
    }

    if order.is_obsolete
        && let Some(name) = observed.guarded.first()
    {
        return Some(Work::Unguard(name.clone()));
    }
    (observed.record.size > 0).then_some(Work::Destroy)
}

/// Whether to allocate. A copy that has vanished is replaced only when the peer can fill it.
fn needs_space(duty: &Duty<'_>, observed: &Observed) -> bool {
    match (observed.record.size, duty.spec.phase) {
        (0, GroupPhase::Creating) => true,
        (0, phase) => phase == GroupPhase::Syncing && !duty.is_primary,
        (size, _) => size < duty.spec.size,
    }
}

/// Guards exactly the volumes whose data is in the group.
fn next_guard_step(duty: &Duty<'_>, observed: &Observed) -> Option<Work> {
    let volumes = &duty.spec.volumes;
    for (name, member) in volumes {
        if member.stage.is_replicated() && !observed.guarded.contains(name) {
            return Some(Work::Guard(name.clone()));
        }
    }

    observed.guarded.iter().find_map(|name| match volumes.get(name).map(|member| member.stage) {
        Some(stage) if stage.is_replicated() => None,
        Some(MemberStage::Exported) if duty.is_primary => Some(Work::Install(name.clone())),
        _ => Some(Work::Unguard(name.clone())),
    })
}

/// The work of the primary on the file system.
fn next_primary_step(duty: &Duty<'_>, observed: &Observed) -> Option<Work> {
    let device = observed.device?;
    if !duty.serves() || !device.is_primary || device.is_frozen {
        return None;
    }
    let spec = duty.spec;
    let record = &observed.record;

    // Make the volumes available to tasks.
    if spec.phase == GroupPhase::Creating && record.file_system_size == 0 {
        return Some(Work::Format);
    }
    if !observed.is_mounted {
        return Some(Work::Mount);
    }
    for (name, member) in &spec.volumes {
        if member.stage.is_replicated() && !observed.bound.contains(name) {
            return Some(Work::Bind(name.clone()));
        }
    }

    if record.file_system_size < observed.device_size {
        return Some(Work::GrowFileSystem);
    }

    // Convert the volumes that are joining or leaving.
    let has_all_space = observed.device_size >= spec.size;
    let mut unfinished = spec.volumes.iter().filter(|(name, _)| !record.finished.contains(*name));
    unfinished.find_map(|(name, member)| match member.stage {
        MemberStage::Precopying if has_all_space && !observed.precopied.contains(name) => {
            Some(Work::Precopy(name.clone()))
        }
        MemberStage::Importing if has_all_space => Some(Work::Import(name.clone())),
        MemberStage::Exporting => Some(Work::Export(name.clone())),
        MemberStage::Exported | MemberStage::Removing => Some(Work::Delete(name.clone())),
        _ => None,
    })
}
