//! Volumes with their backups.

use manager_client::replication;
use types::replication::ReplicationState;
use wire::swarm::v1::{self as pb, volume_location::Status};

use super::{Snapshot, operations, removed_volumes};
use crate::view::{Cell, Page, Part, Table, tone};

/// Volumes, and what is known about their backups.
#[derive(Default)]
pub(crate) struct Storage {
    pub(crate) volumes: Vec<pb::LocalVolume>,
    pub(crate) backups: Vec<pb::BackupHealth>,
    pub(crate) operations: Vec<pb::OperationStatus>,
    /// Empty on the pages that do not list them.
    pub(crate) removed: Vec<pb::RemovedVolume>,
}

const COLUMNS: &str = "Volume,Status,Node,Services,Last backup,";

pub(crate) fn list(snapshot: &Snapshot, storage: &Storage) -> Page {
    let empty = ("No volumes yet. They appear when a service mounts one.", "");
    let all = storage.volumes.iter();
    let rows = all.flat_map(|volume| copies(snapshot, storage, volume));
    let mut parts = vec![Part::Table(Table::new(("", COLUMNS), rows, empty))];
    parts.extend(removed_volumes::parts(snapshot, &storage.removed));
    parts.push(backups(snapshot, storage));
    parts.push(operations::table(snapshot, storage.operations.iter()));
    Page::new("volumes", "Volumes and backups", parts)
}

/// Returns the page of a volume, which may exist only in its backups. `storage` has no others.
pub(crate) fn one(snapshot: &Snapshot, name: &str, storage: &Storage) -> Option<Page> {
    let Storage { volumes, backups: records, operations: work, removed } = storage;
    if volumes.is_empty() && records.is_empty() && work.is_empty() && removed.is_empty() {
        return None;
    }

    let problems = storage.volumes.iter().flat_map(|volume| &volume.problems);
    let banner = |problem: &pb::VolumeProblem| {
        Part::Banner(tone::WARN, format!("{}\n{}", problem.message, problem.hint))
    };
    let mut parts: Vec<_> = problems.map(banner).collect();

    let rows = storage.volumes.iter().flat_map(|volume| copies(snapshot, storage, volume));
    parts.extend(Table::unless_empty(("Copies", COLUMNS), rows));
    parts.extend(removed_volumes::parts(snapshot, removed));
    parts.push(backups(snapshot, storage));
    parts.push(operations::table(snapshot, storage.operations.iter()));

    // A target may hold backups of which the cluster has no record.
    let button =
        if storage.backups.is_empty() { snapshots_button(snapshot, name, 0, "") } else { None };
    Some(Page {
        subtitle: "Volume".into(),
        buttons: Vec::from_iter(button),
        ..Page::new("volumes", name, parts)
    })
}

/// The volumes that these services mount.
pub(super) fn of_services(
    snapshot: &Snapshot,
    storage: &Storage,
    services: &[&pb::ServiceSummary],
) -> Option<Part> {
    let is_used = |volume: &&pb::LocalVolume| {
        (services.iter()).any(|service| volume.services.contains(&service.name))
    };
    let used = storage.volumes.iter().filter(is_used);
    let rows = used.flat_map(|volume| copies(snapshot, storage, volume));
    Table::unless_empty(("Volumes", COLUMNS), rows)
}

/// Returns a row for each node that has the volume.
fn copies(snapshot: &Snapshot, storage: &Storage, volume: &pb::LocalVolume) -> Vec<Vec<Cell>> {
    let name = volume.name.as_str();
    let problems: Vec<_> = volume.problems.iter().map(|problem| problem.message.as_str()).collect();
    let row = |location: &pb::VolumeLocation| {
        let back_up = |slot: &u64| {
            let mut cell = snapshot.button("Back up now", "volume/backup", (name, name))?;
            cell.href += &format!("&slot={slot}");
            location.node_is_up.then_some(cell)
        };

        let covers_copy = |health: &&pb::BackupHealth| {
            health.volume == name && location.slots.contains(&health.slot)
        };
        let records = storage.backups.iter().filter(covers_copy);
        let last_backup = match records.map(|health| health.last_success_ns).max() {
            Some(at_ns @ 1..) => snapshot.ago(at_ns),
            _ => Cell::styled("muted", "never"),
        };

        vec![
            Cell::link(name, "volume", name).note(problems.join("; ")),
            copy_status(volume, location),
            Cell::link(&location.hostname, "node", &location.node_id),
            Cell::text(volume.services.join(", ")),
            last_backup,
            location.slots.first().and_then(back_up).unwrap_or_default(),
        ]
    };
    volume.locations.iter().map(row).collect()
}

fn copy_status(volume: &pb::LocalVolume, location: &pb::VolumeLocation) -> Cell {
    let role = location.status().as_str_name().to_lowercase();
    let is_replica = matches!(location.status(), Status::Primary | Status::Standby);
    let replicated_group = if is_replica { volume.mirror.as_ref() } else { None };
    let Some(group) = replicated_group else {
        let tone = match location.status() {
            Status::Pinned | Status::Preferred if location.node_is_up => tone::GOOD,
            Status::Pinned | Status::Missing => tone::BAD,
            Status::Current => tone::WARN,
            _ => tone::IDLE,
        };
        return Cell::badge(tone, role);
    };

    let tone = match replication::known_state(group) {
        _ if !location.node_is_up => tone::BAD,
        Some(ReplicationState::Unavailable) => tone::BAD,
        Some(ReplicationState::Replicated) if group.can_fail_over => tone::GOOD,
        Some(ReplicationState::Replicated | ReplicationState::Degraded) => tone::WARN,
        _ => tone::BUSY,
    };

    let is_standby = location.status() == Status::Standby;
    let note = match &group.standby {
        Some(copy) if is_standby => replication::data(copy).to_owned(),
        _ => replication::state_of(group, &volume.name),
    };
    Cell {
        percent: if is_standby { group.percent.map(u64::from) } else { None },
        ..Cell::badge(tone, role).note(note)
    }
}

/// Names what a repository holds, and links to its volume.
pub(super) fn subject(volume: &str, slot: u64) -> Cell {
    match (volume, slot) {
        ("", _) => Cell::styled("strong", "cluster state"),
        (_, ..=1) => Cell::link(volume, "volume", volume),
        _ => Cell::link(&format!("{volume} (slot {slot})"), "volume", volume),
    }
}

fn backup_status(backup: &pb::BackupHealth) -> Cell {
    match (backup.problem.as_str(), backup.last_success_ns) {
        ("", 0) => Cell::badge(tone::WARN, "pending").note("no backup has been taken yet"),
        ("", _) => Cell::badge(tone::GOOD, "ok"),
        _ => Cell::badge(tone::BAD, "problem").note(&backup.message),
    }
}

/// Listing snapshots starts an operation, so the button posts a form. It needs no confirmation.
fn snapshots_button(snapshot: &Snapshot, volume: &str, slot: u64, target: &str) -> Option<Cell> {
    let button = snapshot.button("Backups", "volume/snapshots", (volume, volume))?;
    let fields =
        vec![("id", volume.to_owned()), ("slot", slot.to_string()), ("target", target.to_owned())];
    (!volume.is_empty()).then_some(Cell { fields, ..button })
}

fn backups(snapshot: &Snapshot, storage: &Storage) -> Part {
    let row = |one: &pb::BackupHealth| {
        vec![
            subject(&one.volume, one.slot),
            backup_status(one),
            Cell::text(&one.target),
            Cell::styled("mono nowrap", &one.cron),
            snapshot.ago(one.last_success_ns),
            snapshot.ago(one.last_check_ns),
            snapshot.ago(one.last_verified_ns),
            snapshots_button(snapshot, &one.volume, one.slot, &one.target).unwrap_or_default(),
        ]
    };
    let head = ("Backups", "Of,Status,Target,Schedule,Last success,Checked,Verified,");
    let add = "swarmctl backup target add --help";
    let empty = ("No backups yet. They need a target.", add);
    Part::Table(Table::new(head, storage.backups.iter().map(row), empty))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn both_copies_of_a_replicated_volume_show_its_rebuild() {
        let standby = pb::MirrorCopy {
            node_is_up: true,
            disk: pb::DiskState::Inconsistent.into(),
            ..<_>::default()
        };
        let volume = pb::LocalVolume {
            mirror: Some(pb::MirrorStatus {
                state: "syncing".into(),
                percent: Some(40),
                standby: Some(standby),
                ..<_>::default()
            }),
            ..<_>::default()
        };
        let shown = |status: Status| {
            let at =
                pb::VolumeLocation { status: status.into(), node_is_up: true, ..<_>::default() };
            let cell = copy_status(&volume, &at);
            (format!("{}: {}", cell.text, cell.note), cell.percent)
        };
        assert_eq!(shown(Status::Primary), ("primary: syncing 40%".into(), None));
        assert_eq!(shown(Status::Standby), ("standby: incomplete".into(), Some(40)));
        assert_eq!(shown(Status::Superseded), ("superseded: ".into(), None));
    }

    #[test]
    fn a_backup_is_ok_only_after_it_has_succeeded() {
        let status = |problem: &str, last_success_ns| {
            let backup = pb::BackupHealth {
                problem: problem.to_owned(),
                message: problem.to_owned(),
                last_success_ns,
                ..<_>::default()
            };
            backup_status(&backup).text
        };
        let all = [status("", 0), status("", 1), status("damaged", 1)];
        assert_eq!(all, ["pending", "ok", "problem"]);
    }
}
