//! Operations on volumes: their progress, the snapshots that they list, and recovery plans.
//!
//! The parameter `snapshot` is the cluster data of the page. A backup's snapshot is a
//! `pb::BackupSnapshot`.

use manager_client::operation::origin;
use manager_client::out::human;
use manager_client::recovery;
use wire::swarm::v1::{self as pb, OperationPhase};

use super::Snapshot;
use super::volumes::subject;
use crate::view::{Cell, Page, Part, Table, path, tone};

fn badge(operation: &pb::OperationStatus) -> Cell {
    match operation.phase() {
        OperationPhase::Done => Cell::badge(tone::GOOD, "done"),
        OperationPhase::Failed => Cell::badge(tone::BAD, "failed"),
        OperationPhase::Stopping => Cell::badge(tone::BUSY, "stopping tasks"),
        _ => Cell::badge(tone::BUSY, "running"),
    }
}

/// Lists operations, newest first.
pub(super) fn table<'a>(
    snapshot: &Snapshot,
    operations: impl Iterator<Item = &'a pb::OperationStatus>,
) -> Part {
    let row = |one: &pb::OperationStatus| {
        let message = one.outcome.as_ref().map(|outcome| outcome.message.clone());
        vec![
            Cell::link(&one.kind, "operation", &one.id),
            badge(one).note(message.unwrap_or_default()),
            subject(&one.volume, one.slot),
            Cell::text(&one.hostname),
            snapshot.ago(one.created_at_ns),
        ]
    };
    let mut operations: Vec<_> = operations.collect();
    operations.sort_by_key(|one| std::cmp::Reverse(one.created_at_ns));
    let head = ("Operations", "Operation,Status,Of,Node,Started");
    let empty = ("No recent backups or restores.", "");
    Part::Table(Table::new(head, operations.into_iter().map(row), empty))
}

pub(crate) fn one(snapshot: &Snapshot, operation: &pb::OperationStatus) -> Page {
    let outcome = operation.outcome.clone().unwrap_or_default();
    let is_list = operation.kind == "list";
    let phase = operation.phase();
    let subject_cell = subject(&operation.volume, operation.slot);
    let title = if is_list {
        format!("Backups of {}", subject_cell.text)
    } else {
        format!("The {} of {}", operation.kind, subject_cell.text)
    };

    let mut parts = Vec::new();
    if !outcome.message.is_empty() {
        let has_failed = phase == OperationPhase::Failed;
        let tone = if has_failed { tone::BAD } else { tone::WARN };
        parts.push(Part::Banner(tone, outcome.message.clone()));
    }

    let mut facts = vec![
        ("Of", subject_cell),
        ("Target", Cell::text(&operation.target)),
        ("Node", Cell::text(&operation.hostname)),
        ("Started", snapshot.ago(operation.created_at_ns)),
    ];
    if !outcome.previous_volume.is_empty() {
        let kept = Cell::styled("wide mono", &outcome.previous_volume);
        facts.push(("The previous data is kept in volume", kept));
    }
    parts.push(Part::Facts("Details", facts));

    if is_list && phase == OperationPhase::Done {
        parts.push(snapshots(snapshot, operation, &outcome));
    } else if let Some(backup) = outcome.snapshots.last() {
        parts.push(snapshot_facts(snapshot, backup));
    }

    Page { badge: Some(badge(operation)), ..Page::new("volumes", title, parts) }
}

const SNAPSHOT_COLUMNS: [&str; 6] = ["Backup", "Time", "Size", "Content", "Taken", "Node"];

fn snapshot_cells(snapshot: &Snapshot, one: &pb::BackupSnapshot) -> [Cell; 6] {
    let taken = if one.scheduled { "on schedule" } else { "on demand" };
    [
        Cell::styled("mono strong", format!("{:.8}", one.id)),
        snapshot.moment(one.time_ns),
        Cell::text(human::bytes(one.bytes)),
        Cell::text(if one.dump { "dump" } else { "files" }),
        Cell::text(taken),
        Cell::text(&one.host),
    ]
}

pub(crate) fn snapshot_facts(snapshot: &Snapshot, one: &pb::BackupSnapshot) -> Part {
    let cells = snapshot_cells(snapshot, one);
    Part::Facts("Backup", SNAPSHOT_COLUMNS.into_iter().zip(cells).collect())
}

fn snapshots(
    snapshot: &Snapshot,
    list: &pb::OperationStatus,
    found: &pb::OperationOutcome,
) -> Part {
    let row = |one: &pb::BackupSnapshot| {
        let restore = snapshot.button("Restore", "volume/restore", (&list.volume, &list.id));
        let restore = restore.filter(|_| !list.volume.is_empty());
        let restore = restore.map(|button| {
            let id: String = form_urlencoded::byte_serialize(one.id.as_bytes()).collect();
            button.to(format!("{}&snapshot={id}", path("volume/restore", &list.id)))
        });
        let mut cells = Vec::from(snapshot_cells(snapshot, one));
        cells.push(Cell::text(origin(one, &list.origin)));
        cells.push(restore.unwrap_or_default());
        cells
    };
    let rows = found.snapshots.iter().rev().map(row);
    let empty = ("The target has no backup of this volume.", "");
    let mut table = Table::new(("", "Origin,"), rows, empty);
    table.columns = [&SNAPSHOT_COLUMNS[..], &table.columns[..]].concat();
    Part::Table(table)
}

/// Shows what a recovery would do with each volume of a lost node.
pub(crate) fn recovery_plan(snapshot: &Snapshot, plan: &pb::RecoveryPlan) -> Part {
    let mut rows = Vec::new();
    for group in &plan.groups {
        let (tone, note) = if !group.problem.is_empty() {
            (tone::WARN, &group.problem)
        } else if group.is_active {
            (tone::BUSY, &group.warning)
        } else {
            (tone::IDLE, &group.warning)
        };
        rows.extend(recovery::volumes(group).map(|(volume, source)| {
            vec![
                Cell::link(&volume.name, "volume", &volume.name),
                Cell::badge(tone, recovery::action(group, volume, source, false)).note(note),
                Cell::text(recovery::newest_backup(volume, snapshot.now)),
                Cell::text(volume.services.join(", ")),
            ]
        }));
    }

    let head = ("Volumes on this node", "Volume,Recovery,Newest backup,Services");
    let empty = ("This node holds no volume that needs a recovery.", "");
    Part::Table(Table::new(head, rows.into_iter(), empty))
}
