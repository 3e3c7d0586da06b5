//! Lists of snapshots and operations, and the health of backups.

use std::time::Duration;

use manager_client::operation::origin;
use serde_json::json;
use types::Timestamp;
use types::backup::Retention;
use wire::swarm::v1::{
    BackupHealth, BackupSnapshot, ListBackupHealthRequest, OperationStatus, SnapshotImage,
    SnapshotStanding,
};

use crate::client::{Client, call};
use crate::error::Result;
use crate::listing::{collect, table, time};
use crate::out::listing::ListArgs;
use crate::out::{self, human};
use crate::volume::operation::{list_operations, progress};

/// Maximum number of problems that are printed beside other output.
const PROBLEMS_MAX: usize = 10;

/// The problems of backups that their volumes report too.
const SETBACKS: [&str; 2] = ["backwards", "unproven"];

/// The timeout for reading backup health. The request needs a leader, but commands that only add
/// warnings to their output must not hang without one.
const HEALTH_TIMEOUT: Duration = Duration::from_secs(2);

fn age(nanos: u64) -> String {
    match nanos {
        0 => "never".to_owned(),
        _ => human::ago(Timestamp(nanos), human::now()),
    }
}

pub(super) fn subject(volume: &str, slot: u64) -> String {
    match (volume, slot) {
        ("", _) => "(cluster state)".to_owned(),
        (_, ..=1) => volume.to_owned(),
        _ => format!("{volume} (slot {slot})"),
    }
}

fn shortened(id: &str, length: usize, args: &ListArgs) -> String {
    let length = if args.no_trunc { usize::MAX } else { length };
    id.chars().take(length).collect()
}

/// Returns the images that had last written the data of a backup. `--no-trunc` shows their digests.
fn images(snapshot: &BackupSnapshot, args: &ListArgs) -> String {
    let mut names = Vec::new();
    for SnapshotImage { image, .. } in &snapshot.images {
        let name = if args.no_trunc { image.clone() } else { types::image::short_name(image) };
        if !names.contains(&name) {
            names.push(name);
        }
    }
    names.join(", ")
}

fn standing(snapshot: &BackupSnapshot) -> &'static str {
    match snapshot.standing() {
        SnapshotStanding::Ordinary => "",
        SnapshotStanding::Restored => "restored",
        SnapshotStanding::Doubted => "doubted",
        SnapshotStanding::Contested => "contested",
    }
}

pub(super) fn snapshots(
    snapshots: &[BackupSnapshot],
    own_origin: &str,
    args: &ListArgs,
) -> Result<()> {
    let row = |snapshot: &BackupSnapshot| {
        json!({
            "ID": shortened(&snapshot.id, 8, args),
            "Time": time(snapshot.time_ns),
            "Size": human::bytes(snapshot.bytes),
            "Content": if snapshot.dump { "dump" } else { "files" },
            "Taken": if snapshot.scheduled { "on schedule" } else { "on demand" },
            "Node": snapshot.host,
            "Origin": origin(snapshot, own_origin),
            "Images": images(snapshot, args),
            "Architecture": snapshot.architecture,
            "Standing": standing(snapshot),
        })
    };

    let columns = &[
        ("ID", "ID"),
        ("Time", "TIME"),
        ("Size", "SIZE"),
        ("Content", "CONTENT"),
        ("Taken", "TAKEN"),
        ("Node", "NODE"),
        ("Origin", "ORIGIN"),
        ("Images", "IMAGES"),
    ];
    table(columns, snapshots.iter().rev().map(row), args)
}

pub(super) async fn operations(client: &Client, args: &ListArgs) -> Result<()> {
    let mut operations = list_operations(client, "").await?;
    operations.sort_by_key(|operation| std::cmp::Reverse(operation.created_at_ns));

    let row = |operation: OperationStatus| {
        let phase = operation.phase().as_str_name();
        let progress = progress(&operation);
        let outcome = operation.outcome.unwrap_or_default();
        let message = match outcome.previous_volume.as_str() {
            "" => progress.unwrap_or_else(|| outcome.message.replace('\n', "; ")),
            kept => format!("previous data in {kept}"),
        };

        json!({
            "ID": shortened(&operation.id, 12, args),
            "Kind": operation.kind,
            "Volume": subject(&operation.volume, operation.slot),
            "Target": operation.target,
            "Node": operation.hostname,
            "State": phase.trim_start_matches("OPERATION_PHASE_").to_lowercase(),
            "Started": age(operation.created_at_ns),
            "Message": message,
        })
    };

    let columns = &[
        ("ID", "ID"),
        ("Kind", "KIND"),
        ("Volume", "VOLUME"),
        ("Target", "TARGET"),
        ("Node", "NODE"),
        ("State", "STATE"),
        ("Started", "STARTED"),
        ("Message", "MESSAGE"),
    ];
    table(columns, operations.into_iter().map(row), args)
}

async fn list_health(client: &Client) -> Result<Vec<BackupHealth>> {
    let mut backups = client.backups();
    let opened = backups.list_health(ListBackupHealthRequest {});
    call("read the status of backups", collect(opened)).await
}

/// Returns the health of all backups, or an empty list if the request times out or fails.
pub(crate) async fn health(client: &Client) -> Vec<BackupHealth> {
    let listed = tokio::time::timeout(HEALTH_TIMEOUT, list_health(client)).await;
    listed.ok().and_then(Result::ok).unwrap_or_default()
}

pub(super) async fn status(client: &Client, args: &ListArgs) -> Result<()> {
    let backups = list_health(client).await?;
    let drills = super::drill::list(client).await?;
    let row = |health: &BackupHealth| {
        let drill = drills.iter().find(|drill| drill.volumes.contains(&health.volume));
        let held_until = Some(health.held_until_ns).filter(|nanos| *nanos > 0);
        let size = (health.last_success_ns > 0).then(|| human::bytes(health.last_bytes));
        json!({
            "ID": subject(&health.volume, health.slot),
            "Volume": subject(&health.volume, health.slot),
            "Target": health.target,
            "Schedule": health.cron,
            "Keep": health.retention,
            "KeepAtLeast": health.floor,
            "HeldUntil": held_until.map(time).unwrap_or_default(),
            "LastBackup": age(health.last_success_ns),
            "Size": size.unwrap_or_default(),
            "Default": health.is_default,
            "LastCheck": age(health.last_check_ns),
            "LastVerified": age(health.last_verified_ns),
            "LastDrill": super::drill::last_pass(drill),
            "Status": match (health.problem.as_str(), health.last_success_ns) {
                ("", 0) => "pending",
                ("", _) => "ok",
                (problem, _) => problem,
            },
        })
    };

    let columns: &[_] = &[
        ("Volume", "VOLUME"),
        ("Target", "TARGET"),
        ("Schedule", "SCHEDULE"),
        ("LastBackup", "LAST BACKUP"),
        ("Status", "STATUS"),
        ("LastDrill", "LAST DRILL"),
    ];
    // Scripts may read the status as the last column, so only a cluster with drills has another.
    let shown = columns.len() - usize::from(drills.is_empty());
    table(&columns[..shown], backups.iter().map(row), args)?;
    if args.format.is_none() && !args.quiet {
        backups.iter().filter_map(retention_note).for_each(|note| out::note(&note));
    }
    super::drill::warn(&drills);
    print_problems(backups.iter());
    Ok(())
}

/// Says what keeps more backups of a volume than its own setting does. The table has no columns
/// for that, because scripts read it by position.
fn retention_note(health: &BackupHealth) -> Option<String> {
    let own: Retention = health.retention.parse().ok()?;
    let mut note = format!("note: {} keeps {own}", subject(&health.volume, health.slot));

    let has_higher_floor = health.floor.parse().is_ok_and(|floor| !own.covers(floor));
    if has_higher_floor {
        note += &format!(", and at least {} as target {} demands", health.floor, health.target);
    }
    let is_held = health.held_until_ns > 0;
    if is_held {
        let until = time(health.held_until_ns);
        note += &format!("; the backups from before a deployer's last change stay until {until}");
    }
    (has_higher_floor || is_held).then_some(note)
}

/// Describes the age of the latest backup of a volume's copies in `slots`, and any backup problem.
pub(crate) fn last_backup(all: &[BackupHealth], volume: &str, slots: &[u64]) -> String {
    let own = || all.iter().filter(|h| h.volume == volume && slots.contains(&h.slot));
    let last = own().map(|health| health.last_success_ns).max().map(age);
    match own().find(|health| !health.problem.is_empty()) {
        Some(health) => format!("{} ({})", last.unwrap_or_default(), health.problem),
        None => last.unwrap_or_default(),
    }
}

/// Prints the problems of backups beside those of volumes, which include data that has gone
/// backwards.
pub(crate) fn warn(all: &[BackupHealth]) {
    print_problems(all.iter().filter(|health| !SETBACKS.contains(&health.problem.as_str())));
}

pub(super) fn print_problems<'a>(all: impl Iterator<Item = &'a BackupHealth>) {
    let mut affected = all.filter(|health| !health.problem.is_empty());
    for health in affected.by_ref().take(PROBLEMS_MAX) {
        out::note_with_hints(&format!("warning: {}", health.message));
    }
    if let more @ 1.. = affected.count() {
        out::note(&format!("warning: {more} more backups have problems"));
    }
}
